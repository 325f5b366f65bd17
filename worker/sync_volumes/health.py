"""A node judges the disk under its copy of a sync volume by what it has observed over time. Pure."""

from cluster.seams import SECOND
from cluster.volumes.sync import Disk
from worker.sync_volumes.status import Observed

MAX_FAILED_ATTACHES = 3
REST = 30 * SECOND
"""A disk that fails again is left alone for this long, since each attempt makes the primary pause."""
RESYNC_TIMEOUT = 60 * SECOND
"""A resync without progress for this long is stuck. DRBD never ends one whose last write has failed."""
_DISK_FAILED = "its disk has failed a read or a write"


class Health:
    """Health remembers what DRBD's state alone does not tell. Times are monotonic, in ns."""

    def __init__(self) -> None:
        self.failed_attaches = 0
        """So many attempts in a row have failed."""
        self.setback = ""
        """This says why the copy has stalled. It lasts through the next tries, until one makes progress."""
        self._given_up = False
        self._rests_until = self._progress_at = 0
        self._to_copy: int | None = None

    def disk(self, now: Observed) -> Disk:
        """Return the state to report and to act on.

        Deleted files live on while the device has them, so they count until the twin has all of their data.
        """
        self._given_up = now.deleted and (self._given_up or now.in_sync)
        if self._given_up and now.disk != "failed":  # a deposed primary waits to see that it is detached
            return "missing"
        unattachable = now.disk == "unknown" and not now.up and self.failed_attaches >= MAX_FAILED_ATTACHES
        return "failed" if unattachable else now.disk

    def stalled(self, now: Observed, at: int) -> bool:
        """Note a resync's progress, and tell whether the copy can catch up only on a new connection."""
        behind = now.disk == "inconsistent"
        before, self._to_copy = self._to_copy, now.out_of_sync if behind and now.resyncing else None
        if before is None or self._to_copy is None:
            self._progress_at = at
        elif self._to_copy < before:
            self._progress_at, self.setback = at, ""
        stuck = at - self._progress_at >= RESYNC_TIMEOUT
        if not behind:
            self.setback = ""
        elif now.stalled:
            self.setback = _DISK_FAILED
        elif stuck and not self.setback:
            self.setback = "its resync makes no progress: look for disk errors in the kernel's log"
        return now.stalled or stuck

    def tried(self, at: int) -> None:
        """Note that a copy begins to connect, and so to use its disk."""
        self._rests_until = at + REST

    def resting(self, at: int) -> bool:
        """Tell whether it is too early to give a failed disk another try."""
        return at < self._rests_until


def fault(now: Observed) -> str:
    """Say what is wrong with a copy; "" if nothing is."""
    if now.up and (now.disk == "failed" or now.stalled):
        return _DISK_FAILED
    if now.deleted:
        return "its files were deleted: don't restart this machine before another node has the data"
    if now.damaged:
        return "its file system has errors, and is checked once no container uses it: restart its task"
    return ""
