"""Runs one capture of several volumes from shoald, so that all of them are saved as of the same moment."""

import asyncio
import logging
import math
import os
from collections.abc import AsyncIterator, Iterator, Sequence
from contextlib import AbstractAsyncContextManager, AsyncExitStack, contextmanager
from dataclasses import dataclass, field
from pathlib import Path
from typing import Protocol

from msgspec.structs import replace

from cluster.cancellation import cancel_and_wait
from cluster.errors import ShoalError
from cluster.seams import SECOND, Clock
from cluster.volumes.capture import Captured, Stream
from cluster.volumes.replicated import IMAGE
from worker.replicated_volumes import freezer
from worker.replicated_volumes.capture import child, holds, messages, verdicts
from worker.replicated_volumes.capture.child import Child, Send
from worker.replicated_volumes.capture.holds import Hold
from worker.replicated_volumes.capture.messages import Database, Reply
from worker.replicated_volumes.contents import Contents
from worker.replicated_volumes.copying.pipes import CopyFailed, WriterStarted
from worker.replicated_volumes.local import LocalVolumes, blocking
from worker.replicated_volumes.point_in_time import PointInTimeViews
from worker.volumes import seed_records

log = logging.getLogger("shoal.volumes")

_MAX_ROUNDS, _QUICK_ROUND_SECONDS = 5, 0.2
"""Catch-up rounds end after this many, or once a round is this quick or hardly quicker than the last."""
_FREEZE_ATTEMPTS = 3
_ROOM_INTERVAL = SECOND


class Output(Protocol):
    """The destination for the archives and indexes that a capture produces."""

    is_flat: bool
    """If true, each volume is written as one archive, without separate layers or an index."""

    def earlier_index(self, volume: str) -> AsyncIterator[bytes]:
        """Yield the bytes of the index from the volume's previous backup, or nothing if there is none."""

    def stream(self, volume: str, kind: Stream) -> AbstractAsyncContextManager[Send]:
        """Return a context manager that yields a function for sending the bytes of one layer or index.

        `kind` says which of the volume's outputs it is. The function may never be called.
        """


@dataclass
class Subject:
    """One volume of a capture, with its progress.

    Its files are in `folder`. `contents` is the object that manages a replicated volume's storage on this
    node, and is None for a local volume.
    """

    name: str
    folder: Path
    contents: Contents | None = None

    is_small: bool = False
    databases: Sequence[Database] = ()
    holds: dict[Database, Hold] = field(default_factory=dict)
    holding: AsyncExitStack = field(default_factory=AsyncExitStack)
    unheld: str = ""
    added: dict[Database, dict[bytes, bytes]] = field(default_factory=dict)
    held_in_last_round: tuple[Database, ...] = ()
    last_round: Reply = field(default_factory=Reply)
    inconsistent: str = ""
    seeded: str | None = None

    @property
    def image(self) -> Contents | None:
        """Return `contents` if the volume is stored in a disk image, or else None.

        Such a volume is captured from a snapshot instead of being read in place.
        """
        return self.contents if self.contents and self.contents.storage == IMAGE else None


class Session:
    """One capture of a group of volumes.

    It can run only once. After an error, `culprit` is the name of the volume that was being worked on.
    """

    def __init__(
        self,
        local: LocalVolumes,
        moments: PointInTimeViews,
        clock: Clock,
        subjects: Sequence[Subject],
        output: Output,
    ) -> None:
        self._local, self._moments, self._clock, self._output = local, moments, clock, output
        self._subjects = subjects
        self._images = {each.name: image for each in subjects if (image := each.image)}
        self._live = [each for each in subjects if each.name not in self._images]
        self._stack = AsyncExitStack()
        self._child: Child
        self._paused_seconds, self._read_bytes, self._synced_at, self._moment = 0.0, 0, 0, 0
        self.culprit = subjects[0].name

    async def run(self) -> list[Captured]:
        """Capture all volumes to the output, and return a result for each volume.

        Raises ShoalError or OSError. The ShoalError is a WriterStarted if a new capture may succeed.
        """
        async with self._stack:
            for each in self._live:
                await self._stack.enter_async_context(each.holding)
            async with child.started() as self._child:
                for each in self._each(self._live):
                    await self._read_files(each, None)
                await self._read_up_to_the_moment()
                for each in self._each([each for each in self._subjects if each.name in self._images]):
                    await self._read_files(each, self._synced_at)
                    await self._second_pass(each)
                    await self._catch_up([each], is_frozen=False)
                captured = [await self._finish(each) for each in self._each(self._subjects)]
        rounds = [each.last_round for each in self._live]
        figures = {
            "volumes": ",".join(each.name for each in self._subjects),
            "paused_seconds": round(self._paused_seconds, 3),
            "paused_paths": sum(each.paths for each in rounds),
            "paused_bytes": sum(each.size for each in rounds),
            "staged_bytes": sum(each.staged for each in rounds),
            "read_bytes": self._read_bytes,
        }
        log.info("volumes were captured", extra=figures)
        return [replace(each, age=self._clock.monotonic() - self._moment) for each in captured]

    def _each(self, subjects: Sequence[Subject]) -> Iterator[Subject]:
        for each in subjects:
            self.culprit = each.name
            yield each

    async def _read_files(self, subject: Subject, synced_at: int | None) -> None:
        folders = os.fsencode(subject.folder), os.fsencode(self._local.store.root)
        subject.is_small = (
            await self._child.ask(
                messages.Open(subject.name, *folders, self._writers(subject), self._output.is_flat, synced_at)
            )
        ).is_small
        if not subject.is_small:
            earlier = self._output.earlier_index(subject.name)
            subject.databases = (await self._stream("files", messages.Walk(subject.name), earlier)).databases

    async def _read_up_to_the_moment(self) -> None:
        """Read the databases and the remaining changes, and pause the containers to copy the last changes.

        The databases keep their write-ahead logs (are *held*) throughout this method. Their files are read
        here and not in the first walk, so that they have to keep their logs only briefly.
        """
        guard = asyncio.create_task(self._watch_free_space())
        try:
            for each in self._each(self._live):
                await self._hold(each)
                await self._second_pass(each)
            for each in self._each(self._live):
                for database, hold in list(each.holds.items()):
                    with _retried_unless_given_up(each, database):
                        each.added[database] = await hold.finish_reading()
            await self._reach_the_moment()
            for each in self._each(self._live):
                for database, hold in list(each.holds.items()):
                    with _retried_unless_given_up(each, database):
                        await hold.check()
                await each.holding.aclose()
        finally:
            await cancel_and_wait(guard)

    async def _hold(self, subject: Subject) -> None:
        for database in subject.databases if self._local.writing(subject.name) else ():
            try:
                await blocking(holds.check_room, subject.folder)
                holding = holds.hold(self._local, subject.name, database)
                subject.holds[database] = await subject.holding.enter_async_context(holding)
            except (ShoalError, OSError) as error:
                _note_unheld(subject, error)

    async def _second_pass(self, subject: Subject) -> None:
        if not subject.is_small:
            await self._stream(
                "second", messages.SecondPass(subject.name, tuple(subject.holds), self._writers(subject))
            )

    async def _watch_free_space(self) -> None:
        """Check the free space every second, and end any database hold whose log would fill the disk."""
        while True:
            await self._clock.sleep(_ROOM_INTERVAL)
            for each, database in [(subject, held) for subject in self._live for held in subject.holds]:
                try:
                    await blocking(holds.check_room, each.folder)
                except (ShoalError, OSError) as error:
                    _note_unheld(each, error)
                    await each.holds.pop(database).give_up()

    async def _reach_the_moment(self) -> None:
        if not self._live and len(self._subjects) == 1:  # a snapshot is consistent without a long freeze
            (only,), self._synced_at = self._subjects, self._clock.now()
            snapshot = self._moments.snapshot(only.name, self._images[only.name], "once")
            only.folder = await self._stack.enter_async_context(snapshot)
            self._moment = self._clock.monotonic()
            return
        for attempt in range(1, _FREEZE_ATTEMPTS + 1):
            try:
                await self._freeze(
                    skip_freeze=await self._catch_up_before_freeze() > freezer.MAX_FREEZE_SECONDS
                )
                return
            except _NotFrozen as error:
                if attempt == _FREEZE_ATTEMPTS:
                    if isinstance(error.__cause__, WriterStarted):
                        raise error.__cause__ from None
                    self._mark_inconsistent(verdicts.not_frozen(error))

    async def _catch_up_before_freeze(self) -> float:
        """Run catch-up rounds while the containers still run, and return the last one's length in seconds."""
        took = math.inf
        for _ in range(_MAX_ROUNDS):
            begun = self._clock.monotonic()
            await self._catch_up(self._live, is_frozen=False)
            earlier, took = took, (self._clock.monotonic() - begun) / SECOND
            if took < _QUICK_ROUND_SECONDS or took > earlier * 3 / 4:
                break
        return took

    async def _freeze(self, *, skip_freeze: bool) -> None:
        """Pause the containers, take snapshots of the disk images, and run the last catch-up round.

        The caller sets `skip_freeze` if it expects this work to exceed the time limit for a pause. With
        `skip_freeze`, or once the pause times out, the work is done while the containers run. The volumes
        without a snapshot are then marked as inconsistent. Raises _NotFrozen.
        """
        async with AsyncExitStack() as turns:
            self._synced_at, labels = self._clock.now(), {}
            for name in sorted(self._images):
                self.culprit = name
                ready = self._moments.ready_for_snapshot(name, self._images[name], "once", self._stack)
                labels[name] = await turns.enter_async_context(ready)
            may_begin, disturbance, is_late = asyncio.Event(), None, skip_freeze
            work = asyncio.create_task(self._take_the_moment(may_begin, labels))
            turns.push_async_callback(cancel_and_wait, work)
            begun = self._clock.monotonic()
            try:
                if not skip_freeze:
                    async with self._moments.paused([each.name for each in self._subjects]):
                        may_begin.set()
                        await asyncio.wait((work,))  # the work continues if the freeze times out
                        self._paused_seconds = (self._clock.monotonic() - begun) / SECOND
            except TimeoutError:
                is_late, self._paused_seconds = True, freezer.MAX_FREEZE_SECONDS
            except ShoalError as error:
                disturbance = error
            may_begin.set()
            await work
        if disturbance is not None:
            raise _NotFrozen(str(disturbance)) from disturbance
        if is_late:
            slowest = max(self._subjects, key=_effort)
            self._mark_inconsistent(verdicts.too_slow(slowest.last_round, slowest.unheld))

    async def _take_the_moment(self, may_begin: asyncio.Event, labels: dict[str, str]) -> None:
        await may_begin.wait()
        self._moment = self._clock.monotonic()
        for each in self._each([each for each in self._subjects if each.name in labels]):
            each.folder = await blocking(self._images[each.name].snapshot, labels[each.name])
        await self._catch_up(self._live, is_frozen=True)
        for each in self._each([each for each in self._live if each.contents is None]):
            each.seeded = await blocking(seed_records.record_of, self._local.store.get(each.name).path)

    async def _catch_up(self, subjects: Sequence[Subject], *, is_frozen: bool) -> None:
        for each in self._each(subjects):
            held = each.held_in_last_round = tuple(each.holds)
            command = messages.CatchUp(each.name, held, self._writers(each), is_frozen)
            each.last_round = await self._child.ask(command)

    def _writers(self, subject: Subject) -> tuple[int, ...]:
        ids = self._local.writing(subject.name)
        return tuple(pid for id in ids for pid in holds.processes_of(self._local, id))

    def _mark_inconsistent(self, reason: str) -> None:
        for each in self._live:
            each.inconsistent = each.inconsistent or reason

    async def _finish(self, subject: Subject) -> Captured:
        name, is_flat = subject.name, self._output.is_flat or subject.is_small
        added = {
            path: e for each in subject.held_in_last_round for path, e in subject.added.get(each, {}).items()
        }
        last = await self._stream(
            "all" if subject.is_small else "rest", messages.Finish(name, added, is_flat)
        )
        index = Reply() if is_flat else await self._stream("index", messages.WriteIndex(name))
        inconsistent = subject.inconsistent or (
            verdicts.no_room(last, subject.unheld) if last.has_changed else ""
        )
        paused = self._paused_seconds if subject is max(self._subjects, key=_effort) else 0
        warning = (
            "" if inconsistent else verdicts.near_limit(subject.last_round, last, paused, subject.unheld)
        )
        return Captured(name, 0, index.reused, index.size, inconsistent, warning, subject.seeded)

    async def _stream(
        self, kind: Stream, command: messages.Command, data: AsyncIterator[bytes] | None = None
    ) -> Reply:
        async with self._output.stream(command.volume, kind) as send:

            async def counted(piece: bytes) -> None:
                self._read_bytes += len(piece)
                await send(piece)

            return await self._child.ask(command, counted, data)


class _NotFrozen(Exception):
    """The containers could not be frozen, or another container that writes to the volumes has started."""


def _effort(subject: Subject) -> tuple[bool, int]:
    return not subject.last_round.is_watched, subject.last_round.size


def _note_unheld(subject: Subject, error: Exception) -> None:
    log.info("a database is copied without its help", extra={"volume": subject.name, "why": str(error)})
    subject.unheld = verdicts.not_held(error)


@contextmanager
def _retried_unless_given_up(subject: Subject, database: Database) -> Iterator[None]:
    """Raise WriterStarted, which makes the capture start over, if a database hold fails in the `with` block.

    A hold (which makes a database keep its log) fails when the database restarts. The files read so far are
    then useless. The failure is ignored if the session has ended the hold on purpose.
    """
    try:
        yield
    except CopyFailed as error:
        if database in subject.holds:
            raise WriterStarted(f"its database's online backup was interrupted: {error}") from error
