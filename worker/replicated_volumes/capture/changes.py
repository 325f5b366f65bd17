"""Finds the paths that have changed since a volume's first walk: with fanotify, or else by walking again."""

import contextlib
import os
import stat
import time
from collections.abc import Collection, Iterable, Iterator
from pathlib import Path

from cluster.seams import SECOND
from worker.replicated_volumes.capture.identity import Identities
from worker.replicated_volumes.capture.tree import Tree, order
from worker.replicated_volumes.capture.watch import Change, Changes, Watch
from worker.replicated_volumes.copying.stamps import CTIME_LAG
from worker.syscalls import sync_file_system

LAG = SECOND
"""A write may reach a file up to this many ns after it has set the file's ctime."""


class ChangeFinder:
    """Finds the paths that change in one volume while it is captured.

    The constructor starts a fanotify watch, and syncs the volume's file system. The sync makes later writes
    through memory mappings detectable: such a write changes the file's ctime only if it goes to a clean page.
    """

    def __init__(self, tree: Tree, pids: Collection[int], synced_at: int | None) -> None:
        """Start looking for changes in `tree`. `pids` are the processes that may write to it.

        `synced_at` is None for a live volume. For a snapshot, which is neither watched nor synced, it is the
        time in ns before which all writes are in the snapshot.
        """
        self._tree, self._is_still = tree, synced_at is not None
        self._folder = Path(f"/proc/self/fd/{tree.root}")
        self._watch: Watch | None = None
        if not self._is_still:
            with contextlib.suppress(OSError):
                self._watch = Watch(self._folder, with_links=True)
                self._watch.in_use(pids)  # which notes the files that are open under a deleted name
        self.identities = Identities(tree.device if self._watch else None)
        self._synced_at = self._sync() if synced_at is None else synced_at
        self._began = self._synced_at
        self._in_use: Changes = {}
        self.walked = 0
        """The number of paths that the last search for changes by a walk has visited."""

    @property
    def is_watched(self) -> bool:
        """Return whether changes can be found without walking the folder: it is watched, or is a snapshot."""
        return self._is_still or self._watch is not None

    def is_recent(self, status: os.stat_result) -> bool:
        """Return whether a file's ctime is between the capture's start and now, give or take `LAG`.

        A ctime in the future does not count, because it was set by a wrong clock and not by a recent write.
        """
        return self._began - LAG <= status.st_ctime_ns <= time.time_ns() + LAG

    def was_in_use(self, path: bytes, status: os.stat_result) -> bool:
        """Return whether a file changed during the capture, and was open for writing at the last `find`."""
        return path in self._in_use and self.is_recent(status)

    def is_busy(self, path: bytes, status: os.stat_result) -> bool:
        """Return whether a file is likely to change again: it changed in the last second, or `was_in_use`."""
        has_just_changed = abs(time.time_ns() - status.st_ctime_ns) <= LAG
        return has_just_changed or self.was_in_use(path, status)

    def trusted_before(self) -> int:
        """Return a cutoff time in ns: a file with an earlier ctime gets a new stamp if it changes again.

        A stamp is a hash of a file's times and size. If such a file is copied now and later has the same
        stamp, the copy is still up to date. A file with a later ctime may receive more data and keep its
        stamp.
        """
        return (time.time_ns() if self._watch else self._synced_at) - LAG

    def may_hide_writes(self, path: bytes, status: os.stat_result) -> bool:
        """Return whether a file might be written without a change of its times or size, as through `mmap`."""
        if self._watch is not None:
            return self.is_recent(status) and self._in_use.get(path) == Change.CLOSED
        return not self._is_still and status.st_ctime_ns >= self._synced_at - CTIME_LAG

    def relinked(self) -> Iterable[int]:
        """Return O_PATH descriptors of changed files that have gained or lost a hard link (`Watch.relinked`).

        Without a watch the result is empty, because a walk finds such files by their ctime.
        """
        return self._watch.relinked() if self._watch else ()

    def stop_watching(self) -> None:
        """Close the fanotify watch, so that changes are found by walking the folder from now on."""
        if self._watch is not None:
            self._watch.close()
            self._watch = None

    def find(self, known: Iterator[tuple[bytes, int]], pids: Collection[int], *, is_frozen: bool) -> Changes:
        """Return the paths that have changed since the last call, with the kind of change.

        `known` yields the paths that the capture has, with their inode numbers, in walk order. It is used
        only if there is no fanotify watch, and the folder must be walked again.
        """
        if self._is_still:
            return {}
        if self._watch is not None:
            # In this order, a file that is closed meanwhile is found by one or the other.
            with contextlib.suppress(OSError):
                self._in_use = self._watch.in_use(pids)
                if (changes := self._watch.take()) is not None:
                    return self._in_use | changes
            self.stop_watching()
        if not is_frozen:
            self._synced_at = self._sync()
        return dict(self._compared(known))

    def _compared(self, known: Iterator[tuple[bytes, int]]) -> Iterator[tuple[bytes, Change]]:
        ahead, self.walked = next(known, None), 0
        for entry in self._tree.walk():
            self.walked += 1
            while ahead is not None and ahead[0] != entry.path and order(ahead[0]) < order(entry.path):
                yield ahead[0], Change.MODIFIED
                ahead = next(known, None)
            inode = None
            if ahead is not None and ahead[0] == entry.path:
                inode, ahead = ahead[1], next(known, None)
            if inode != self._tree.inode(entry.status) and not stat.S_ISSOCK(entry.status.st_mode):
                yield entry.path, Change.FOUND
            elif self.is_recent(entry.status):  # as is every file that has inherited its number meanwhile
                yield entry.path, Change.OPEN
        for path, _ in (ahead, *known) if ahead else ():
            yield path, Change.MODIFIED

    def _sync(self) -> int:
        now = time.time_ns()
        sync_file_system(str(self._folder))
        return now


def is_replaced(path: bytes, changes: Changes) -> bool:
    """Return whether a path, or a directory above it, was created, deleted or renamed."""
    while path and changes.get(path) != Change.REPLACED:
        path = os.path.dirname(path)
    return bool(path)
