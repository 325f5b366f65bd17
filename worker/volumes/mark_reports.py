"""A node reports the marks of the data that it holds, and renews those of data that is being written."""

import asyncio
from collections.abc import Callable, Iterable, Sequence
from contextlib import suppress
from functools import partial
from itertools import islice

import msgspec
from msgspec.structs import replace

from cluster.errors import ShoalError
from cluster.extensions.storage.data import is_guarded
from cluster.objects import Task, TaskStatus
from cluster.objects.data_claim import DataMark
from cluster.seams import SECOND, Clock
from cluster.states import TaskState
from cluster.volumes.local_data import SET_ASIDE
from cluster.volumes.task_data import data_of
from worker.volumes import claimed, marks, refill
from worker.volumes.foreign import probed
from worker.volumes.places import opened, place_of
from worker.volumes.store import VolumeStore

_FULL_LOOK_INTERVAL = 30 * SECOND
"""So often the node looks for disks that a person has mounted or taken away."""
_RENEWAL_INTERVAL = 60 * SECOND
_RENEWALS_AN_HOUR = 60
_MAX_WITH_HOURS = 20
"""Only so many sources are reported with their hours, as each costs the managers one write an hour."""
_TIMEOUT_SECONDS = 10.0
_REPORT_BYTES = 768 << 10
"""Guarded data takes at most so much of the node's description, which must fit into one write."""
_BYTES_BESIDE_NAMES = 100


class MarkReports:
    """`marks` and `hours` are the node's report. Between full looks, only data with news is read."""

    def __init__(self, store: VolumeStore, clock: Clock) -> None:
        self._store, self._clock = store, clock
        self.marks: dict[str, DataMark] = {}
        self.hours: dict[str, int] = {}
        self._renewals: dict[str, int] = {}
        self._found: dict[str, DataMark | None] = {}
        self._volumes: set[tuple[str, int]] = set()
        self._seen_tasks: dict[str, dict[str, DataMark]] = {}
        self._next_full_look = clock.monotonic()
        self._next_renewal = clock.monotonic() + _RENEWAL_INTERVAL
        self._pending: set[str] = set()

    async def refresh(self, tasks: Sequence[tuple[Task, TaskStatus]] = ()) -> bool:
        """Bring the report up to date, and return whether it has changed."""
        await self._mark_running(tasks)
        if self._clock.monotonic() >= self._next_renewal:
            self._next_renewal = self._clock.monotonic() + _RENEWAL_INTERVAL
            for state in (TaskState.STARTING, TaskState.RUNNING):
                chosen = [task for task, status in tasks if status.state is state]
                await renew_marks(self._store, chosen, in_use=state is TaskState.RUNNING)
        volumes = {(each.name, each.created_at) for each in self._store.all() if not each.anonymous}
        self._pending.update(name for name, _ in volumes ^ self._volumes)
        self._volumes = volumes
        while self._store.marks_changed:
            self._pending.add(self._store.marks_changed.pop())
        if self._clock.monotonic() >= self._next_full_look:
            self._next_full_look = self._clock.monotonic() + _FULL_LOOK_INTERVAL
            self._pending.update(self._sources_in_sight())
        if self._pending:
            await _briefly(self._look_at_pending)
        found = [(source, mark) for source, mark in self._found.copy().items() if mark]
        found.sort(key=_importance, reverse=True)
        before = self.marks, self.hours
        self.marks = _within_bound(found)
        recently_used = islice(self.marks, _MAX_WITH_HOURS)
        self.hours = {each: self._renewals.get(each, 0) // _RENEWALS_AN_HOUR for each in recently_used}
        return (self.marks, self.hours) != before

    def _sources_in_sight(self) -> list[str]:
        """Return the sources with a record that can be read without mounting a device."""
        places = (place_of(self._store, source) for source in self._found.copy())
        known = [place.source for place in places if place and not place.is_block_device]
        return [*known, *marks.bound_paths(self._store)]

    def _look_at_pending(self) -> None:
        """A path that hangs keeps this thread and its lock. The next thread goes on with the other paths."""
        for source in self._pending.copy():
            lock = self._store.mark_lock(source)
            if lock.acquire(blocking=False):
                try:
                    self._pending.discard(source)
                    self._look_at(source)
                finally:
                    lock.release()

    def _look_at(self, source: str) -> None:
        if source in self._store.refilling:
            self._pending.add(source)
            return
        place = place_of(self._store, source)
        if place is None or (record := marks.record_of(self._store, place)) is None:
            self._found.pop(source, None)
            self._renewals.pop(source, None)
            return
        self._renewals[source] = record.renewals
        try:
            with opened(self._store, place) as folder:
                refill.settle(self._store, place, folder)
                self._found[source] = marks.present_mark(self._store, place, folder)
        except (ShoalError, OSError):
            self._found[source] = None

    async def _mark_running(self, tasks: Iterable[tuple[Task, TaskStatus]]) -> None:
        """Mark the data of tasks that ran before they got their marks."""
        seen, self._seen_tasks = self._seen_tasks, {}
        for task, status in tasks:
            if status.state is TaskState.RUNNING and is_guarded(task.service_labels):
                self._seen_tasks[task.id] = task.data_marks
                if seen.get(task.id) != task.data_marks and data_of(running := replace(task, status=status)):
                    await _briefly(partial(self._mark_unmarked, running))

    def _mark_unmarked(self, task: Task) -> None:
        places = (place_of(self._store, data.source) for data in data_of(task) if data.is_local)
        for place in filter(None, places):
            record, given = marks.record_of(self._store, place), task.data_marks.get(place.source)
            if record is None or (given and all(each.identity != given.identity for each in record.marks)):
                claimed.mark(self._store, place, task)


async def renew_marks(store: VolumeStore, tasks: Sequence[Task], *, in_use: bool) -> None:
    """Renew the marks of the data that these tasks write. It is `in_use` if they have run until now."""
    if any(task.data_marks for task in tasks):
        if in_use:
            await _briefly(partial(claimed.put_back, store, tasks))
        await _briefly(partial(claimed.renew, store, tasks))


def _within_bound(found: Iterable[tuple[str, DataMark]]) -> dict[str, DataMark]:
    """Return the first marks that fit. A volume's name is also listed with its creation and its last use."""
    room, fitting = _REPORT_BYTES, {}
    for source, mark in found:
        room -= 3 * len(source.encode()) + _BYTES_BESIDE_NAMES
        room -= sum(len(msgspec.json.encode(use)) for use in mark.uses)
        if room < 0:
            break
        fitting[source] = mark
    return fitting


def _importance(entry: tuple[str, DataMark]) -> tuple[bool, int]:
    source, mark = entry
    return not SET_ASIDE.fullmatch(source), max(mark.generation, mark.used_at)


async def _briefly(work: Callable[[], object]) -> None:
    """Run work in a thread, which goes on alone if a disk is slow to answer."""
    with suppress(TimeoutError):
        async with asyncio.timeout(_TIMEOUT_SECONDS):
            await probed(work)
