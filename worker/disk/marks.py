"""Marks say how little free space makes a node clean up its disk, and how little makes it take no tasks."""

import re
from collections.abc import Mapping
from typing import NamedTuple

from cluster.defaults import SHARED_DISK
from cluster.errors import InvalidArgument
from cluster.values.quantities import size

CLEANUP, FULL = "20%,10GB", "5%,1GB"
_SHARE = re.compile(r"([0-9]{1,2}(?:\.[0-9]{1,6})?) *%")


class Marks(NamedTuple):
    """Both marks are free bytes; 0 turns one off."""

    cleanup: int
    full: int


def mark(text: str, total: int = 0) -> int:
    """Return a mark's bytes on a disk of `total` bytes: the smallest of its shares and sizes. Raises
    InvalidArgument."""
    try:
        return min(
            int(total * float(share[1]) / 100) if (share := _SHARE.fullmatch(part)) else size(part)
            for part in map(str.strip, text.split(","))
        )
    except InvalidArgument:
        raise InvalidArgument(
            f"{text!r} is no amount of free space: write a share below 100%, a size or both, as in {CLEANUP}"
        ) from None


def checked(text: str) -> str:
    """Return the text of a mark; "" stands for the default. Raises InvalidArgument."""
    if text:
        mark(text)
    return text


def marks(cleanup: str, full: str, total: int, environment: Mapping[str, str]) -> Marks:
    """Return the marks of the settings. A playground's host has no default ones: the disk is not its own."""
    usual = ("0", "0") if environment.get(SHARED_DISK) else (CLEANUP, FULL)
    return Marks(mark(cleanup or usual[0], total), mark(full or usual[1], total))
