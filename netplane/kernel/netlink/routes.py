"""Wraps pyroute2's IPRoute so that interrupted dumps are retried.

While links or addresses change, the kernel marks a dump as interrupted (NLM_F_DUMP_INTR in
<linux/netlink.h>): it may lack entries and must be repeated. That is common while containers start.
"""

from collections.abc import Callable, Iterable, Iterator
from contextlib import contextmanager
from functools import partial
from typing import Any

from pyroute2.iproute import IPRoute
from pyroute2.netlink.exceptions import NetlinkDumpInterrupted

TRIES = 100
"""A dump is tried at most this often. One takes a millisecond, and most succeed at the second try."""

_LOOKS = ("get_", "link_lookup", "flush_addr")


@contextmanager
def open_routes() -> Iterator[Any]:
    """Yield an open IPRoute without subscriptions; it raises pyroute2's errors."""
    with IPRoute(groups=0) as opened:
        yield _Retrying(opened)


class _Retrying:
    """Passes everything on, and repeats looks that were interrupted."""

    def __init__(self, opened: Any) -> None:
        self._opened = opened

    def __getattr__(self, name: str) -> Any:
        method = getattr(self._opened, name)
        return partial(whole, method) if name.startswith(_LOOKS) else method


def whole(look: Callable[..., Iterable[Any] | None], *arguments: Any, **settings: Any) -> list[Any]:
    """Return the result of an uninterrupted dump. Raises NetlinkDumpInterrupted after too many tries."""
    for left in range(TRIES, 0, -1):
        try:
            return list(look(*arguments, **settings) or ())
        except NetlinkDumpInterrupted:
            if left == 1:
                raise
    raise AssertionError("the loop ends by itself")
