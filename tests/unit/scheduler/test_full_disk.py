"""A node whose disk is too full takes no tasks, and a task does not leave its data for that."""

from msgspec.structs import replace

from cluster.objects import Node
from manager.scheduler.data_locality import home
from manager.scheduler.filters import DISK, Requirements, refusal
from manager.scheduler.nodes import NodeInfo
from manager.scheduler.table import NodeTable
from tests.unit.cluster_images.scene import scene, spec
from tests.unit.scheduler.cluster_of import node, task

FULL = replace(node("a"), description=replace(node("a").description, disk_full="1 MiB free"))


def test_a_task_waits_for_the_full_node_that_has_its_data():
    table, new = NodeTable(), replace(task("t"), data_node="a")
    table.put_node(FULL)
    table.put_node(node("b"))
    needs = Requirements.of(new, {})
    assert refusal(NodeInfo(FULL), needs) == DISK
    assert home(table, new, needs).waits == "its data is on node a, whose disk is too full"


def test_an_update_stops_no_task_on_a_full_node_and_goes_on_when_there_is_space():
    world = scene("a", "")
    world.service(spec("app:1"))
    world.work()
    before, roomy = world.running(), world.view.get(Node, "a")
    world.put(replace(roomy, description=FULL.description))
    world.service(spec("app:2"))
    world.advance(60)
    assert world.running() == before
    assert "it waits for free disk space on a" in world.notes["update"]
    world.put(replace(world.view.get(Node, "a"), description=roomy.description))
    world.advance(60)
    assert [each.spec.container_spec.image for each in world.running()] == ["app:2"] * 2
