"""The kernel says which boot this is, and whether NTP has set the clock."""

import ctypes
from functools import cache
from pathlib import Path

_TIMEX_SIZE = 256
_TIME_ERROR = 5


@cache
def boot_id() -> str:
    """Return the id that the kernel has drawn for this boot."""
    return Path("/proc/sys/kernel/random/boot_id").read_text().strip()


def is_clock_synchronized() -> bool:
    """Return whether a time service keeps the wall clock. With no mode set, adjtimex(2) only reads."""
    return bool(0 <= _libc().adjtimex(ctypes.create_string_buffer(_TIMEX_SIZE)) < _TIME_ERROR)


@cache
def _libc() -> ctypes.CDLL:
    return ctypes.CDLL(None)
