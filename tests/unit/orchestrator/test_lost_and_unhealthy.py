"""What the managers make of `shoal.restart.lost` and `shoal.health.action`."""

from collections.abc import AsyncIterator

import pytest
from msgspec.structs import replace

from cluster.objects import Endpoint, Node, Service, Task
from cluster.protocol.messages import LogChunk, LogRequest
from cluster.spec import (
    ContainerSpec,
    GlobalMode,
    RestartPolicy,
    ServiceMode,
    ServiceSpec,
    TaskSpec,
    UpdateConfig,
)
from cluster.states import Availability, NodeState, TaskReason, TaskState, UpdateState
from cluster.values.problem import Problem
from manager.api.workloads.explain import task_json
from manager.dispatcher.queries.observed import Observed
from manager.explain import explain_task
from manager.overview.overview import Overviews
from tests.fakes.world import World

ALWAYS, UNREADY = {"shoal.restart.lost": "always"}, {"shoal.health.action": "unready"}


def spec_of(labels: dict[str, str], image: str = "v1", policy: RestartPolicy | None = None) -> ServiceSpec:
    return ServiceSpec(
        name="web",
        labels=labels,
        task_template=TaskSpec(container_spec=ContainerSpec(image=image), restart_policy=policy),
        update_config=UpdateConfig(order="start-first", failure_action="rollback"),
    )


def running(spec: ServiceSpec, nodes: str = "ab") -> tuple[World, Task]:
    world = World()
    for name in nodes:
        world.node(name)
    world.service(spec)
    world.work()
    return world, world.running()[0]


def report(world: World, task: Task, **status: object) -> None:
    world.put(replace(task, status=replace(task.status, **status)))


def turn_unhealthy(world: World, task: Task) -> None:
    why = {
        "reason": TaskReason.UNHEALTHY.value,
        "error": "its health check fails",
        "quote": "the check wrote",
    }
    report(world, task, healthy=False, **why)


async def problems(world: World) -> list[Problem]:
    async def no_logs(_: LogRequest) -> AsyncIterator[LogChunk]:
        for chunk in list[LogChunk]():
            yield chunk

    (service,) = world.view.all(Service)
    world.put(replace(service, endpoint=Endpoint()))  # a world has no allocator
    overviews = Overviews()
    await overviews.make(world.view, world.view, Observed(), "a", world.now, no_logs)
    return [each for each in overviews.problems if each.subject_id == "web"]


@pytest.mark.parametrize("how", ["down", "drain", "reboot"])
@pytest.mark.parametrize("labels", [ALWAYS, {}])
def test_a_lost_task_comes_back_whatever_its_policy(how: str, labels: dict[str, str]) -> None:
    world, task = running(spec_of(labels, policy=RestartPolicy(condition="none")))
    if how == "down":
        world.set_node(task.node_id, NodeState.DOWN)
    elif how == "drain":
        world.set_node(task.node_id, to=Availability.DRAIN)
    else:
        report(world, task, state=TaskState.FAILED, reason=TaskReason.LOST.value)
    world.advance(60)
    assert [each.restarts.count for each in world.running()] == ([0] if labels else [])


@pytest.mark.parametrize("mode", [ServiceMode(), ServiceMode(global_=GlobalMode())])
def test_reboots_use_up_no_attempts(mode: ServiceMode) -> None:
    world, _ = running(replace(spec_of(ALWAYS, policy=RestartPolicy(max_attempts=1)), mode=mode), "a")
    for _ in range(3):
        report(world, world.running()[0], state=TaskState.FAILED, reason=TaskReason.LOST.value)
        world.work()
    assert len(world.running()) == 1


@pytest.mark.parametrize("end", [TaskState.COMPLETE, TaskState.FAILED])
def test_a_program_that_had_ended_does_not_come_back_with_the_loss_of_its_node(end: TaskState) -> None:
    world, task = running(spec_of(ALWAYS, policy=RestartPolicy(condition="none")))
    world.report(task, end)
    world.set_node(task.node_id, NodeState.DOWN)
    world.advance(60)
    assert [each.id for each in world.tasks()] == [task.id]


def test_an_update_whose_task_turns_unhealthy_has_failed_and_the_old_task_stays() -> None:
    world, old = running(spec_of(UNREADY))
    world.service(spec_of(UNREADY, "v2"))
    world.work()
    (new,) = (each for each in world.running() if each.id != old.id)
    turn_unhealthy(world, new)
    world.advance(60)
    (service,) = world.view.all(Service)
    assert service.update_status is not None
    assert service.update_status.state is UpdateState.ROLLBACK_COMPLETED
    assert [each.id for each in world.running()] == [old.id]


async def test_an_unready_task_is_a_problem_whose_message_lacks_the_output() -> None:
    world, task = running(spec_of(UNREADY))
    turn_unhealthy(world, task)
    world.advance(60)
    (problem,) = await problems(world)
    assert "its health check fails" in problem.text
    assert not problem.expected
    assert "the check wrote" not in problem.text + problem.plain
    (still,) = world.running()
    assert "the check wrote" in task_json(explain_task(world.view, still, world.now))["Why"][0]


async def test_a_task_that_does_not_listen_yet_is_expected_for_a_while() -> None:
    world = World()
    world.node("a")
    world.service(spec_of({}))
    world.settle()
    world.schedule()
    why = {"reason": TaskReason.NOT_LISTENING.value, "error": "nothing listens on port 80"}
    report(world, world.tasks()[0], state=TaskState.STARTING, **why)
    (problem,) = await problems(world)
    assert "nothing listens on port 80" in problem.text
    assert problem.expected


async def test_a_routed_port_that_gets_no_connection_is_a_problem() -> None:
    world, _ = running(spec_of({"shoal.http.host": "a.example", "shoal.http.port": "80"}), "a")
    for refused, count in (((), 0), ((("web", 80),), 1)):
        (node,) = world.view.all(Node)
        description = replace(node.description, http_port=80, http_refused=refused)
        world.put(replace(node, description=description))
        assert ["cannot connect to port 80" in each.text for each in await problems(world)] == [True] * count
