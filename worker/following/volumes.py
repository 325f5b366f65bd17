"""This node's part in volumes whose content follows their tasks: copies, and the hand-over to a new task."""

import asyncio
import logging
from collections.abc import AsyncIterator
from contextlib import AbstractAsyncContextManager, asynccontextmanager, suppress
from pathlib import Path
from typing import Protocol, TypeVar

import msgspec

from cluster.cancellation import whole
from cluster.errors import Conflict, ShoalError, Unavailable
from cluster.following import (
    DRIVER,
    Answer,
    Ask,
    Copied,
    Duties,
    Duty,
    Named,
    Status,
    Use,
    Wanted,
    volumes_of,
)
from cluster.objects import Task
from cluster.seams import SECOND, Clock
from worker.following import snapshot
from worker.following.contents import Contents
from worker.following.rsync import CopyFailed, Stream, give, take
from worker.following.still import LONGEST_SECONDS, Stillness, let_go
from worker.following.writers import Checked, Writers
from worker.runtime.oci import OCIRuntime
from worker.runtime.syscalls import sync_file_system
from worker.volumes.store import VolumeStore

log = logging.getLogger("shoal.volumes")

T = TypeVar("T")
ASK_EVERY = 60 * SECOND
"""How often a node asks what it is to do, if nobody tells it sooner."""
_PAUSE = SECOND // 2
_TRIES, _TRIES_AGAIN = 6, 2 * SECOND
"""Of the last copy, while nobody has the volume."""


def next_copy(every: int, took: int, failures: int) -> int:
    """The pause (ns) after a copy that took so long. One that failed is tried again sooner, but not so that
    the source's containers stand still for much of the time."""
    left = every - took
    if failures:
        left = min(left, max(_TRIES_AGAIN << min(failures - 1, 20), 10 * took))
    return max(left, _PAUSE)


class Managers(Protocol):
    """The cluster's managers, who know where contents are, and through whom nodes copy them."""

    @property
    def present(self) -> bool:
        """Whether this node is in a cluster."""

    async def ask(self, path: str, request: msgspec.Struct, kind: type[T], *, patient: bool = True) -> T:
        """Raises ShoalError; later, where a new leader is worth waiting for."""

    def copy(self, volume: str, source: str, *, still: bool) -> AbstractAsyncContextManager[Stream]:
        """Connect to the node that has a volume. Raises ShoalError."""

    def give(self, transfer: str) -> AbstractAsyncContextManager[Stream]:
        """Connect to the node that waits for this. Raises ShoalError."""


class FollowingVolumes:
    """Volumes of the driver `shoal` on this node."""

    def __init__(self, store: VolumeStore, runtime: OCIRuntime, managers: Managers, clock: Clock) -> None:
        self._store = store
        self._runtime = runtime
        self._managers = managers
        self._clock = clock
        self._still = Stillness()
        self._changed = asyncio.Event()
        self._locks: dict[str, asyncio.Lock] = {}
        self._snapshots: dict[str, asyncio.Lock] = {}
        """A volume has one place for them."""
        self._giving: set[asyncio.Task[None]] = set()
        self._failures: dict[str, str] = {}

    # --- tasks --------------------------------------------------------------------------------------------

    async def prepare(self, task: Task) -> None:
        """Copy what is on another node, while the old task may still run there. Raises ShoalError."""
        for name, wanted in volumes_of(task).items():
            answer = await self._managers.ask("/find", Use(task.id, name), Answer)
            if answer.source:
                async with self._lock(name):
                    await self._copy(name, wanted, answer, last=False)

    async def take_over(self, task: Task) -> None:
        """Get the present content, once nobody else uses it. Raises ShoalError when it can't be had."""
        for name, wanted in volumes_of(task).items():
            async with self._lock(name):
                await self._take(task, name, wanted)

    async def _take(self, task: Task, name: str, wanted: Wanted) -> None:
        copied = failures = 0
        while True:
            answer = await self._managers.ask("/take", Use(task.id, name, copied), Answer)
            if answer.wait:
                raise CopyFailed(answer.wait)
            if not answer.source:
                contents = self._contents(name, wanted.labels)
                if answer.empty:
                    await whole(asyncio.to_thread(contents.empty))
                contents.own(answer.generation)
                return
            try:
                await self._copy(name, wanted, answer, last=True)
                copied = answer.generation
            except (ShoalError, OSError):
                failures += 1  # another leader, or the node is lost: the managers know what is left
                if failures == _TRIES:
                    raise
                await self._clock.sleep(_TRIES_AGAIN)

    # --- copies -------------------------------------------------------------------------------------------

    async def run(self) -> None:
        """Keep the copies that the managers want here. Runs until cancelled."""
        for volume in self._store.all():
            if volume.driver == DRIVER:
                let_go(volume.path)
        keeping: dict[Duty, asyncio.Task[None]] = {}
        try:
            while True:
                self._changed.clear()
                with suppress(ShoalError):
                    duties = dict.fromkeys(await self._duties())
                    for duty in [each for each in keeping if each not in duties]:
                        keeping.pop(duty).cancel()
                    for duty in [each for each in duties if each not in keeping]:
                        keeping[duty] = asyncio.create_task(self._keep(duty), name=f"volume {duty.volume}")
                with suppress(TimeoutError):
                    async with asyncio.timeout(ASK_EVERY / SECOND):
                        await self._changed.wait()
        finally:
            for task in (*keeping.values(), *self._giving):
                task.cancel()
            await asyncio.gather(*keeping.values(), *self._giving, return_exceptions=True)

    def changed(self) -> None:
        """The managers want other copies than before."""
        self._changed.set()

    async def _duties(self) -> tuple[Duty, ...]:
        if not self._managers.present:
            return ()
        return (await self._managers.ask("/duties", Ask(), Duties)).duties

    async def _keep(self, duty: Duty) -> None:
        """Copy a volume from time to time; or remove what is here."""
        overtaken, failures = False, 0
        while True:
            begun = self._clock.monotonic()
            try:
                async with self._lock(duty.volume):
                    overtaken = not overtaken and self._newer(duty)
                    if overtaken:  # a task here has just taken it over, most likely: ask the managers again
                        self.changed()
                    elif await self._fulfil(duty):
                        return
                self._failures.pop(duty.volume, None)
                failures = 0
            except (ShoalError, OSError) as error:
                failures += 1
                if failures > 1:  # a task that starts breaks one copy off
                    self._tell(duty, str(error))
            took = self._clock.monotonic() - begun
            await self._clock.sleep(_TRIES_AGAIN if overtaken else next_copy(duty.every, took, failures))

    def _newer(self, duty: Duty) -> bool:
        """Whether what is here was the present content later than the managers' word."""
        here = any(volume.name == duty.volume for volume in self._store.all())
        return here and duty.generation < self._contents(duty.volume, duty.labels).owned

    async def _fulfil(self, duty: Duty) -> bool:
        """Do it once. True when that is all."""
        if self._newer(duty):
            raise CopyFailed("what is here is newer than all that the managers know of")
        if duty.removed:
            await self._remove(duty.volume)
        else:
            await self._renew(duty)
        return duty.removed

    def _tell(self, duty: Duty, reason: str) -> None:
        """Log a failure, once."""
        if self._failures.get(duty.volume) == reason:
            return
        self._failures[duty.volume] = reason
        if duty.removed:  # as long as there is an ended container that had it
            log.info("a folder stays for now", extra={"volume": duty.volume, "reason": reason})
        else:
            log.warning("volume %s is not copied to this node: %s", duty.volume, reason)

    async def _renew(self, duty: Duty) -> None:
        if self._running(duty.volume):
            raise CopyFailed("a container of this node uses the copy")
        wanted, there = Wanted(labels=duty.labels), Answer(duty.source, duty.generation)
        await self._copy(duty.volume, wanted, there, last=False)
        begun = self._clock.monotonic()
        await self._copy(duty.volume, wanted, there, last=False, still=True)
        age = self._clock.monotonic() - begun
        await self._managers.ask("/copied", Copied(duty.volume, duty.generation, age), dict[str, object])

    async def _remove(self, name: str) -> None:
        self._store.remove(name, force=True)
        await self._managers.ask("/gone", Named(name), dict[str, object])

    async def _copy(
        self, name: str, wanted: Wanted, there: Answer, *, last: bool, still: bool = False
    ) -> None:
        """Copy a content once. It is whole, and seen by containers, if nobody writes to it meanwhile: after
        the old task's end (`last`), or while its containers stand still."""
        contents = self._contents(name, wanted.labels)
        if there.generation < contents.owned:
            raise CopyFailed(f"what is here of volume {name} is newer than all that the managers know of")
        target, like = await whole(asyncio.to_thread(contents.begin))
        async with self._managers.copy(name, there.source, still=still) as stream:
            since = await anext(aiter(stream), b"")
            if not since:
                raise CopyFailed("the node that has the content does not give it: its log says why")
            await take(stream, target, like, changing=not (last or still))
        if last or still:
            await whole(asyncio.to_thread(contents.finish, None if last else int(since)))
        else:
            await whole(asyncio.to_thread(contents.passed, int(since)))

    def _contents(self, name: str, labels: tuple[tuple[str, str], ...]) -> Contents:
        return Contents(self._store.create(name, driver=DRIVER, labels=dict(labels)).path)

    def _lock(self, name: str) -> asyncio.Lock:
        return self._locks.setdefault(name, asyncio.Lock())

    # --- for other nodes ----------------------------------------------------------------------------------

    def wanted(self, transfer: str, name: str, *, still: bool) -> None:
        """Another node copies a volume of this one's."""
        giving = asyncio.create_task(self._give(transfer, name, still=still), name=f"give volume {name}")
        self._giving.add(giving)
        giving.add_done_callback(self._giving.discard)

    async def _give(self, transfer: str, name: str, *, still: bool) -> None:
        try:
            data = self._store.get(name).path
            async with self._managers.give(transfer) as stream:
                since = self._clock.now()
                await asyncio.to_thread(sync_file_system, str(data))
                await stream.send(str(since).encode())
                await (self._give_still(name, data, stream) if still else give(data, stream))
        except TimeoutError:
            log.warning(
                "volume %s could not be copied as it is at one moment: its container would have stood still "
                "for more than %d s",
                name,
                LONGEST_SECONDS,
            )
        except (ShoalError, OSError) as error:
            log.info("a volume is not given to another node", extra={"volume": name, "reason": str(error)})

    async def _give_still(self, name: str, data: Path, stream: Stream) -> None:
        """Give a volume as it is while its containers stand still: from a snapshot, if one can be made."""
        if not self._running(name) or not await asyncio.to_thread(snapshot.possible, data.parent):
            async with self._standing_still(name, data) as writers:
                await give(data, Checked(stream, writers))
            return
        async with self._snapshots.setdefault(name, asyncio.Lock()), snapshot.place_for(data) as place:
            async with self._standing_still(name, data) as writers:
                await snapshot.make(data, place)
                await writers.check()
            await give(place, stream)

    @asynccontextmanager
    async def _standing_still(self, name: str, data: Path) -> AsyncIterator[Writers]:
        writers = Writers(self._store, self._runtime, name)
        groups = [found.freezer(path) for found, path in map(self._runtime.cgroup, writers.running)]
        async with self._still.holding(groups, data):
            yield writers

    def _running(self, name: str) -> list[str]:
        return Writers(self._store, self._runtime, name).running

    # --- users --------------------------------------------------------------------------------------------

    async def remove(self, name: str) -> bool:
        """A user removes a volume: its copies go, too. False when the managers know none of this name that
        follows its tasks. Raises ShoalError."""
        here = name in (volume.name for volume in self._store.all())
        if here and self._store.get(name).driver != DRIVER:
            return False
        if here and (users := self._kept_by(name)):
            raise Conflict(f"remove {name}: volume is in use - [{', '.join(sorted(users))}]")
        try:
            if not await self._status(name):
                return False
            await self._managers.ask("/remove", Named(name), dict[str, object], patient=False)
        except Unavailable:
            if here:
                raise
            return False
        if here:
            async with self._lock(name):
                with suppress(Conflict):  # an ended task's container had it: the folder goes with that
                    await self._remove(name)
        return True

    def _kept_by(self, name: str) -> list[str]:
        """The containers that need a volume: those that run, and users' own."""
        running, users = self._running(name), self._store.users(name)
        return [
            config.id for config, _ in self._runtime.list() if config.id in users and config.record
        ] + running

    async def status(self, name: str) -> dict[str, str]:
        """Where the content is, in words; nothing when the managers know no such volume, or don't answer."""
        try:
            return await self._status(name)
        except ShoalError:
            return {}

    async def _status(self, name: str) -> dict[str, str]:
        """Raises ShoalError when the managers don't answer."""
        if not self._managers.present:
            return {}
        return (await self._managers.ask("/status", Named(name), Status, patient=False)).status
