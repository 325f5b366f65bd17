"""Provides point-in-time views of a replicated volume, for copies and exports."""

import asyncio
import math
from collections import Counter
from collections.abc import AsyncIterator, Collection
from contextlib import AbstractAsyncContextManager, AsyncExitStack, asynccontextmanager
from pathlib import Path
from typing import NamedTuple

from cluster.seams import SECOND, Clock
from cluster.volumes.replicated import DRIVER, IMAGE
from worker.replicated_volumes import disk, freezer
from worker.replicated_volumes.contents import Contents
from worker.replicated_volumes.copying import patching, rsync, snapshot, stamps
from worker.replicated_volumes.copying.pipes import CopyFailed, WriterStarted
from worker.replicated_volumes.copying.stamps import Stamps
from worker.replicated_volumes.freezer import Freezer
from worker.replicated_volumes.local import LocalVolumes, blocking
from worker.replicated_volumes.writers import Writers
from worker.syscalls import sync_file_system

SNAPSHOT_RETENTION = 900 * SECOND
"""A snapshot that is no base of a copy is kept this long, for a move that resumes from it."""
_MAX_PASSES = 5
_BY_DUMP = "back it up by a dump, or while less is written"


class PointInTime(NamedTuple):
    """A point-in-time view is a folder with the data, and its files' `stamps`."""

    folder: Path
    stamps: Stamps


class PointInTimeViews:
    """This class makes point-in-time views in the way that disturbs a volume's containers least."""

    def __init__(self, local: LocalVolumes, stillness: Freezer, clock: Clock) -> None:
        self._local, self._freezer, self._clock = local, stillness, clock
        self._turns: dict[str, asyncio.Lock] = {}
        self._used: dict[str, int] = {}

    async def cheap(self, name: str, contents: Contents) -> bool:
        """Tell whether a point-in-time view costs the containers no more than a short freeze."""
        if contents.storage == IMAGE or not self._local.running(name):
            return True
        if contents.data.stat().st_dev != contents.data.parent.stat().st_dev:
            return False  # a reflink does not reach another disk
        return await asyncio.to_thread(snapshot.possible, contents.data.parent)

    async def live(self, contents: Contents) -> PointInTime:
        """Return the volume's own folder, which continues to change."""
        since = await self._synced(contents)
        return PointInTime(contents.data, await self._stamps(contents, contents.data, since))

    @asynccontextmanager
    async def of(self, name: str, contents: Contents) -> AsyncIterator[PointInTime]:
        """Hold the data as it is now, for the block; in a plain folder its containers may be frozen
        meanwhile. Raises ShoalError, also at the end if the data has changed."""
        since = await self._synced(contents) if contents.storage != IMAGE else self._clock.now()
        if contents.storage == IMAGE:
            async with self.snapshot(name, contents, "once") as path:
                yield PointInTime(path, await self._stamps(contents, path, since))
        elif self._local.running(name) and await self.cheap(name, contents):
            async with self._turn(name), snapshot.place_for(contents.data) as place:
                async with self._frozen(name):
                    stamps_now = await self._stamps(contents, contents.data, since)
                    await snapshot.make(contents.data, place)
                yield PointInTime(place, stamps_now)
        else:
            async with self._frozen(name):
                yield PointInTime(contents.data, await self._stamps(contents, contents.data, since))

    @asynccontextmanager
    async def copied(
        self,
        name: str,
        contents: Contents,
        reading: AbstractAsyncContextManager[None],
        *,
        patient: bool = False,
    ) -> AsyncIterator[Path]:
        """Yield a copy of one moment; containers are frozen for what changed while most of it was made.

        The volume's own folder is read only within `reading`. With `patient`, the freeze may be a long one.
        """
        async with self._turn(name), snapshot.place_for(contents.data) as place:
            async with reading:
                await blocking(contents.check_room, await blocking(contents.size))
                before = await self.live(contents)
                await rsync.mirror(contents.data, place, changing=True)
                if patient and self._local.running(name):
                    before = await self._catch_up(contents, place, before)
                since = await self._synced(contents)
                async with self._frozen(name, freezer.LONG_FREEZE_SECONDS if patient else None):
                    now = await self._stamps(contents, contents.data, since)
                    await blocking(patching.prepare, contents.data, place, before.stamps, now)
                    await rsync.mirror(contents.data, place, changing=False)
            yield place

    async def _catch_up(self, contents: Contents, place: Path, before: PointInTime) -> PointInTime:
        """Copy what has changed, for as long as that gets quicker; return the view before the last pass.

        Raises CopyFailed if even that pass took longer than a freeze may: nobody is frozen in vain.
        """
        took = math.inf
        for _ in range(_MAX_PASSES):
            await blocking(sync_file_system, str(place))  # so that no pass waits for an earlier one's writes
            now, begun = await self.live(contents), self._clock.monotonic()
            await blocking(patching.prepare, contents.data, place, before.stamps, now.stamps)
            await rsync.mirror(contents.data, place, changing=True)
            before, earlier, took = now, took, (self._clock.monotonic() - begun) / SECOND
            if took < freezer.BRIEF_SECONDS or took > earlier / 2:
                break
        if took > freezer.LONG_FREEZE_SECONDS:
            raise CopyFailed(_too_long(freezer.LONG_FREEZE_SECONDS, _BY_DUMP))
        await blocking(sync_file_system, str(place))
        return before

    async def clear(self, name: str) -> None:
        """Remove the copy that a killed shoald has left beside a volume. Raises NotFound, OSError."""
        async with self._turn(name), snapshot.place_for(self._local.store.get(name).path):
            pass

    @asynccontextmanager
    async def snapshot(self, name: str, contents: Contents, peer: str) -> AsyncIterator[Path]:
        """Make a snapshot in an image, for a node; it stays after the block if that marks it whole.

        A snapshot is what a power loss would leave. The freeze puts writes that were not synced in order,
        too.
        """
        async with AsyncExitStack() as stack:
            async with (
                self.ready_for_snapshot(name, contents, peer, stack) as label,
                self._quiet(name) as writers,
                self._freezer.briefly(self._local.groups(writers.running)),
            ):
                path = await blocking(contents.snapshot, label)
            yield path

    @asynccontextmanager
    async def ready_for_snapshot(
        self, name: str, contents: Contents, peer: str, keeping: AsyncExitStack
    ) -> AsyncIterator[str]:
        """Yield the label of a snapshot that the block can make quickly. It stays until `keeping` ends."""
        async with self._turn(name):
            await blocking(contents.check_subvolumes)
            await self._synced(contents)
            label = f"{self._clock.now()}-{peer}"
            await keeping.enter_async_context(reading_snapshots(contents, (label,)))
            yield label

    @asynccontextmanager
    async def paused(self, names: Collection[str]) -> AsyncIterator[None]:
        """Freeze all containers that write to these volumes for the block.

        Raises TimeoutError if the block takes too long, and ShoalError if they did not stand still.
        """
        local = self._local
        starts = [local.starts[name] for name in names]
        async with local.runtime.holding_execs({id for name in names for id in local.store.users(name)}):
            writers = [local.writers(name) for name in names]
            running = {id for each in writers for id in each.running}
            writing = running.intersection(id for name in names for id in local.writing(name))
            async with self._freezer.holding(local.groups(writing)):
                yield
        for each in writers:
            await each.check()
        if starts != [local.starts[name] for name in names]:
            raise WriterStarted

    async def prune(self, name: str, contents: Contents, holders: Collection[str]) -> None:
        """Remove the snapshots that no node with a copy needs as a base."""
        if contents.storage != IMAGE:
            return
        async with self._local.lock(name):  # nothing is being received
            if contents.state.role != "present":
                return
            labels = await blocking(contents.snapshot_names)
            now, busy = self._clock.monotonic(), set(contents.readers)
            whole = await blocking(contents.snapshots)
            for label in labels:
                if label in busy or (label in whole and label.partition("-")[2] in holders):
                    continue
                if label not in whole or now - self._used.setdefault(label, now) > SNAPSHOT_RETENTION:
                    self._used.pop(label, None)
                    await blocking(contents.drop_snapshot, label)

    @asynccontextmanager
    async def _frozen(self, name: str, seconds: float | None = None) -> AsyncIterator[None]:
        starts = self._local.starts[name]
        try:
            async with (
                self._quiet(name) as writers,
                self._freezer.holding(self._local.groups(writers.running), seconds),
            ):
                yield
        except TimeoutError as error:
            volume, advice = self._local.store.get(name), _BY_DUMP
            if volume.driver == DRIVER and not volume.path.is_mount() and not disk.lacking():
                advice = f"in a disk image they are not. Stop them, and run `shoal volume convert {name}`"
            raise CopyFailed(_too_long(seconds or freezer.MAX_FREEZE_SECONDS, advice)) from error
        await writers.check()
        if self._local.starts[name] != starts:
            raise WriterStarted

    @asynccontextmanager
    async def _quiet(self, name: str) -> AsyncIterator[Writers]:
        """Yield a volume's containers; health checks and `docker exec` in them wait for the block."""
        async with self._local.runtime.holding_execs(self._local.store.users(name)):
            yield self._local.writers(name)

    def _turn(self, name: str) -> asyncio.Lock:
        return self._turns.setdefault(name, asyncio.Lock())

    async def _synced(self, contents: Contents) -> int:
        """Write the volume's changes to its disk; return the time before."""
        since = self._clock.now()
        await asyncio.to_thread(sync_file_system, str(contents.data))
        return since

    async def _stamps(self, contents: Contents, folder: Path, since: int) -> Stamps:
        return await asyncio.to_thread(stamps.of, folder, since, contents.state.generation)


@asynccontextmanager
async def reading_snapshots(contents: Contents, labels: Collection[str]) -> AsyncIterator[None]:
    """Keep these snapshots for the block. Afterwards those go that are not whole, or were dropped."""
    contents.readers.update(labels)
    try:
        yield
    finally:
        contents.readers -= Counter(labels)
        await blocking(_drop_unless_whole, contents, labels)


def _drop_unless_whole(contents: Contents, labels: Collection[str]) -> None:
    for label in sorted(set(contents.snapshot_names()).intersection(labels) - set(contents.snapshots())):
        contents.drop_snapshot(label)


def _too_long(seconds: float, advice: str) -> str:
    return f"its containers would be frozen for more than {seconds:.0f} s: {advice}"
