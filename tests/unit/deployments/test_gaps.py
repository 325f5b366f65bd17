"""In a safe stack a successor is prepared before the old task stops, and clients are held in between."""

import pytest
from msgspec.structs import replace

from cluster.objects import DataClaim, Node, Task, TaskStatus
from cluster.seams import SECOND
from cluster.states import Availability, TaskState
from manager.dispatcher.gaps import holds_clients
from manager.orchestrator.readiness import time_to_stop
from manager.orchestrator.successors.last_good import READY_WITHIN
from tests.unit.deployments.live import Json, Live, service
from tests.unit.deployments.shop import running

DATA = {"Mounts": [{"Type": "volume", "Source": "shop_data", "Target": "/data"}]}


def web(image: str) -> Json:
    return service("web", image, port=8080, Container=DATA)


def keep_successors(live: Live, state: TaskState) -> None:
    def amend(task: Task, status: TaskStatus) -> TaskStatus:
        is_successor = task.service_id and task.desired_state is TaskState.READY
        return TaskStatus(state=state) if is_successor else status

    live.amend = amend


async def set_availability(live: Live, node_id: str, availability: Availability) -> None:
    node = live.view.get(Node, node_id)
    assert node is not None
    changed = replace(node, spec=replace(node.spec, availability=availability))
    await live.store.batch([lambda tx: tx.update(changed)])
    await live.run(3)


@pytest.mark.parametrize(("image", "result"), [("v2", "deployed"), ("crash", "rolled-back")])
async def test_the_old_task_serves_until_its_successor_is_prepared(
    live: Live, image: str, result: str
) -> None:
    await live.deploy(web("v1"))

    def held_with_one_writer() -> None:
        assert holds_clients(live.view, live.service("web"))
        assert sum(task.status.state is TaskState.RUNNING for task in live.view.all(Task)) <= 1

    live.each_tick = held_with_one_writer
    keep_successors(live, TaskState.PREPARING)
    release = await live.post(web(image))
    await live.run(5)
    await live.elect()
    await live.run(2)
    assert live.images() == {"web": {"v1"}}
    live.amend = lambda _, status: status
    assert (await live.ended(release))["Status"] == result


async def test_a_rejected_successor_does_not_cost_the_old_task(live: Live) -> None:
    await live.deploy(web("v1"))
    keep_successors(live, TaskState.REJECTED)
    assert (await live.deploy(web("v2")))["Status"] == "rolled-back"
    assert live.images() == {"web": {"v1"}}
    assert live.starts == {("web", "v1"): 1}
    assert live.view.count(DataClaim) == 1


@pytest.mark.parametrize("called_off", [False, True])
async def test_a_drained_task_serves_until_its_successor_is_prepared(live: Live, called_off: bool) -> None:
    await live.deploy(service("web", port=8080, Spec={"UpdateConfig": {"Order": "stop-first"}}))
    (old,) = running(live, "v1")
    keep_successors(live, TaskState.PREPARING)
    await set_availability(live, old.node_id, Availability.DRAIN)
    assert running(live, "v1") == [old]
    if called_off:
        await set_availability(live, old.node_id, Availability.ACTIVE)
    live.amend = lambda _, status: status
    await live.run(3)
    (wanted,) = (task for task in live.view.all(Task) if not task.desired_state.stops)
    assert wanted.running
    assert (wanted.id == old.id) is called_off


async def drain_with_successor(live: Live, state: TaskState, *, defaults: str = "safe") -> Task:
    """Drain the node of a start-first task, whose successors get to `state` instead of running."""
    starts_first = {"UpdateConfig": {"Order": "start-first"}}
    await live.deploy(service("web", port=8080, Spec=starts_first), Defaults=defaults)
    (old,) = running(live, "v1")

    def amend(task: Task, status: TaskStatus) -> TaskStatus:
        return TaskStatus(state=state) if task.id != old.id and status.state is TaskState.RUNNING else status

    live.amend = amend
    await set_availability(live, old.node_id, Availability.DRAIN)
    return old


async def test_a_drained_start_first_task_serves_until_its_successor_is_ready(live: Live) -> None:
    old = await drain_with_successor(live, TaskState.STARTING)
    await live.elect()
    await live.run(15)
    assert running(live, "v1") == [old]
    live.amend = lambda _, status: status
    await live.run(4)
    assert [task.moves for task in running(live, "v1")] == [old.id]


@pytest.mark.parametrize(
    ("state", "wait"), [(TaskState.STARTING, READY_WITHIN), (TaskState.FAILED, 3 * SECOND)]
)
async def test_a_drain_ends_although_no_successor_gets_ready(live: Live, state: TaskState, wait: int) -> None:
    await drain_with_successor(live, state)
    await live.run(wait // SECOND)
    assert not running(live, "v1")
    live.amend = lambda _, status: status
    await live.run(10)
    assert len(running(live, "v1")) == 1


async def test_a_drain_stops_a_plain_start_first_task_at_once(live: Live) -> None:
    await drain_with_successor(live, TaskState.STARTING, defaults="plain")
    assert not running(live, "v1")


async def test_a_drain_ends_a_task_whose_successor_finds_no_room(live: Live) -> None:
    settings: Json = {
        "Spec": {"UpdateConfig": {"Order": "start-first"}},
        "Template": {"Placement": {"MaxReplicas": 1}},
    }
    await live.deploy(service("web", port=8080, replicas=2, **settings))
    await set_availability(live, running(live, "v1")[0].node_id, Availability.DRAIN)
    await live.run(10)
    assert len(running(live, "v1")) == 1


async def test_a_drain_ends_a_task_whose_successor_finds_no_node(live: Live) -> None:
    await live.deploy(service("web", port=8080))
    for node in live.view.all(Node):
        await set_availability(live, node.id, Availability.DRAIN)
    assert live.images() == {}


@pytest.mark.parametrize("replicas", [1, 4])
@pytest.mark.parametrize("gets_ready", [False, True])
async def test_a_drain_during_a_start_first_release_leaves_no_gap(
    live: Live, replicas: int, gets_ready: bool
) -> None:
    await live.deploy(service("web", port=8080, replicas=replicas))
    drained = max(running(live, "v1"), key=lambda task: task.slot).node_id

    def never_ready(task: Task, status: TaskStatus) -> TaskStatus:
        is_new = task.spec.image == "v2" and status.state is TaskState.RUNNING
        return TaskStatus(state=TaskState.STARTING) if is_new else status

    def all_serve() -> None:
        assert len({task.slot for task in live.view.all(Task) if task.running}) == replicas

    live.amend, live.each_tick = never_ready, all_serve
    release = await live.post(service("web", "v2", port=8080, replicas=replicas))
    await live.run(5)
    await set_availability(live, drained, Availability.DRAIN)
    await live.elect()
    if gets_ready:
        live.amend = lambda _, status: status
    assert (await live.ended(release))["Status"] == ("deployed" if gets_ready else "rolled-back")
    await live.run(3)
    assert live.images() == {"web": {"v2" if gets_ready else "v1"}}
    assert drained not in {task.node_id for task in live.view.all(Task) if task.running}


def test_the_time_to_stop_includes_the_wait_for_requests() -> None:
    assert time_to_stop(Task(id="t")) == "open requests may get up to 10 s, and then its grace period is 10 s"
