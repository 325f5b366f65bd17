"""A node whose disk is too full takes no tasks, and a task does not leave its data for that."""

from msgspec.structs import replace

from manager.scheduler.data_locality import home
from manager.scheduler.filters import DISK, Requirements, refusal
from manager.scheduler.nodes import NodeInfo
from manager.scheduler.table import NodeTable
from tests.unit.scheduler.cluster_of import node, task

FULL = replace(node("a"), description=replace(node("a").description, disk_full="1 MiB free"))


def test_a_task_waits_for_the_full_node_that_has_its_data():
    table, new = NodeTable(), replace(task("t"), data_node="a")
    table.put_node(FULL)
    table.put_node(node("b"))
    needs = Requirements.of(new, {})
    assert refusal(NodeInfo(FULL), needs) == DISK
    assert home(table, new, needs).waits == "its data is on node a, whose disk is too full"
