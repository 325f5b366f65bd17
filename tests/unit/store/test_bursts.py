"""Watches hear of a burst of writes at once, and miss nothing."""

import asyncio

import pytest

from cluster.objects import Service, Task
from cluster.spec import ServiceSpec
from manager.controller.loop import next_commits
from manager.store import Store
from manager.store.bursts import BEGINS_AFTER, HOLD_SECONDS, PAUSE_SECONDS
from tests.fakes.clock import ManualClock, settle
from tests.fakes.proposer import LocalProposer


class Writer:
    """A store on a loop whose time stands still until `wait` is called."""

    def __init__(self, monkeypatch):
        self.now = 0.0
        monkeypatch.setattr(asyncio.get_running_loop(), "time", lambda: self.now)
        self.clock = ManualClock()
        self.store = Store(self.clock)
        self.store.bursts.enabled = True
        LocalProposer(self.store)

    async def wait(self, seconds):
        self.now += seconds
        await settle()

    async def write(self, *ids, by_user=True):
        for id in ids:
            await self.create(Service(id=id, spec=ServiceSpec(name=id)), by_user)

    async def create(self, obj, by_user=True):
        def change(tx):
            tx.by_user = by_user
            tx.create(obj)

        await self.store.update(change)

    async def begin_burst(self):
        await self.write(*(f"first{number}" for number in range(BEGINS_AFTER)))
        return self.store.watch(Service, Task)[1]


@pytest.fixture
async def writer(monkeypatch):
    return Writer(monkeypatch)


def ids(commits):
    return [event.object.id for events in commits for event in events]


async def test_writes_with_pauses_and_those_of_managers_wake_at_once(writer):
    _, watch = writer.store.watch(Service)
    for number in range(4 * BEGINS_AFTER):
        by_user = number < 2 * BEGINS_AFTER
        await writer.write(f"s{number}", by_user=by_user)
        assert watch.waiting
        watch.pending()
        await writer.wait(2 * PAUSE_SECONDS if by_user else 0)


async def test_a_reader_hears_of_a_burst_when_it_pauses(writer):
    watch = await writer.begin_burst()
    await writer.write("a", "b")
    reader = asyncio.ensure_future(next_commits(watch, writer.clock, None))
    await writer.wait(PAUSE_SECONDS / 2)
    assert not reader.done()
    await writer.wait(PAUSE_SECONDS)
    assert ids(reader.result()) == ["a", "b"]


async def test_a_burst_that_goes_on_is_heard_of_in_time(writer):
    watch = await writer.begin_burst()
    written = []
    while writer.now <= HOLD_SECONDS:
        assert not watch.waiting
        written.append(f"s{len(written)}")
        await writer.write(written[-1])
        await writer.wait(PAUSE_SECONDS * 0.7)
    assert watch.waiting
    assert ids(watch.pending()) == written


async def test_a_task_never_waits_and_nothing_overtakes(writer):
    watch = await writer.begin_burst()
    await writer.write("a")
    await writer.create(Task(id="t"), by_user=False)
    assert watch.waiting
    assert ids(watch.pending()) == ["a", "t"]


async def test_each_watch_gets_what_its_view_lacks_once(writer):
    early = await writer.begin_burst()
    await writer.write("a")
    view, late = writer.store.watch(Service)
    await writer.write("b")
    assert view.get(Service, "a")
    assert ids(early.pending()) == ["a", "b"]
    await writer.write("c")
    await writer.wait(2 * PAUSE_SECONDS)
    assert (ids(early.pending()), ids(late.pending())) == (["c"], ["b", "c"])
