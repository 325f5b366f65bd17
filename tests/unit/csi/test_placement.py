"""Where tasks with volumes of the cluster go."""

import pytest
from msgspec.structs import replace

from cluster.objects import Task, Volume
from cluster.states import TaskState
from manager.scheduler import NodeTable, confirm, decide
from manager.scheduler.decide import Decision
from tests.unit.csi.world import node, task, volume


def decided(volumes: list[Volume], group: list[Task], running: list[Task], **nodes: str) -> Decision:
    """Three nodes, a, b and c; b is the only one in rack 2."""
    hosts = [node("a", rack="1"), node("b", rack="2"), node("c", rack="1")]
    return decide(NodeTable(hosts, running, (), volumes), group, 0)


def where(decision: Decision) -> list[str]:
    return [each.node_id for each in decision.placements]


@pytest.mark.parametrize(
    ("shared", "running", "read_only", "placed", "why"),
    [
        (("single", "none"), [], False, 1, "in use by another task"),
        (("multi", "none"), [], False, 1, "in use by another task"),
        (("single", "all"), [], False, 3, ""),
        (("multi", "all"), [], False, 3, ""),
        (("multi", "onewriter"), [], False, 1, "another task already writes to it"),
        (("multi", "onewriter"), ["reader"], False, 1, "another task already writes to it"),
        (("multi", "onewriter"), ["writer"], True, 3, ""),
        (("multi", "readonly"), [], False, 0, "can only be mounted read-only"),
        (("multi", "readonly"), [], True, 3, ""),
        (("single", "all"), ["writer"], False, 3, ""),
    ],
)
def test_scope_and_sharing(
    shared: tuple[str, str], running: list[str], read_only: bool, placed: int, why: str
) -> None:
    there = [task(each, "v", node_id="b", held="v", read_only=each == "reader") for each in running]
    group = [task(f"t{number}", "v", read_only=read_only) for number in range(3)]
    decision = decided([volume("v", scope=shared[0], sharing=shared[1])], group, there)
    assert len(decision.placements) == placed
    assert why in decision.explanation
    if shared[0] == "single":
        assert len({*where(decision), *(each.node_id for each in there)}) == 1, "all on one node"
    elif placed == 3:
        assert len(set(where(decision))) > 1, "on several"


def test_a_task_has_its_volume_where_that_can_be_reached() -> None:
    there = volume("v", scope="multi", sharing="all", places=({"rack": "2"},))
    decision = decided([there], [task("t", "v")], [])
    assert where(decision) == ["b"]
    (given,) = decision.placements[0].volumes
    assert (given.volume_id, given.target) == ("v", "/v")


def test_volumes_of_a_group_stand_for_each_other() -> None:
    shards = [volume(f"v{number}", group="shards") for number in range(2)]
    decision = decided([*shards, volume("other")], [task(f"t{n}", "group:shards") for n in range(3)], [])
    assert [each.volumes[0].volume_id for each in decision.placements] == ["v0", "v1"]
    assert len(decision.unplaced) == 1


def test_two_mounts_of_a_group_are_two_volumes() -> None:
    shards = [volume(f"v{number}", group="shards") for number in range(2)]
    (placement,) = decided(shards, [task("t", "group:shards", "group:shards")], []).placements
    assert [each.volume_id for each in placement.volumes] == ["v0", "v1"]


@pytest.mark.parametrize(
    ("volumes", "source", "why"),
    [
        ([], "v", "there is no volume v in the cluster"),
        ([], "group:x", "there is no volume in group x"),
        ([volume("v", made=False)], "v", "volume v has not been created yet"),
        (
            [replace(volume("v", made=False), error="disk full")],
            "v",
            "volume v has not been created yet: disk full",
        ),
        ([volume("v", availability="pause")], "v", "volume v has the availability pause"),
        ([volume("v", places=({"rack": "3"},))], "v", "volume v can't be reached from the node"),
        ([replace(volume("v"), pending_delete=True)], "v", "volume v is being removed"),
        (
            [replace(volume("v"), spec=replace(volume("v").spec, driver="nfs"))],
            "v",
            "volume v needs the driver nfs, which the node does not have",
        ),
    ],
)
def test_a_task_that_waits_for_a_volume_says_why(volumes: list[Volume], source: str, why: str) -> None:
    decision = decided(volumes, [task("t", source)], [])
    words = f"cannot fulfill requested CSI volume mounts on 3 nodes: {why}"
    assert decision.explanation == f"no suitable node ({words})"


def test_a_node_with_a_controller_alone_gets_no_tasks() -> None:
    controller = node("a")
    (driver,) = controller.description.csi_drivers
    described = replace(controller.description, csi_drivers=(replace(driver, node_id=""),))
    table = NodeTable([replace(controller, description=described), node("b")], (), (), [volume("v")])
    assert where(decide(table, [task("t", "v")], 0)) == ["b"]


def test_a_driver_has_only_so_many_volumes_on_a_node() -> None:
    volumes = [volume("v1"), volume("v2")]
    table = NodeTable([node("a", most=1)], [task("t1", "v1", node_id="a", held="v1")], (), volumes)
    assert (
        "would exceed the limit of 1 volumes that driver disk allows"
        in decide(table, [task("t2", "v2")], 0).explanation
    )
    table.drop_task("t1")
    assert where(decide(table, [task("t2", "v2")], 0)) == ["a"]


def test_a_task_of_a_global_service_gets_its_volume_or_waits() -> None:
    table = NodeTable([node("a"), node("b")], (), (), [volume("v")])
    waiting = replace(task("t", "v"), node_id="a")
    (placement,) = confirm(table, waiting).placements
    assert placement.volumes[0].volume_id == "v"
    running = replace(
        waiting, volumes=placement.volumes, status=replace(waiting.status, state=TaskState.RUNNING)
    )
    table.put_task(running)
    assert "in use by another task" in confirm(table, replace(task("u", "v"), node_id="b")).explanation
    table.drop_node("a")
    assert confirm(table, replace(task("u", "v"), node_id="b")).placements
