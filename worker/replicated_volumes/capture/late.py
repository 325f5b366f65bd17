"""Tracks the *late* paths, which changed during a capture, and merges them with the first walk's rows."""

import bisect
import os
from collections.abc import Iterable, Iterator
from dataclasses import dataclass, field

from worker.replicated_volumes.capture.identity import Identity
from worker.replicated_volumes.capture.index import Row
from worker.replicated_volumes.capture.members import Metadata
from worker.replicated_volumes.capture.stage import Copy
from worker.replicated_volumes.capture.tree import is_below, order
from worker.replicated_volumes.capture.watch import Change, Changes


@dataclass(eq=False, slots=True)
class LateFile:
    """A regular file that changed during the capture, and is not yet written to a layer.

    All hard links of the file share this object. `copy` is the file's temporary copy on the stage. `round` is
    the number of the last catch-up round that updated this object. `trusted_before` and `may_hide_writes` are
    what the `ChangeFinder` methods of those names returned then.

    A file without a `copy` is read from the volume after the containers have resumed. The content read counts
    as consistent only if the file still has the times and size in `metadata`, and `may_hide_writes` is false.
    """

    inode: int
    identity: Identity
    metadata: Metadata
    copy: Copy | None = None
    trusted_before: int = 0
    round: int = 0
    may_hide_writes: bool = False


Member = Row | LateFile


@dataclass(slots=True)
class _Node:
    """A node in the tree of the paths that changed during a capture.

    - `is_known`: this path itself has changed. If False, the node exists only as a parent of its `children`.
    - `member`: the changed path's current state, or None if it was deleted.
    - `is_whole`: everything that the first walk found below this path is obsolete, and only `children` count.
    """

    member: Member | None = None
    is_known: bool = False
    is_whole: bool = False
    children: dict[bytes, "_Node"] = field(default_factory=dict)


class LatePaths:
    """A tree with the current state of each *late* path, that is, each path that changed during the capture.

    The tree also has a node for each directory above a late path.
    """

    def __init__(self) -> None:
        self._root = _Node()

    def put(self, path: bytes, member: Member | None, *, is_whole: bool) -> None:
        """Record `member` as the current state of `path`; None means that the path does not exist.

        With `is_whole`, everything below the path counts as deleted, except for what later calls record.
        """
        node = self._known(path)
        node.member = member
        if is_whole:
            node.is_whole, node.children = True, {}

    def include(self, path: bytes) -> None:
        """Make `merged` yield a path that the first walk lacks, even if the path does not exist."""
        self._known(path)

    def _known(self, path: bytes) -> _Node:
        node = self._root
        for name in path.split(b"/") if path else ():
            node = node.children.get(name) or node.children.setdefault(name, _Node())
        node.is_known = True
        return node

    def current(self, rows: Iterable[Row]) -> Iterator[tuple[bytes, int]]:
        """Yield each path that the capture now has, with its inode number, in walk order."""
        return ((path, member.inode) for path, member, _ in self.merged(rows) if member is not None)

    def merged(self, rows: Iterable[Row]) -> Iterator[tuple[bytes, Member | None, Row | None]]:
        """Merge the first walk's `rows` with the late paths, and yield (path, member, old row) in walk order.

        The member is the path's current state, or None if it was deleted. The old row is the first walk's row
        if a change has superseded it, or else None.

        The members always form a tree, so that they can be unpacked. Paths that a database hold covers were
        seen at different times, and one that has no directory above it counts as deleted.
        """
        folders = [b""]
        for path, member, old in self._merged(rows):
            above = path.rpartition(b"/")[0]
            while above != folders[-1] and not is_below(above, folders[-1]):
                folders.pop()
            if above != folders[-1]:
                member, old = None, old or (member if isinstance(member, Row) else None)
            elif isinstance(member, Row) and member.is_directory:
                folders.append(path)
            yield path, member, old

    def _merged(self, rows: Iterable[Row]) -> Iterator[tuple[bytes, Member | None, Row | None]]:
        nodes = ((order(path), path, node) for path, node in self._nodes() if node.is_known)
        ahead = next(nodes, None)
        hidden: bytes | None = None

        def take_node(row: Row | None) -> tuple[bytes, Member | None, Row | None]:
            nonlocal ahead, hidden
            assert ahead is not None
            _, path, node = ahead
            ahead = next(nodes, None)
            if node.is_whole and (hidden is None or not is_below(path, hidden)):
                hidden = path
            return path, node.member, row

        for row in rows:
            key = order(row.path)
            while ahead is not None and ahead[0] < key:
                yield take_node(None)
            if ahead is not None and ahead[0] == key:
                yield take_node(row)
            elif hidden is not None and is_below(row.path, hidden):
                yield row.path, None, row
            else:
                yield row.path, row, None
        while ahead is not None:
            yield take_node(None)

    def _nodes(self) -> Iterator[tuple[bytes, _Node]]:
        waiting = [(b"", self._root)]
        while waiting:
            path, node = waiting.pop()
            yield path, node
            waiting += (
                (os.path.join(path, name), node.children[name]) for name in sorted(node.children)[::-1]
            )


class HardLinks:
    """Tracks all names of hard-linked files. The kernel reports only the name that a write went through."""

    def __init__(self) -> None:
        self._names: dict[Identity, list[bytes]] = {}
        self._files: dict[bytes, Identity] = {}
        self._sorted: list[bytes] = []

    def first(self, file: Identity) -> bytes | None:
        """Return the first path that was added for this file, or None."""
        return next(iter(self._names.get(file, ())), None)

    def add(self, path: bytes, file: Identity) -> None:
        """Record `path` as one of the names of a hard-linked file."""
        if path not in self._files:
            bisect.insort(self._sorted, path, key=order)
        if self._files.get(path) != file:
            self._files[path] = file
            self._names.setdefault(file, []).append(path)

    def spread(self, changes: Changes) -> None:
        """Add the other names of each changed hard-linked file to `changes`, in place."""
        files: dict[Identity, Change] = {}
        for path, change in changes.items():
            at = bisect.bisect_left(self._sorted, order(path), key=order)
            while at < len(self._sorted) and is_below(name := self._sorted[at], path):
                if name != path and change != Change.REPLACED:
                    break
                file, at = self._files[name], at + 1
                files[file] = max(files.get(file, change), change)
        for file, change in files.items():
            for name in self._names[file]:
                changes[name] = max(changes.get(name, Change.OPEN), min(change, Change.MODIFIED))
