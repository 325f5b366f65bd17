"""Measures how long the log's latest syncs took."""

import errno
from collections import deque
from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path

from cluster.seams import MILLISECOND, SECOND, Clock
from manager.raft.storage.disk import AppendFile, Disk, Preallocating, ReadFile

KEPT = 512
"""The latency is computed over this many syncs."""
SLOW = 250 * MILLISECOND
"""This is `manager.health.SLOW_SYNC`."""
_MINUTE, _MINUTES_KEPT = 60 * SECOND, 10


@dataclass(frozen=True, slots=True)
class SyncLatency:
    """These are percentiles of the latest syncs, in nanoseconds; they are zero before the first."""

    count: int = 0
    p50: int = 0
    p99: int = 0
    slow_minutes: int = 0
    """The p99 was over `SLOW` in so many of the last ten minutes. A single sync can be `p99` for days."""


@dataclass(slots=True)
class _Minute:
    number: int
    syncs: int = 0
    slow: int = 0


class TimedDisk:
    """This disk measures the syncs of log files, but not of snapshots, as nobody waits for those."""

    def __init__(self, disk: Disk, clock: Clock) -> None:
        self._disk = disk
        self._clock = clock
        self._syncs: deque[int] = deque(maxlen=KEPT)
        self._minutes: deque[_Minute] = deque(maxlen=_MINUTES_KEPT)

    def latency(self) -> SyncLatency:
        """Return the latency of the latest syncs. This may be called from another thread."""
        taken = sorted(self._syncs.copy())
        if not taken:
            return SyncLatency()
        count, first = len(taken), self._clock.monotonic() // _MINUTE - _MINUTES_KEPT + 1
        slow = sum(each.number >= first and 100 * each.slow > each.syncs for each in self._minutes.copy())
        return SyncLatency(count, taken[count // 2], taken[min(count - 1, count * 99 // 100)], slow)

    def _record(self, begun: int, ended: int) -> None:
        self._syncs.append(ended - begun)
        if not self._minutes or self._minutes[-1].number != ended // _MINUTE:
            self._minutes.append(_Minute(ended // _MINUTE))
        self._minutes[-1].syncs += 1
        self._minutes[-1].slow += ended - begun > SLOW

    def _timed(self, path: Path, file: AppendFile) -> AppendFile:
        is_log = path.name.startswith("log.") or path.name == "new.log"
        return _TimedFile(file, self._clock, self._record) if is_log else file

    def make_directory(self, path: Path) -> None:
        """Create a directory on the wrapped disk."""
        self._disk.make_directory(path)

    def exists(self, path: Path) -> bool:
        """Return whether a file exists on the wrapped disk."""
        return self._disk.exists(path)

    def list_files(self, directory: Path) -> list[str]:
        """List a directory of the wrapped disk."""
        return self._disk.list_files(directory)

    def open_read(self, path: Path) -> ReadFile:
        """Open a file of the wrapped disk for reading."""
        return self._disk.open_read(path)

    def create(self, path: Path) -> AppendFile:
        """Create a file, whose syncs are measured if it is a log."""
        return self._timed(path, self._disk.create(path))

    def open_append(self, path: Path) -> AppendFile:
        """Open a file for appending, with its syncs measured if it is a log."""
        return self._timed(path, self._disk.open_append(path))

    def rename(self, source: Path, target: Path) -> None:
        """Rename a file on the wrapped disk."""
        self._disk.rename(source, target)

    def sync_directory(self, directory: Path) -> None:
        """Sync a directory of the wrapped disk."""
        self._disk.sync_directory(directory)

    def remove(self, path: Path) -> None:
        """Remove a file from the wrapped disk."""
        self._disk.remove(path)

    def allocate(self, path: Path, size: int) -> None:
        """Allocate space for a file on the wrapped disk."""
        self._disk.allocate(path, size)


class _TimedFile:
    def __init__(self, file: AppendFile, clock: Clock, record: Callable[[int, int], None]) -> None:
        self._file = file
        self._clock = clock
        self._record = record

    def write(self, data: bytes) -> None:
        self._file.write(data)

    def sync(self) -> None:
        begun = self._clock.monotonic()
        self._file.sync()
        self._record(begun, self._clock.monotonic())

    def preallocate(self, offset: int, size: int) -> None:
        if not isinstance(self._file, Preallocating):
            raise OSError(errno.EOPNOTSUPP, "this disk allocates nothing ahead")
        self._file.preallocate(offset, size)

    def allocated(self) -> int:
        return self._file.allocated() if isinstance(self._file, Preallocating) else 0

    def truncate(self, size: int) -> None:
        self._file.truncate(size)

    def close(self) -> None:
        self._file.close()
