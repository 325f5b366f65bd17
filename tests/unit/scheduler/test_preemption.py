"""What matters more gets its nodes first, and others make room for it."""

import pytest
from msgspec.structs import replace

from cluster.engine_json.tasks import task_json
from cluster.errors import InvalidArgument
from cluster.extensions.min_running import LABEL as MIN_RUNNING
from cluster.extensions.priority import LABEL, PRIORITY, priority
from cluster.objects import Cluster, Service, Task, TaskStatus
from cluster.objects.user import User
from cluster.seams import MILLISECOND, SECOND
from cluster.spec import ReplicatedMode, ServiceMode, ServiceSpec
from cluster.states import TaskState
from cluster.values.stack_label import STACK
from manager.scheduler import NodeTable
from manager.scheduler.preemption import victims
from manager.scheduler.queue import TaskQueue
from tests.unit.scheduler.cluster_of import node, task
from tests.unit.scheduler.world import World, world

__all__ = ["world"]  # a fixture


def ranked(number: int, id: str, service: str = "", **settings: object) -> Task:
    """A task of a service of its own with this priority."""
    made = task(id, service or id, **settings)
    return replace(made, service_labels={LABEL: str(number)}, created_version=len(id))


def runs(number: int, id: str, service: str = "", **settings: object) -> Task:
    return ranked(number, id, service, state=TaskState.RUNNING, **settings)


def stopped(table: NodeTable, *group: Task) -> set[str]:
    return {each.id for each in victims(table, group)}


def test_those_that_matter_least_stop_and_no_more_than_needed() -> None:
    table = NodeTable(
        [node("a", cpus=4), node("b", cpus=4)],
        [
            runs(0, "web", node_id="a", cpus=2),
            runs(-5, "batch", node_id="a", cpus=1),
            runs(-5, "small", node_id="a", cpus=1),
            runs(5, "db", node_id="b", cpus=4),
        ],
    )
    assert stopped(table, ranked(1, "new", cpus=1)) in ({"batch"}, {"small"})
    assert stopped(table, ranked(1, "new", cpus=2)) == {"batch", "small"}
    assert stopped(table, ranked(1, "new", cpus=3)) == {"web", "batch"} or {"web", "small"}
    assert stopped(table, ranked(5, "new", cpus=4)) == {"web", "batch", "small"}
    assert stopped(table, ranked(6, "new", cpus=5)) == set()
    assert stopped(table, ranked(-5, "new", cpus=1)) == set(), "equals don't give way"


def test_what_stops_already_is_waited_for() -> None:
    stopping = runs(0, "old", node_id="a", cpus=2, desired=TaskState.SHUTDOWN)
    table = NodeTable([node("a", cpus=4)], [stopping, runs(0, "web", node_id="a", cpus=2)])
    group = [ranked(1, f"new{number}", "new", cpus=2) for number in range(2)]
    assert stopped(table, group[0]) == set()
    assert stopped(table, *group) == {"web"}


def test_a_service_keeps_what_it_must_have() -> None:
    labels = {LABEL: "0", MIN_RUNNING: "1"}
    tasks = [
        replace(runs(0, f"web{number}", "web", node_id="a", cpus=2), service_labels=labels)
        for number in range(2)
    ]
    table = NodeTable([node("a", cpus=4)], tasks)
    assert len(stopped(table, ranked(1, "new", cpus=2))) == 1
    assert stopped(table, ranked(1, "new", cpus=4)) == set()


def service(name: str, replicas: int, labels: dict[str, str]) -> Service:
    mode = ServiceMode(replicated=ReplicatedMode(replicas=replicas))
    return Service(id=name, spec=ServiceSpec(name=name, mode=mode, labels=labels))


def test_a_budget_that_is_set_later_holds_and_is_a_share_of_the_replicas() -> None:
    table = NodeTable([node("a", cpus=2)], [runs(0, f"web{n}", "web", node_id="a", cpus=1) for n in range(2)])
    table.put_service(service("web", 4, {MIN_RUNNING: "50%"}))
    assert stopped(table, ranked(1, "new", cpus=1)) == set()


async def test_a_task_that_has_yet_to_start_does_not_count_for_the_budget(world: World) -> None:
    starting = ranked(0, "starting", "web", node_id="b", cpus=1, state=TaskState.STARTING)
    await world.create(node("a", cpus=2), node("b", cpus=1), service("web", 2, {MIN_RUNNING: "1"}))
    await world.create(runs(0, "serving", "web", node_id="a", cpus=1), replace(starting, slot=2))
    await world.create(ranked(7, "db", cpus=2))
    assert not world.task("serving").desired_state.stops
    await world.change(Task, "starting", status=TaskStatus(state=TaskState.RUNNING))
    await world.clock.advance(SECOND)
    assert world.task("serving").desired_state.stops


async def test_a_new_priority_holds_for_the_tasks_that_there_are(world: World) -> None:
    await world.create(node("a", cpus=1), service("web", 2, {}), runs(0, "old", "web", node_id="a", cpus=1))
    await world.change(Service, "web", spec=service("web", 2, {LABEL: "9"}).spec)
    await world.create(
        ranked(9, "new", "web", cpus=1), service("db", 1, {LABEL: "7"}), ranked(7, "db", cpus=1)
    )
    assert not world.task("old").desired_state.stops
    await world.change(Service, "db", spec=service("db", 1, {LABEL: "10"}).spec)
    await world.clock.advance(SECOND)
    assert "room for service db" in world.task("old").stopped_because


def test_ports_and_constraints_count() -> None:
    table = NodeTable(
        [node("a", labels={"disk": "hdd"}), node("b")],
        [runs(0, "web", node_id="a", host_port=80), runs(0, "www", node_id="b", host_port=80)],
    )
    new = ranked(1, "new", host_port=80, constraints=["node.labels.disk==hdd"])
    assert stopped(table, new) == {"web"}


async def test_a_stacks_viewer_is_not_told_who_took_the_room(world: World) -> None:
    viewer = User(name="eve", stacks=("pr-*",), patterns=("pr-*",))
    web = ranked(0, "web", cpus=1)
    web = replace(web, service_labels={**web.service_labels, STACK: "pr-1"})
    await world.create(Cluster(id="c", users=(viewer,)), node("a", cpus=1), web)
    await world.create(ranked(7, "db", cpus=1))
    assert "room for another stack's service" in world.task("web").stopped_because


async def test_a_task_gets_the_room_that_others_make_for_it(world: World) -> None:
    await world.create(node("a", cpus=2), *(ranked(0, f"web{n}", "web", cpus=1) for n in range(2)))
    assert {world.task(f"web{n}").node_id for n in range(2)} == {"a"}
    await world.create(ranked(7, "db", cpus=1))
    (gone,) = (each for each in world.store.view().all(Task) if each.desired_state.stops)
    assert gone.stopped_because == "it makes room for service db, which has a higher priority"
    # Its successor is there before the room is.
    await world.create(ranked(0, "successor", "web", cpus=1))
    await world.end(gone.id, TaskState.SHUTDOWN)
    await world.clock.advance(SECOND)
    assert world.task("db").node_id == "a"
    assert "insufficient resources" in world.task("successor").status.error
    assert task_json(world.task(gone.id), lambda _: None)["Status"].get("Err") == gone.stopped_because


async def test_a_latecomer_does_not_take_what_others_wait_for(world: World) -> None:
    await world.create(node("a", cpus=1), ranked(0, "web", cpus=1))
    await world.create(ranked(7, "db", cpus=1))
    await world.end("web", TaskState.SHUTDOWN)
    await world.create(ranked(0, "late", cpus=1))
    await world.clock.advance(100 * MILLISECOND)
    assert world.task("db").node_id == "a"
    assert not world.task("late").node_id


def test_tasks_queue_by_priority_and_then_as_they_came() -> None:
    queue, others = TaskQueue(), TaskQueue()
    a, b, c, d = (ranked(number, id) for number, id in ((0, "a"), (5, "b"), (0, "c"), (-1, "d")))
    queue.put(a, b, c, d, a)
    assert queue.take_before(others) == []
    assert queue.take(2) == [b, a]
    assert b not in queue
    assert c in queue
    others.put(d)
    assert queue.take_before(others) == [c]
    queue.drop(d, a)
    assert not queue


def test_the_label_is_checked() -> None:
    for text, number in (("5", 5), (" +7 ", 7), ("-1000", -1000)):
        PRIORITY.check_labels({LABEL: text})
        assert priority({LABEL: text}) == number
    for text in ("high", "1001", "", "1.5"):
        with pytest.raises(InvalidArgument, match="write a whole number from -1000 to 1000"):
            PRIORITY.check_labels({LABEL: text})
