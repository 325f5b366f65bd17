"""A node whose disk is too full takes no tasks, and a task does not leave its data for that."""

import pytest
from msgspec.structs import replace

from cluster.objects import Node
from cluster.spec import GlobalMode, ServiceMode, UpdateConfig
from cluster.states import NodeState, TaskState
from manager.scheduler.data_locality import home
from manager.scheduler.decide import confirm, decide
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


def placed(nodes, *tasks):
    return [each.node_id for each in decide(NodeTable(nodes), tasks, 0).placements]


def test_a_full_node_takes_a_replacement_for_its_data_or_as_the_last_resort():
    again = replace(task("t"), ran_on="a")
    assert placed([FULL, node("b")], replace(again, data_node="a")) == ["a"]
    assert placed([FULL, node("b")], again) == ["b"]
    assert placed([FULL], again, again) == ["a", "a"]
    assert confirm(NodeTable([FULL]), replace(again, node_id="a")).placements
    assert placed([FULL], task("t")) == placed([FULL], replace(again, ran_on="b")) == []


def test_the_last_resort_keeps_to_the_other_filters():
    large = [replace(task(id, cpus=3), ran_on="a") for id in "tu"]
    assert placed([FULL], *large) == ["a"]


def successors(world):
    return {each.ran_on for each in world.tasks() if not each.desired_state.stops}


@pytest.mark.parametrize("everywhere", [False, True])
@pytest.mark.parametrize("outage", [False, True])
def test_a_replacement_knows_where_its_slot_ran(everywhere, outage):
    world, app = scene("a", ""), spec("app:1")
    world.service(replace(app, mode=ServiceMode(global_=GlobalMode())) if everywhere else app)
    world.work()
    assert successors(world) == {""}
    if outage:
        world.set_node("a", NodeState.DOWN)
        world.advance(600)
        world.set_node("a", NodeState.READY)
    for each in world.running():
        world.report(each, TaskState.FAILED)
    world.advance(60)
    assert successors(world) == {"a"}


@pytest.mark.parametrize(("order", "ran_on"), [("stop-first", "a"), ("start-first", "")])
def test_an_update_may_use_a_full_node_only_for_a_task_that_it_has_stopped(order, ran_on):
    world = scene("a", "")
    for image in ("app:1", "app:2"):
        world.service(spec(image, update_config=UpdateConfig(order=order)))
        world.advance(60)
    assert successors(world) == {ran_on}
