"""Trends are sampled from the nodes' counters, bounded, and kept over a restart and a change of leader."""

import asyncio
from pathlib import Path
from unittest.mock import AsyncMock

import pytest
from msgspec.structs import replace

from cluster.cancellation import cancel_and_wait
from cluster.objects import Node, Service, Task
from cluster.objects.task import TaskStatus
from cluster.protocol.usage import NodeUsage, RequestUsage, TaskUsage
from cluster.seams import SECOND
from cluster.spec import ServiceSpec
from cluster.states import TaskState
from manager.store import Event
from manager.trends.day import MAX_SERIES, POINTS, STEP, Day, Sample
from manager.trends.recorder import Recorder
from manager.trends.samples import Reading, is_restart, samples
from tests.fakes.clock import ManualClock
from tests.unit.api.conftest import api  # noqa: F401
from tests.unit.api.manager import Api
from tests.unit.deployments.live import live_cluster, migration, service

NOW = 5_000_000 * STEP
TASK = Task(id="t1", service_id="web", slot=1, node_id="n")


def usage(seconds: int) -> dict[str, NodeUsage]:
    at = seconds * SECOND
    tasks = {"t1": TaskUsage(cpu=at // 2, memory=100)}
    requests = {"web": RequestUsage(10 * seconds, seconds)}
    return {"n": NodeUsage(at=at, cpu=2 * at, memory=900, tasks=tasks, requests=requests)}


def test_a_point_averages_usage_and_counts_restarts() -> None:
    day = Day()
    day.add(NOW, {"a": Sample(1, 10, 4, 2, 1), "b": Sample(5)})
    day.add(NOW + SECOND, {"a": Sample(3, 30, 0, 0, 2)})
    found = day.total(NOW + STEP)
    assert found.cpu[-3:] == [None, 7, None]
    assert (found.memory[-2], found.requests[-2], found.errors[-2], found.restarts[-2]) == (20, 2, 1, 3)
    assert found.start + (POINTS - 2) * found.step == NOW // SECOND


def test_old_points_go_and_series_are_bounded() -> None:
    day = Day()
    for step in (0, 5, POINTS + 1):
        day.add(NOW + step * STEP, {"a": Sample(step + 1)})
    assert [each for each in day.total(NOW + (POINTS + 1) * STEP).cpu if each] == [6, POINTS + 2]
    day.add(STEP * POINTS, {str(id): Sample(1) for id in range(MAX_SERIES + 5)})  # the clock was set back
    assert day.total(STEP * POINTS).cpu[-1] == MAX_SERIES


def test_a_copy_is_filled_only_where_it_has_gaps() -> None:
    own, copy = Day(), Day()
    own.add(NOW, {"a": Sample(1)})
    own.add(NOW + STEP, {"a": Sample(2)})
    copy.add(NOW + STEP, {"a": Sample(3)})
    copy.fill_from(own)
    assert Day.decoded(copy.encoded()).total(NOW + STEP).cpu[-3:] == [None, 1, 3]
    with pytest.raises(ValueError, match="damaged"):
        Day.decoded(copy.encoded()[:-3])


async def test_samples_have_rates(api: Api) -> None:  # noqa: F811
    await api.put(Service(id="web"), TASK)
    before = Reading(api.manager.store.view(), usage(60))
    now = Reading(api.manager.store.view(), usage(120))
    assert samples(before, now, NOW) == {"n": Sample(2, 900, 10, 1, 0), "web": Sample(0.5, 100, 10, 1, 0)}
    assert samples(now, now._replace(nodes=usage(5)), 2 * NOW) == {"web": Sample(restarts=0)}, "a reboot"


def test_what_was_not_measured_is_a_gap_and_lowers_no_average() -> None:
    day = Day()
    day.add(NOW, {"a": Sample(4, 8, restarts=0)})
    day.add(NOW + SECOND, {"a": Sample(restarts=1)})
    day.add(NOW + STEP, {"a": Sample(restarts=0)})
    found = day.total(NOW + STEP)
    assert (found.cpu[-2:], found.requests[-2:], found.restarts[-2:]) == ([4, None], [None, None], [1, 0])


async def test_only_what_was_measured_can_be_zero(api: Api) -> None:  # noqa: F811
    task = replace(TASK, status=TaskStatus(state=TaskState.RUNNING))
    await api.put(Service(id="web"), Service(id="idle", spec=ServiceSpec(name="idle")), task)
    view = api.manager.store.view()
    found = samples(Reading(view, usage(60)), Reading(view, usage(120)), NOW)
    assert found["idle"] == Sample(0, 0, restarts=0), "it has no tasks, and no route"
    before, now = (Reading(view, {"other": NodeUsage(at=at, memory=5)}) for at in (1, 2))
    gap = Sample(restarts=0)
    assert samples(before, now, NOW) == {"other": Sample(0, 5, restarts=0), "web": gap, "idle": gap}


async def test_the_first_requests_and_cpu_time_of_a_service_count(api: Api) -> None:  # noqa: F811
    await api.put(Service(id="web"), TASK)
    view = api.manager.store.view()
    now, created = Reading(view, usage(60)), next(iter(view.all(Service))).created_at
    assert samples(Reading(view, {"n": NodeUsage(at=0)}), now, NOW)["web"] == Sample(0.5, 100, 10, 1, 0)
    for before in (None, Reading(view, {})):  # a new leader; a node that has not answered before
        assert samples(before, now, created + 20 * SECOND)["web"].requests == 10
        assert samples(before, now, created + 2 * STEP)["web"].requests is None


@pytest.mark.parametrize("leading", [True, False])
async def test_a_leader_counts_restarts_before_its_first_reading(
    api: Api,  # noqa: F811
    tmp_path: Path,
    leading: bool,
) -> None:
    await api.put(Node(id="n"), Service(id="web"), TASK)
    failed = TaskStatus(state=TaskState.FAILED)
    store, clock = api.manager.store, api.manager.clock
    recorder = Recorder(store, clock, tmp_path / "day", lambda: leading, dict, AsyncMock())
    await store.update(lambda tx: tx.update(replace(tx.get(Task, "t1"), status=failed)))
    for id in ("web", "n"):
        assert sum(filter(None, recorder.current().copy([id]).total(clock.now()).restarts)) == leading


@pytest.mark.parametrize(("state", "counts"), [(TaskState.FAILED, True), (TaskState.SHUTDOWN, False)])
def test_a_crash_that_is_reported_after_the_rollback_counts_once(state: TaskState, counts: bool) -> None:
    stopping = replace(TASK, desired_state=TaskState.SHUTDOWN)
    ended = replace(stopping, status=TaskStatus(state=state))
    assert is_restart(Event(stopping, ended)) == counts
    assert not is_restart(Event(ended, replace(ended, desired_state=TaskState.REMOVE)))


async def test_crashes_count_though_their_releases_are_rolled_back(tmp_path: Path) -> None:
    async with live_cluster() as live:
        recorder = Recorder(live.store, live.clock, tmp_path / "day", lambda: True, dict, AsyncMock())

        def restarts() -> float:
            day = recorder.current().copy(each.id for each in live.view.all(Service))
            return sum(filter(None, day.total(live.clock.now()).restarts))

        for image, replicas in (("v1", 3), ("v2", 2)):
            await live.deploy(migration(image), service("web", image, replicas=replicas))
        await live.deploy(migration("crash"), service("web", "v2"))
        assert restarts() == 0, "updates, scaling and jobs that are not tried again restart nothing"
        for condition in ("any", "none"):
            await live.deploy(service("web", "crash", Template={"RestartPolicy": {"Condition": condition}}))
            assert live.images() == {"web": {"v2"}}
        assert live.starts["web", "crash"] >= 2
        assert restarts() == live.starts["web", "crash"]


async def test_a_follower_copies_the_day_and_has_it_after_a_restart(api: Api, tmp_path: Path) -> None:  # noqa: F811
    await api.put(Node(id="n"), Service(id="web"), TASK)
    store, clock = api.manager.store, ManualClock()

    async def of_leader() -> bytes:
        return leader.day.encoded()

    def follower() -> Recorder:
        return Recorder(store, clock, tmp_path / "follower", lambda: False, dict, of_leader)

    async def until_it_has_points(recorder: Recorder, step: int, *others: Recorder) -> None:
        running = [asyncio.create_task(each.run()) for each in (recorder, *others)]
        try:
            async with asyncio.timeout(20):
                while 0.5 not in recorder.day.copy(["web"]).total(clock.now()).cpu:
                    await clock.advance(step)
                    await asyncio.sleep(0.001)
        finally:
            await cancel_and_wait(*running)

    (tmp_path / "leader").write_bytes(b"damaged")
    leader = Recorder(
        store, clock, tmp_path / "leader", lambda: True, lambda: usage(clock.monotonic() // SECOND), of_leader
    )
    await until_it_has_points(follower(), 10 * SECOND, leader)
    await until_it_has_points(follower(), 0)
