"""Watches the free space under the data root, and starts a cleanup when it is short."""

import logging
import os
import shutil
from collections.abc import Awaitable, Callable
from pathlib import Path
from typing import Protocol

from cluster.errors import ShoalError
from cluster.seams import SECOND, Clock
from cluster.system import malloc
from worker.disk.marks import Marks

log = logging.getLogger("shoal.daemon.disk")

INTERVAL, NEAR_INTERVAL = 2 * SECOND, SECOND // 5
NEAR = 3
"""Below this multiple of its marks a disk is looked at more often: pulls can fill it within seconds."""
REST = 30 * SECOND
"""A cleanup that fell short is repeated after this time, or sooner if the disk goes on filling."""
MEASURE_EVERY = 300 * SECOND
URGENT = 0.75
"""Below this share of the mark, a cleanup also takes what has only just arrived."""
MARGIN = 1.25
"""A cleanup frees this multiple of its mark, and a full node needs it to take tasks again."""
_UNMEASURED = "its contents are being measured"


class Cleaner(Protocol):
    """A cleaner knows what is on the disk."""

    async def free_up(self, enough: Callable[[], bool], *, urgent: bool) -> None:
        """Remove what can be got again until there is `enough` space."""

    async def contents(self) -> str:
        """Say what fills the disk."""


class DiskWatch:
    """The watch acts only in a cluster: a plain engine keeps everything, as dockerd does."""

    def __init__(
        self,
        space: Callable[[], tuple[int, int]],
        marks: Callable[[int], Marks | None],
        cleaner: Callable[[], Cleaner],
        tell: Callable[[str], Awaitable[None]],
        clock: Clock,
    ) -> None:
        """`space` returns the free and total bytes. `marks` returns those for a disk's size, or None outside
        of a cluster. `cleaner` is called at the first need. `tell` takes what fills a full disk, or ""."""
        self._space, self._marks, self._make, self._tell, self._clock = space, marks, cleaner, tell, clock
        self._cleaner: Cleaner | None = None
        self._full = self._near = False
        self._measure_at = self._rests_until = self._left_free = 0

    async def run(self) -> None:
        """Look at the disk until cancelled."""
        while True:
            try:
                await self.look()
            except (ShoalError, OSError) as error:
                log.warning("can't clean up the disk", extra={"reason": str(error)})
                self._near = False
            await self._clock.sleep(NEAR_INTERVAL if self._near else INTERVAL)

    async def look(self) -> None:
        """Clean up if space is short, then report whether the disk is still too full."""
        free, total = self._space()
        marks = self._marks(total) or Marks(0, 0)
        self._near = free < NEAR * max(marks)
        try:
            if marks.cleanup and free < max(marks.cleanup, self._needed(marks)):
                await self._clean(free, marks)
        finally:
            await self._report(marks)

    async def glance(self) -> None:
        """Report a full disk at once. It comes before the node's first session, so that no task slips in."""
        free, total = self._space()
        if not self._full and total > 0 and free < (self._marks(total) or Marks(0, 0)).full:
            self._full, self._measure_at, self._rests_until = True, 0, 0
            await self._tell(_UNMEASURED)

    def _needed(self, marks: Marks) -> float:
        return marks.full * (MARGIN if self._full else 1)

    def _loaded(self) -> Cleaner:
        self._cleaner = self._cleaner or self._make()
        return self._cleaner

    async def _clean(self, free: int, marks: Marks) -> None:
        full, target = free < self._needed(marks), max(marks) * MARGIN
        urgent = full or free < marks.cleanup * URGENT
        worse = free < self._left_free - marks.cleanup / 10 or (full and not self._full)
        if self._clock.monotonic() < self._rests_until and not worse:
            return
        try:
            await self._loaded().free_up(lambda: self._space()[0] >= target, urgent=urgent)
        finally:
            self._left_free, self._rests_until = self._space()[0], self._clock.monotonic() + REST
            malloc.trim()  # what the pulls since the last cleanup have freed

    async def _report(self, marks: Marks) -> None:
        free, total = self._space()
        was, self._full = self._full, total > 0 and free < self._needed(marks)
        if self._full and (not was or self._clock.monotonic() >= self._measure_at):
            self._measure_at = self._clock.monotonic() + MEASURE_EVERY
            if not was:
                await self._tell(_UNMEASURED)  # which takes long among many files
            contents = await self._loaded().contents()
            log.warning("the disk is too full for new tasks", extra={"contents": contents})
            await self._tell(contents)
        elif was and not self._full:
            log.info("the disk has space for new tasks again")
            await self._tell("")


def space_of(folder: Path) -> tuple[int, int]:
    """Return the free and total bytes of a folder's file system, without what it reserves for root."""
    usage = shutil.disk_usage(folder)
    return usage.free, usage.used + usage.free


def inodes_of(folder: Path) -> tuple[int, int]:
    """Return the free and total inodes of a folder's file system; the total is 0 if it has no limit."""
    status = os.statvfs(folder)
    return status.f_favail, status.f_files


def scarcer(space: tuple[int, int], inodes: tuple[int, int]) -> tuple[int, int]:
    """Return the free and total bytes by which a disk is judged: its free share is that of its bytes or of
    its inodes, whichever is smaller."""
    (free, total), (unused, limit) = space, inodes
    return min(free, total * unused // limit) if limit else free, total
