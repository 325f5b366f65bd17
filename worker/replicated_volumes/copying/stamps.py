"""File stamps make rsync exact: by itself it skips a file of the same size and time. A stamp is the inode and
its ctime, which no program can keep while it changes the file."""

import os
from collections.abc import Iterator, Mapping
from contextlib import suppress
from pathlib import Path

CTIME_LAG = 20_000_000
"""A file's ctime may lag the clock by this many ns."""

Stamps = dict[bytes, int]
"""Stamps are keyed by path below the folder; 0 means that the file may change and keep its stamp."""


def of(folder: Path, since: int, salt: int) -> Stamps:
    """Return the stamps of a folder whose changes before `since` (ns) have reached the disk. Until then,
    writes through a mapping change no time. `salt` tells the folder from those of other nodes."""
    return {path: stamp(status, since, salt) for path, _, status in files(folder)}


def stamp(status: os.stat_result, since: int, salt: int = 0) -> int:
    """Return one file's stamp; see `of`."""
    return 0 if status.st_ctime_ns >= since - CTIME_LAG else hash((salt, status.st_ino, status.st_ctime_ns))


def outdate(folder: Path, before: Mapping[bytes, int], now: Mapping[bytes, int]) -> None:
    """Make rsync compare the files of a copy whose stamps have changed, by setting their times back by a
    nanosecond."""
    for path, whole, status in files(folder):
        if not before.get(path) or before[path] != now.get(path):
            _back(whole, status)


def _back(path: bytes, status: os.stat_result) -> None:
    with suppress(FileNotFoundError):
        os.utime(path, ns=(status.st_atime_ns, status.st_mtime_ns - 1), follow_symlinks=False)


def files(folder: Path) -> Iterator[tuple[bytes, bytes, os.stat_result]]:
    """Yield each regular file's path below the folder, its whole path, and its status."""
    top = os.fsencode(folder)
    below = [top]
    while below:
        with suppress(FileNotFoundError, NotADirectoryError), os.scandir(below.pop()) as entries:
            for entry in entries:
                if entry.is_dir(follow_symlinks=False):
                    below.append(entry.path)
                elif entry.is_file(follow_symlinks=False):
                    with suppress(FileNotFoundError):  # the folder is in use
                        yield entry.path[len(top) + 1 :], entry.path, entry.stat(follow_symlinks=False)
