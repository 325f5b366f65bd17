"""What services may ask of volumes that follow their tasks, and how their tasks move."""

import pytest
from msgspec.structs import replace

from cluster.errors import InvalidArgument
from cluster.extensions.autoscaling import MAX
from cluster.extensions.min_running import LABEL
from cluster.objects import ReplicatedVolume, Task, VolumeCopy
from cluster.spec import GlobalMode, ServiceMode, ServiceSpec, UpdateConfig
from cluster.states import Availability, NodeState, TaskState
from cluster.validation.combinations import check_extensions
from cluster.volumes.replicated import volumes_of
from manager.scheduler import NodeTable, decide
from tests.fakes.world import World
from tests.unit.replicated_volumes.volumes import node, service, task


@pytest.mark.parametrize(
    ("spec", "why"),
    [
        (service(""), "needs a name"),
        (
            service(replicas=2),
            "belongs to one task, but the service may have 2 tasks. Give each task its own",
        ),
        (service("{{.Node.Hostname}}"), "the same name on every node"),
        (service("{{.Task.ID}}"), "the same name on every node"),
        (service(copies="many"), "option copies: write a number from 0 to 10"),
        (service(every="1s"), "option every: write a time from 5s to 168h"),
        (service(**{"max-age": "30s"}), "option max-age: write a time that is longer"),
        (service(storage="zfs"), "option storage: write image or folder"),
        (service(quota="1g"), 'invalid option: "quota"'),
        (replace(service(), mode=ServiceMode(global_=GlobalMode())), "replicated services only"),
        (replace(service(), update_config=UpdateConfig(order="start-first")), "use stop-first"),
        (replace(service(), labels={LABEL: "1"}), "leave the label out"),
        (replace(service(), labels={MAX: "3", "shoal.scale.cpu": "50%"}), "the service may have 3"),
    ],
)
def test_what_two_tasks_would_share_is_refused(spec: ServiceSpec, why: str) -> None:
    with pytest.raises(InvalidArgument, match=why):
        check_extensions(spec)


def test_each_slot_may_have_a_volume_of_its_own() -> None:
    check_extensions(service("data-{{.Task.Slot}}", replicas=3))
    assert list(volumes_of(task("t", "a", "{{.Service.Name}}-{{.Task.Slot}}", slot=2))) == ["db-2"]


def test_a_drained_nodes_task_runs_until_its_volume_is_copied() -> None:
    world = World()
    for name in ("a", "b"):
        world.put(node(name))
    world.service(service())
    world.work()
    (old,) = world.running()
    world.set_node(old.node_id, to=Availability.DRAIN)
    world.settle()
    world.schedule()
    (new,) = (each for each in world.tasks() if each.id != old.id)
    assert new.desired_state is TaskState.READY
    assert world.running() == [old]
    world.put(replace(new, status=replace(new.status, state=TaskState.READY)))
    world.settle()
    stopping, ready = world.tasks()
    assert stopping.desired_state is TaskState.SHUTDOWN
    assert ready.desired_state is TaskState.READY, "it starts when the old one has ended"
    world.put(replace(stopping, status=replace(stopping.status, state=TaskState.SHUTDOWN)))
    world.settle()
    assert world.tasks()[1].desired_state is TaskState.RUNNING


def test_a_task_stays_and_is_tried_again_later_if_its_volume_can_not_be_copied() -> None:
    world = World()
    for name in ("a", "b"):
        world.put(node(name))
    world.service(service())
    world.work()
    (old,) = world.running()
    world.set_node(old.node_id, to=Availability.DRAIN)
    world.settle()
    world.schedule()
    (new,) = (each for each in world.tasks() if each.id != old.id)
    full = "copying its volumes: No space left on device"
    world.put(replace(new, status=replace(new.status, state=TaskState.REJECTED, error=full)))
    world.settle()
    assert len(world.tasks()) == 2
    assert world.running() == [old]
    world.advance(20)
    assert len(world.tasks()) > 2


def placed(table: NodeTable, waiting: Task) -> str:
    found = decide(table, [waiting], 0)
    return found.placements[0].node_id if found.placements else found.explanation


def test_a_task_goes_where_its_content_is_then_where_a_copy_is() -> None:
    waiting = replace(task("new", ""), status=replace(task("new", "").status, state=TaskState.PENDING))
    volume = ReplicatedVolume(id="data", node_id="c", copies=(VolumeCopy(node_id="b", at=5),))
    nodes = [node(name) for name in ("a", "b", "c")]
    busy = [task(f"t{number}", "c", "other") for number in range(3)]
    assert placed(NodeTable(nodes, busy, replicated=[volume]), waiting) == "c"
    drained = replace(nodes[2], spec=replace(nodes[2].spec, availability=Availability.DRAIN))
    assert placed(NodeTable([*nodes[:2], drained], (), replicated=[volume]), waiting) == "b"
    lost = node("c", NodeState.DOWN)
    for copies in (volume.copies, ()):  # only a failover makes a copy the data
        why = placed(NodeTable([*nodes[:2], lost], replicated=[replace(volume, copies=copies)]), waiting)
        assert why.startswith("no suitable node (the data of volume data is on c, which is unavailable")
