"""A node whose machine stops takes no tasks, and loses only those without data before it is down."""

import pytest
from msgspec.structs import replace

from cluster.extensions.min_running import LABEL
from cluster.extensions.task_ends import RESTART_LOST
from cluster.objects import Node, RestartHistory, Task
from cluster.spec import GlobalMode, Mount, Placement, RestartPolicy, ServiceMode, ServiceSpec, UpdateConfig
from cluster.states import TaskReason, TaskState
from manager.scheduler.decide import decide
from manager.scheduler.table import NodeTable
from tests.fakes.world import World
from tests.unit.orchestrator.updates import spec
from tests.unit.replicated_volumes.volumes import mount
from tests.unit.scheduler.cluster_of import node, task

WEB = spec(1, "v1", UpdateConfig())


def web(**template: object) -> ServiceSpec:
    return replace(WEB, task_template=replace(WEB.task_template, **template))


def mounting(each: Mount) -> ServiceSpec:
    return web(container_spec=replace(WEB.task_template.container_spec, mounts=[each]))


def stopping(host: Node, value: bool = True) -> Node:
    return replace(host, description=replace(host.description, stopping=value))


def shut_down(service: ServiceSpec, *others: str) -> tuple[World, Task]:
    """Return a cluster whose node `a` has begun to stop, and the task that still runs there."""
    world = World()
    world.node("a")
    world.service(service)
    world.work()
    (old,) = world.running()
    for name in others:
        world.node(name)
    world.put(stopping(world.view.get(Node, "a")))
    world.settle()
    world.schedule()
    return world, old


@pytest.mark.parametrize(
    "service", [WEB, replace(WEB, labels={LABEL: "1"}), mounting(Mount(type="tmpfs", target="/d"))]
)
def test_a_task_without_data_is_replaced_before_it_has_ended_and_that_is_no_restart(service) -> None:
    world, old = shut_down(service, "b")
    (new,) = (each for each in world.tasks() if not each.desired_state.stops)
    assert (new.node_id, new.desired_state, new.restarts) == ("b", TaskState.RUNNING, RestartHistory())
    assert world.view.get(Task, old.id).status.state is TaskState.RUNNING


@pytest.mark.parametrize(
    "service",
    [
        mounting(Mount(type="volume", source="data", target="/d")),
        mounting(Mount(type="bind", source="/srv", target="/d")),
        mounting(mount()),
        replace(mounting(mount()), labels={"shoal.failover.after": "0"}),
        replace(WEB, labels={"shoal.failover.after": "1m"}),
        replace(WEB, mode=ServiceMode(global_=GlobalMode())),
        web(placement=Placement(constraints=["node.hostname==a"])),
    ],
)
def test_any_other_task_stays_until_its_node_is_down(service) -> None:
    world, old = shut_down(service, "b")
    assert [each for each in world.tasks() if each.slot or each.node_id == "a"] == [old]


def test_the_only_node_runs_the_task_again_after_the_boot() -> None:
    world, old = shut_down(web(restart_policy=RestartPolicy(condition="on-failure", max_attempts=1)))
    assert [each.node_id for each in world.tasks() if each.id != old.id] == [""]
    world.report(world.view.get(Task, old.id), TaskState.FAILED)
    world.put(stopping(world.view.get(Node, "a"), False))
    world.work()
    assert [(each.node_id, each.restarts.count) for each in world.running()] == [("a", 0)]


@pytest.mark.parametrize(("seconds", "streak"), [(29, 4), (30, 0)])
@pytest.mark.parametrize(("lost", "has_booted"), [("policy", False), ("always", False), ("always", True)])
def test_a_stable_run_that_its_node_ends_has_ended_the_streak_of_crashes(
    lost: str, has_booted: bool, seconds: int, streak: int
) -> None:
    world = World()
    world.node("a")
    world.service(replace(WEB, labels={RESTART_LOST: lost}))
    world.work()
    world.put(replace(world.running()[0], restarts=RestartHistory(count=4, streak=4)))
    world.advance(seconds)
    (old,) = world.running()
    if has_booted:
        world.put(replace(old, status=replace(old.status, state=TaskState.FAILED, reason=TaskReason.LOST)))
    else:
        world.put(stopping(world.view.get(Node, "a")))
    world.settle()
    (new,) = (each for each in world.tasks() if each.id != old.id)
    assert new.restarts == RestartHistory(count=4, streak=streak)


def test_a_new_task_goes_elsewhere_or_waits_for_its_data() -> None:
    table = NodeTable([stopping(node("a")), node("b")])
    assert [each.node_id for each in decide(table, [task("t"), task("u")], 0).placements] == ["b", "b"]
    waiting = decide(table, [replace(task("t"), data_node="a")], 0)
    assert waiting.explanation == "no suitable node (its data is on node a, which is stopping)"
