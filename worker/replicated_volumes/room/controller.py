"""Keeps a mounted image at the size that `plan` wants. Each has a thread, so that neither a busy event loop
nor another volume's resize lets it run full."""

import logging
import threading
import time
from collections.abc import Callable
from pathlib import Path
from typing import NamedTuple

from cluster.errors import ShoalError
from cluster.volumes.sync import nearly_full
from worker.replicated_volumes import disk
from worker.replicated_volumes.room import plan
from worker.replicated_volumes.room.file_system import FileSystem
from worker.volumes.store import size_of

log = logging.getLogger("shoal.volumes")

INTERVAL_SECONDS, COPY_INTERVAL_SECONDS = 0.5, 5.0
_HURRY = 5
"""After a file system has grown, the next look comes so many times sooner."""
_RETRY_SECONDS = 60.0
"""A shrink that has failed is not tried again sooner."""
_COUNT_PAUSE = 30
"""Files are counted again after so many times the time that it took."""

_controllers: "dict[Path, RoomController]" = {}
"""The mounted images of this process have these controllers."""


class Demand(NamedTuple):
    """A volume is `writable` by programs or an import, or else a copy. The files in `data` may take
    `capacity` bytes (0: any); data of `aside` bytes is set aside."""

    writable: bool
    data: Path
    capacity: int
    aside: int


class _Count(NamedTuple):
    files: int = 0
    used: int = 0
    due: float = 0.0


class RoomController:
    """The controller looks after the image that is mounted on `root`, from its creation until `stop`."""

    def __init__(self, image: Path, root: Path, demand: Callable[[], Demand], *, adopted: bool) -> None:
        """An `adopted` image was already mounted, perhaps by an earlier daemon. Raises OSError."""
        self._image, self._root, self._demand = image, root, demand
        self._file_system = FileSystem(image, root)
        self._lock, self._stopped = threading.Lock(), threading.Event()
        self._count, self._shrinks_at, self._error = _Count(), 0.0, ""
        self._interval = INTERVAL_SECONDS
        self._maybe_marked_full = adopted
        """A shrink may have failed since the image was mounted: see `FileSystem.clear_full_mark`."""
        self.size = -1
        """The data took this many bytes when last measured; without a capacity, with its snapshots."""
        self.cramped = False
        """The volume has used most of what the node's disk can give it."""
        if earlier := _controllers.get(image):
            earlier.stop()
        _controllers[image] = self
        threading.Thread(target=self._run, name=f"room of {image.parent.name}", daemon=True).start()

    @property
    def stopped(self) -> bool:
        """Tell whether the image is left alone."""
        return self._stopped.is_set()

    def stop(self) -> None:
        """Leave the image alone, once a step that has begun is done."""
        with self._lock:
            self._stopped.set()
            if _controllers.get(self._image) is self:
                del _controllers[self._image]

    def fit(self, needed: int = 0) -> int:
        """Adjust the room now, to more than `needed` if the node has that; return the free bytes."""
        with self._lock:
            self._count = self._count._replace(due=0.0)
            return self._tried(needed)

    def _run(self) -> None:
        while not self._stopped.wait(self._interval):
            with self._lock:
                self._tried(0)
            if not self._root.is_mount():
                self.stop()

    def _tried(self, needed: int) -> int:
        try:
            if self.stopped or not self._root.is_mount() or disk.failed(self._root):
                return 0
            return self._adjust(needed)
        except (ShoalError, OSError) as error:
            self._warn(error)
            return 0

    def _adjust(self, needed: int) -> int:
        self._clear_full_mark()
        demand, usage = self._demand(), self._usage()
        self._interval = INTERVAL_SECONDS if demand.writable else COPY_INTERVAL_SECONDS
        left = self._left(demand, usage)
        size = plan.next_size(usage, max(2 * needed, plan.headroom(usage, left, writable=demand.writable)))
        if size > usage.size or (size < usage.size and time.monotonic() >= self._shrinks_at):
            try:
                self._file_system.resize(usage.size, size)
                self._interval /= _HURRY if size > usage.size else 1
            except (ShoalError, OSError) as error:  # the ballast still tells programs the truth
                self._shrinks_at = time.monotonic() + _RETRY_SECONDS
                if size > usage.size or usage.holes:
                    self._warn(error)
                self._maybe_marked_full |= size < usage.size
                self._clear_full_mark()
            usage = self._usage()
        elif usage.holes and usage.size <= usage.affordable:  # as after fstrim(8)
            disk.allocate(self._image, usage.size)
            usage = self._usage()
        if (excess := usage.ballast - plan.next_ballast(usage, self._left(demand, usage))) > 0:
            self._file_system.drop_ballast(excess)
            usage = self._usage()
        if (lacking := plan.next_ballast(usage, self._left(demand, usage)) - usage.ballast) > 0:
            self._file_system.add_ballast(lacking)
            usage = self._usage()
        obtainable = max(0, usage.unused - usage.holes) + max(0, usage.spare)
        self.cramped = nearly_full(usage.used, usage.used + obtainable) and (
            left is None or obtainable < left
        )
        return usage.free

    def _clear_full_mark(self) -> None:
        if self._maybe_marked_full:
            try:
                self._file_system.clear_full_mark()
                self._maybe_marked_full = False
            except (ShoalError, OSError) as error:  # the next step tries again
                self._warn(error)

    def _usage(self) -> plan.Usage:
        volumes = self._image.parent.parent
        images = sum(each.parent.parent == volumes for each in list(_controllers))
        return self._file_system.usage(max(1, images))

    def _left(self, demand: Demand, usage: plan.Usage) -> int | None:
        """Note the data's size, and return what its capacity still allows.

        Only counting the files tells them from what snapshots hold. That may be twice the capacity, so that
        nothing else, as deleted files that are still open, grows without end.
        """
        size = max(0, usage.used - demand.aside)
        if demand.capacity and size > demand.capacity // 2:
            if (begun := time.monotonic()) >= self._count.due:
                files, now = size_of(demand.data), time.monotonic()
                self._count = _Count(files, self._usage().used, now + _COUNT_PAUSE * (now - begun))
            files = self._count.files + max(0, usage.used - self._count.used)
            size = max(min(files, size), size - 2 * demand.capacity)
        self.size = size
        return max(0, demand.capacity - size) if demand.capacity else None

    def _warn(self, error: Exception) -> None:
        if self._error != str(error):
            self._error = str(error)
            log.warning("volume %s: its room can't be adjusted: %s", self._image.parent.name, error)
