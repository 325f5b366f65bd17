"""Tasks that take their memory to another node: what services may not have, and which of two tasks runs."""

import pytest
from msgspec.structs import replace

from cluster.errors import InvalidArgument
from cluster.extensions import min_running
from cluster.extensions.live_migration import LABEL, LIVE, Pair, Standing
from cluster.objects import NetworkAttachment, Task
from cluster.spec import (
    ContainerSpec,
    EndpointSpec,
    GlobalMode,
    Mount,
    PortConfig,
    ReplicatedMode,
    ServiceMode,
    ServiceSpec,
    TaskSpec,
)
from cluster.states import Availability, NodeState, TaskState
from cluster.validation.combinations import check_extensions
from manager.rpc.storage.live_migration import handed_over, standing
from tests.fakes.world import World


def service(*mounts: Mount, **labels: str) -> ServiceSpec:
    return ServiceSpec(
        name="game",
        labels={LABEL: LIVE} | labels,
        mode=ServiceMode(replicated=ReplicatedMode(replicas=1)),
        task_template=TaskSpec(container_spec=ContainerSpec(image="v1", mounts=list(mounts))),
    )


@pytest.mark.parametrize(
    ("spec", "why"),
    [
        (replace(service(), labels={LABEL: "true"}), "write live, not 'true'"),
        (replace(service(), mode=ServiceMode(global_=GlobalMode())), "replicated services only"),
        (
            service(Mount(type="bind", source="/srv", target="/data")),
            "the bind mount at /data can't go along",
        ),
        (service(Mount(source="data", target="/data")), "the volume mount at /data"),
        (
            replace(
                service(),
                endpoint_spec=EndpointSpec(
                    ports=[PortConfig(target_port=80, published_port=80, publish_mode="host")]
                ),
            ),
            "port 80, which is published on the task's node alone",
        ),
        (replace(service(), labels={LABEL: LIVE, "shoal.container.gpus": "1"}), "GPUs can't go along"),
        (replace(service(), labels={LABEL: LIVE, min_running.LABEL: "1"}), "leave one of the labels out"),
    ],
)
def test_what_ties_a_task_to_its_node_is_refused(spec: ServiceSpec, why: str) -> None:
    with pytest.raises(InvalidArgument, match=why):
        check_extensions(spec)


def test_files_in_memory_go_along() -> None:
    check_extensions(service(Mount(type="tmpfs", target="/scratch")))


@pytest.fixture
def world() -> World:
    """A task runs on a drained node, and another one is about to take its memory."""
    world = World()
    for name in ("a", "b"):
        world.node(name)
    world.service(service())
    world.work()
    (old,) = world.running()
    world.set_node(old.node_id, to=Availability.DRAIN)
    world.settle()
    world.schedule()
    return world


def both(world: World) -> tuple[Task, Task]:
    old, new = world.tasks()[:2]
    return old, new


def stands(world: World) -> Standing:
    old, new = both(world)
    return standing(world.view, Pair(old.id, new.id))


def test_the_new_task_starts_while_the_old_one_has_its_memory(world: World) -> None:
    old, new = both(world)
    assert (new.moves, new.desired_state) == (old.id, TaskState.RUNNING)
    assert not old.desired_state.stops
    assert stands(world) == Standing(open=True)


def test_the_old_task_is_over_as_soon_as_the_new_one_runs(world: World) -> None:
    world.report(both(world)[1], TaskState.RUNNING)
    assert stands(world) == Standing(), "it has its memory, and the old one must not go on"
    world.settle()
    assert both(world)[0].desired_state is TaskState.SHUTDOWN
    assert stands(world) == Standing()
    world.report(both(world)[1], TaskState.FAILED)
    assert stands(world) == Standing(), "what went on elsewhere is not begun again from the past"


def test_the_old_task_goes_on_and_is_replaced_if_it_can_not_be_moved(world: World) -> None:
    world.report(both(world)[1], TaskState.FAILED)
    assert stands(world) == Standing(stays=True)
    world.settle()
    old, new, *_ = world.tasks()
    assert new.desired_state is TaskState.SHUTDOWN
    assert old.desired_state is TaskState.SHUTDOWN, "the node is drained all the same"
    assert stands(world) == Standing(stays=True), "so that it can end as it likes"
    (last,) = (task for task in world.tasks() if not task.desired_state.stops)
    assert not last.moves


def test_a_lost_node_has_not_taken_the_memory_until_the_managers_gave_its_task_up(world: World) -> None:
    new = both(world)[1]
    world.set_node(new.node_id, NodeState.DOWN)
    assert not stands(world).stays
    world.settle()
    assert stands(world) == Standing(stays=True)


def test_only_the_task_that_takes_the_place_gets_the_memory(world: World) -> None:
    old, new = both(world)
    world.put(replace(new, moves=""))
    assert not standing(world.view, Pair(old.id, new.id)).open


def test_the_addresses_pass_in_one_step_and_the_old_task_never_goes_on(world: World) -> None:
    """Whatever becomes of the new one afterwards: others speak to it already."""
    for number, task in enumerate(both(world)):
        places = (
            NetworkAttachment("net", (f"10.0.1.{number + 3}/24",)),
            NetworkAttachment("ingress", (f"10.0.0.{number + 3}/24",), aliases=(task.id,)),
        )
        world.put(replace(task, networks=places))
    before = both(world)
    for task in handed_over(*before, world.now):
        world.put(task)
    old, new = both(world)
    assert [each.addresses for each in new.networks] == [("10.0.1.3/24",), ("10.0.0.3/24",)]
    assert [each.addresses for each in old.networks] == [("10.0.1.4/24",), ("10.0.0.4/24",)]
    assert new.networks[1].aliases == (new.id,)
    assert (new.status.state, old.desired_state) == (TaskState.RUNNING, TaskState.SHUTDOWN)
    assert stands(world) == Standing()
    world.report(new, TaskState.FAILED)
    assert stands(world) == Standing()


def test_of_a_new_task_that_is_forgotten_only_the_old_one_can_tell(world: World) -> None:
    old, new = both(world)
    world.report(new, TaskState.FAILED)
    world.remove(both(world)[1])
    assert standing(world.view, Pair(old.id, new.id)) == Standing(stays=True)
    world.put(replace(world.tasks()[0], desired_state=TaskState.SHUTDOWN))
    assert standing(world.view, Pair(old.id, new.id)) == Standing(), "it may have run, and had the addresses"
