"""Lists the files that were deleted after a capture had written them to a single tar archive.

Such files can't be taken out of the archive, because it is streamed. So the archive's last member lists their
paths. After unpacking, an import deletes the listed paths, and then the list.
"""

import contextlib
import os
import stat
from collections.abc import Iterator, Set
from pathlib import Path

from worker.replicated_volumes.capture.index import NO_LAYER, Row
from worker.replicated_volumes.capture.tree import Entry, Tree, is_below, opened, order

NAME = b".shoal-removed"
_HEADING = b"These paths were deleted while Shoal wrote this archive. Each ends with a zero byte.\n"


class InTheWay(Exception):
    """A directory became a file during the capture, or the reverse. One archive can't contain both."""

    def __init__(self, path: bytes) -> None:
        super().__init__(f"{os.fsdecode(path)!a} was replaced while it was read")


class Outdated:
    """Collects the paths that were deleted after a capture had written them to a single archive."""

    def __init__(self, second_layer: Set[bytes]) -> None:
        """`second_layer` has the paths of the files that the second pass has written to the archive."""
        self._files = second_layer
        self._folders = {folder for each in second_layer for folder in _above(each)}
        self._gone = {*self._files, *self._folders}
        self._deleted_folders: set[bytes] = set()
        self._last_leaf: bytes | None = None

    def note(self, path: bytes, member: object, old: Row | None) -> None:
        """Remember `path` as deleted if the archive already has the path, but the volume no longer does.

        `member` is None for a deleted path. `old` is the index row of the path's outdated version, if any.
        Call this with each result of `LatePaths.merged`, in order. Raises InTheWay if a directory has become
        a file, or the reverse.
        """
        if member is not None:
            self._gone.discard(path)
            if not (isinstance(member, Row) and member.is_directory):
                self._last_leaf = path
                if path in self._folders:
                    raise InTheWay(path)
        elif old is not None and old.is_directory:
            self._deleted_folders.add(path)
        if old is None or old.layer == NO_LAYER:
            return
        if path in self._folders or not self._files.isdisjoint(_above(path)):
            raise InTheWay(path)
        if member is None:
            if self._last_leaf is not None and is_below(path, self._last_leaf):
                raise InTheWay(self._last_leaf)
            self._gone.update((path, *filter(self._deleted_folders.__contains__, _above(path))))

    def as_file(self) -> dict[bytes, bytes]:
        """Return the list of deleted paths as {file name: content} for the archive, or {} if it is empty."""
        paths = b"".join(each + b"\0" for each in sorted(self._gone, key=order))
        return {NAME: _HEADING + paths} if paths else {}


def _above(path: bytes) -> Iterator[bytes]:
    while path := os.path.dirname(path):
        yield path


def apply(folder: Path) -> None:
    """Delete the paths that an unpacked archive lists as removed, and the list itself, if any.

    Blocks. Raises OSError.
    """
    tree = Tree(folder)
    try:
        with tree.entry(NAME) as entry, opened(entry) if entry else contextlib.nullcontext() as file:
            if file is None or os.pread(file[0], len(_HEADING), 0) != _HEADING:
                return
            with open(file[0], "rb", closefd=False) as content:
                paths = content.read()[len(_HEADING) :].split(b"\0")
        for path in (*reversed(paths), NAME):
            if {b"", b".", b".."}.isdisjoint(path.split(b"/")):
                with tree.entry(path) as entry:
                    if entry is not None:
                        remove(entry)
    finally:
        os.close(tree.root)


def remove(entry: Entry) -> None:
    """Delete a file or an empty directory, and keep the times of the directory above. Raises OSError."""
    before = os.fstat(entry.parent)
    (os.rmdir if stat.S_ISDIR(entry.status.st_mode) else os.unlink)(entry.name, dir_fd=entry.parent)
    os.utime(entry.parent, ns=(before.st_atime_ns, before.st_mtime_ns))
