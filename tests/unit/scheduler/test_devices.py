"""Tasks that want devices go where these are described."""

from msgspec.structs import replace

from cluster.objects import Node
from manager.scheduler import NodeTable, decide
from tests.unit.scheduler.cluster_of import node, task


def with_devices(id: str, *names: str) -> Node:
    made = node(id)
    return replace(made, description=replace(made.description, devices=names))


def test_a_task_goes_where_its_device_is() -> None:
    wants = replace(task("t"), service_labels={"shoal.container.gpus": "1"})
    nodes = (with_devices("a"), with_devices("b", "nvidia.com/gpu=0"), with_devices("c", "nvidia.com/gpu=1"))
    (placement,) = decide(NodeTable(nodes, (), ()), [wants], 0).placements
    assert placement.node_id == "b"
    said = decide(NodeTable((nodes[0], nodes[2]), (), ()), [wants], 0).explanation
    assert said == "no suitable node (missing device on 2 nodes)"


def test_a_node_that_tells_no_devices_may_have_all() -> None:
    wants = replace(task("t"), service_labels={"shoal.container.device": "vendor.com/class=x"})
    assert decide(NodeTable((node("a"),), (), ()), [wants], 0).placements
