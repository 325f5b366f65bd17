"""The source of a move tracks what the target's copy lacks, so that no later pass walks the volume."""

import logging
import os
import stat
from collections.abc import Iterator
from contextlib import suppress
from dataclasses import dataclass, field
from pathlib import Path

from cluster.seams import Clock
from worker.replicated_volumes.capture.watch import MAX_CHANGES, Change, Changes, Watch
from worker.replicated_volumes.copying.stamps import CTIME_LAG, Stamps, stamp
from worker.replicated_volumes.moving import tree
from worker.replicated_volumes.moving.listing import Entry, Listing

log = logging.getLogger("shoal.volumes")


class Untracked(Exception):
    """Only a full pass finds what has changed. The message says why."""


@dataclass
class Changed:
    """These paths have changed. Their files' `size` counts holes, and `room` does not."""

    listing: Listing = field(default_factory=dict)
    size: int = 0
    room: int = 0


class Tracker:
    """A tracker follows one volume from the beginning of a full pass. Its methods block."""

    def __init__(self, folder: Path, clock: Clock) -> None:
        self._folder, self._clock = folder, clock
        self.pass_id = ""
        """The changes count from this pass."""
        self._watch: Watch | None = None
        self._identity = (0, 0)
        self._begun = self._begun_monotonic = 0
        self._stamps: Stamps = {}
        """Partial passes have listed the files with these stamps."""

    def begin(self) -> None:
        """Begin anew. The caller then syncs the file system and copies all files."""
        self.end()
        self._begun, self._begun_monotonic = self._clock.now(), self._clock.monotonic()
        try:
            self._identity = _identity(self._folder)
            self._watch = Watch(self._folder, with_links=True)
            _in_use(self._watch)  # from now on, the watch follows files that are open under a deleted name
        except OSError as error:
            log.info("can't watch a moving volume", extra={"reason": str(error)})
            self.end()

    def end(self) -> None:
        """End the watch, if there is one."""
        watch, self._watch, self._stamps = self._watch, None, {}
        if watch is not None:
            watch.close()

    def take(self, since: int) -> Changed:
        """Return what has changed since the last call. `since` is for the stamps. Raises Untracked."""
        changed = Changed()
        for path, status, is_new in self._changed_entries(self._reported()):
            if status is None:
                changed.listing[path] = Entry.GONE
            elif stat.S_ISDIR(status.st_mode):
                changed.listing[path] = Entry.NEW if is_new else Entry.KEPT
            elif status.st_nlink > 1:
                raise Untracked("a changed file has several hard links")
            elif stat.S_ISREG(status.st_mode):
                changed.listing[path] = self._stamps[path] = stamp(status, since)
                changed.size += status.st_size
                changed.room += status.st_blocks * 512
            else:
                changed.listing[path] = Entry.NEW
            if max(len(changed.listing), len(self._stamps)) > MAX_CHANGES:
                raise Untracked("too many files have changed")
        return changed

    def _reported(self) -> Changes:
        if self._watch is None:
            raise Untracked("the volume is not watched")
        try:
            if _identity(self._folder) != self._identity:
                raise Untracked("the volume's folder was replaced")
            in_use = _in_use(self._watch)  # first, so that a file that is closed meanwhile is reported
            if (changes := self._watch.take()) is None:
                raise Untracked("the watch has lost changes")
            changes = dict.fromkeys(self._relinked(self._watch), Change.CLOSED) | in_use | changes
        except OSError as error:
            raise Untracked(str(error)) from error
        changes.pop(b"", None)  # each pass copies the top directory's attributes
        return changes

    def _relinked(self, watch: Watch) -> Iterator[bytes]:
        """Yield a name of each file that may have changed through another name, which may be gone."""
        top = os.fsencode(self._folder.resolve()) + b"/"
        for file in watch.relinked():
            if os.fstat(file).st_ctime_ns < self._recent():
                continue
            path = os.readlink(b"/proc/self/fd/%d" % file)  # the kernel knows only recently used names
            if path == b"/" or (path.startswith(top) and path.endswith(b" (deleted)")):
                raise Untracked("a hard link was deleted, and the file's other name is unknown")
            if path.startswith(top):
                yield path[len(top) :]

    def _recent(self) -> int:
        """Return the earliest ctime of a change since the full pass, even if the clock was set back."""
        by_now = self._clock.now() - (self._clock.monotonic() - self._begun_monotonic)
        return min(self._begun, by_now) - CTIME_LAG

    def _changed_entries(self, changes: Changes) -> Iterator[tuple[bytes, os.stat_result | None, bool]]:
        """Yield each changed path, its status, and whether its name was created, deleted or renamed."""
        for path, change in changes.items():
            if any(changes.get(each) is Change.REPLACED for each in _above(path)):
                continue
            status = tree.status_of(self._folder, path)
            if change is Change.REPLACED:
                yield path, status, True
                if status is not None and stat.S_ISDIR(status.st_mode):
                    yield from ((*each, True) for each in tree.below(self._folder, path))
            elif status is not None and (change is Change.MODIFIED or self._is_written(path, status)):
                yield path, status, False

    def _is_written(self, path: bytes, status: os.stat_result) -> bool:
        """Return whether a file that is or was open has changed since it was last copied."""
        if path in self._stamps:
            return self._stamps[path] != stamp(status, status.st_ctime_ns + 2 * CTIME_LAG)
        return status.st_ctime_ns >= self._recent()


def _in_use(watch: Watch) -> Changes:
    """Return the files to which any process may write unnoticed, also a process that is no task."""
    found: Changes = {}
    for pid in filter(str.isdigit, os.listdir("/proc")):
        with suppress(PermissionError):  # a security module hides the process
            found |= watch.in_use([int(pid)])
    return found


def _above(path: bytes) -> Iterator[bytes]:
    while path := path.rpartition(b"/")[0]:
        yield path


def _identity(folder: Path) -> tuple[int, int]:
    """The watch keeps the folder open, so no other folder can get its inode number."""
    status = folder.stat()
    return status.st_dev, status.st_ino
