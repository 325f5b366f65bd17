"""This module tells whether a sync volume's ext4 has met errors. All of this blocks, and raises OSError."""

import os
import struct
from pathlib import Path

_SUPERBLOCK = 1024
_MAGIC_AND_STATE, _ERROR_COUNT = 0x38, 0x194  # the kernel's Documentation/filesystems/ext4/super.rst
_MAGIC, _HAS_ERRORS = 0xEF53, 2


def needs_check(device: str) -> bool:
    """Tell whether a file system that is not mounted has recorded errors, or has lost its superblock."""
    with open(device, "rb") as file:
        block = os.pread(file.fileno(), _SUPERBLOCK, _SUPERBLOCK)
    magic, state = struct.unpack_from("<HH", block, _MAGIC_AND_STATE)
    (errors,) = struct.unpack_from("<I", block, _ERROR_COUNT)
    return magic != _MAGIC or bool(state & _HAS_ERRORS or errors)


def has_errors(device: str) -> bool:
    """Tell whether a mounted file system has met errors. This does no I/O on the device."""
    try:
        return int(_setting(device, "errors_count").read_text()) > 0
    except FileNotFoundError:  # it was unmounted meanwhile
        return False


def never_zero_out(device: str) -> None:
    """Keep a mounted file system from zeroing ranges, which a loop device does by punching holes."""
    _setting(device, "extent_max_zeroout_kb").write_text("0")


def _setting(device: str, name: str) -> Path:
    return Path("/sys/fs/ext4", Path(device).name, name)
