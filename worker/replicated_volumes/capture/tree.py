"""Safely reads a folder that containers control: no symlink is followed, and no device is opened.

All calls block. Paths are bytes, relative to the folder. The folder itself is the empty path.
"""

import os
import stat
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path
from typing import NamedTuple

from cluster.files import closing_fd

GONE = (FileNotFoundError, NotADirectoryError)
"""The errors that mean that a path was deleted, or that a directory above it was replaced."""
_DIRECTORY = os.O_RDONLY | os.O_DIRECTORY | os.O_NOFOLLOW


class Entry(NamedTuple):
    """A file or directory in a volume: `name` in the directory with the open descriptor `parent`.

    `parent` may be closed as soon as `Tree.walk` advances, or the block of `Tree.entry` ends.
    """

    path: bytes
    parent: int
    name: bytes
    status: os.stat_result


def order(path: bytes) -> bytes:
    """Return the sort key that puts paths in walk order: depth first, with each directory's names sorted."""
    return path.replace(b"/", b"\0")


def is_below(path: bytes, top: bytes) -> bool:
    """Return whether a path is `top` or lies below it."""
    return not top or path == top or path.startswith(top + b"/")


class Tree:
    """An open folder whose paths can be looked up and walked without following symlinks."""

    def __init__(self, folder: Path) -> None:
        self.root = os.open(folder, os.O_RDONLY | os.O_DIRECTORY)
        self.device = os.fstat(self.root).st_dev

    def inode(self, status: os.stat_result) -> int:
        """Return a file's inode number, which is negative for a file on another file system.

        No other file has the number now, but a later one may. See `identity`.
        """
        return status.st_ino if status.st_dev == self.device else -abs(hash((status.st_dev, status.st_ino)))

    @contextmanager
    def entry(self, path: bytes) -> Iterator[Entry | None]:
        """Yield the entry that is at `path` now, or None if the path does not exist."""
        *folders, name = (path or b".").split(b"/")
        with ExitStack() as opened:
            parent, found = self.root, None
            try:
                for folder in folders:
                    parent = opened.enter_context(closing_fd(os.open(folder, _DIRECTORY, dir_fd=parent)))
                found = Entry(path, parent, name, os.lstat(name, dir_fd=parent))
            except GONE:
                pass
            yield found

    def walk(self, path: bytes = b"", ending: bytes = b"") -> Iterator[Entry]:
        """Yield the entries at and below `path`, sorted by `order`.

        Entries that are deleted meanwhile may be omitted. With an `ending`, the walk is quicker, because it
        omits the files whose names end otherwise.
        """
        with self.entry(path) as top:
            if top is None:
                return
            levels: list[tuple[bytes, int, Iterator[bytes]]] = []
            try:
                yield top
                _enter(levels, top, ending)
                while levels:
                    prefix, parent, names = levels[-1]
                    for name in names:
                        try:
                            entry = Entry(prefix + name, parent, name, os.lstat(name, dir_fd=parent))
                        except GONE:
                            continue
                        yield entry
                        if _enter(levels, entry, ending):
                            break
                    else:
                        os.close(levels.pop()[1])
            finally:
                for _, descriptor, _ in levels:
                    os.close(descriptor)


def _enter(levels: list[tuple[bytes, int, Iterator[bytes]]], entry: Entry, ending: bytes) -> bool:
    """If `entry` is a directory, open it and push it onto the walk's stack `levels`.

    Return whether it was pushed.
    """
    if not stat.S_ISDIR(entry.status.st_mode):
        return False
    try:
        directory = _open_unnoticed(entry.name, _DIRECTORY, entry.parent)
    except GONE:
        return False
    try:
        with os.scandir(directory) as listing:
            text = os.fsdecode(ending)
            wanted = (e.name for e in listing if e.name.endswith(text) or e.is_dir(follow_symlinks=False))
            names = sorted(map(os.fsencode, wanted))
    except GONE:
        names = []
    levels.append((entry.path + b"/" if entry.path else b"", directory, iter(names)))
    return True


@contextmanager
def opened(entry: Entry) -> Iterator[tuple[int, os.stat_result] | None]:
    """Open an entry for reading, and yield (descriptor, status), or None if it is gone or no regular file."""
    try:
        handle = os.open(entry.name, os.O_PATH | os.O_NOFOLLOW, dir_fd=entry.parent)
    except GONE:
        yield None
        return
    with closing_fd(handle), reopened(handle) as file:
        yield file


@contextmanager
def reopened(handle: int) -> Iterator[tuple[int, os.stat_result] | None]:
    """Open the file behind an O_PATH descriptor for reading, and yield (new descriptor, status).

    Yield None if it is not a regular file.
    """
    if not stat.S_ISREG((status := os.fstat(handle)).st_mode):
        yield None
        return
    with closing_fd(_open_unnoticed(b"/proc/self/fd/%d" % handle, os.O_RDONLY)) as file:
        yield file, status


def _open_unnoticed(path: bytes, flags: int, parent: int | None = None) -> int:
    """Open a file or a directory so that reading it leaves its access time alone."""
    try:
        return os.open(path, flags | os.O_NOATIME, dir_fd=parent)
    except PermissionError:  # as on a file server
        return os.open(path, flags, dir_fd=parent)


def stamp_of(status: os.stat_result) -> int:
    """Return a file's stamp: a hash of its ctime, mtime and size, which is never 0."""
    return hash((status.st_ctime_ns, status.st_mtime_ns, status.st_size)) or 1
