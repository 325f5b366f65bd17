"""A rollout's record outlasts scaling, promotions and power losses."""

import dataclasses
import random

import pytest
from msgspec.structs import replace

from cluster.extensions.autoscaling import with_replicas
from cluster.objects import Node
from cluster.seams import SECOND
from cluster.spec import GlobalMode, Placement, ServiceMode, ServiceSpec
from cluster.states import Availability, TaskState, UpdateState
from manager.orchestrator.orchestrator import reconcile
from manager.orchestrator.snapshot import ServiceSnapshot, TaskFactory
from tests.fakes.world import World
from tests.unit.orchestrator.canaries import (
    CONFIG,
    abort,
    images,
    labelled,
    of,
    promote,
    service,
    waiting,
    write,
)


def after(world: World, spec: ServiceSpec) -> dict[str, int]:
    write(world, spec)
    world.advance(10)
    return images(world)


def test_the_next_update_after_a_promotion_has_its_canary() -> None:
    world = waiting(canary="1")
    promote(world, "50%")
    world.advance(5)
    assert images(world) == {"v1": 2, "v2": 2}
    promote(world, "4")
    world.advance(5)
    assert service(world).update_status.state is UpdateState.COMPLETED
    assert after(world, labelled("v3", 4, canary="1")) == {"v2": 3, "v3": 1}


def test_a_second_attempt_takes_the_place_of_the_first() -> None:
    world = waiting(canary="1")
    promote(world, "3")
    world.advance(5)
    assert after(world, labelled("v3", 4, canary="1")) == {"v1": 3, "v3": 1}


@pytest.mark.parametrize("canary", ["1", "25%"])
def test_scaling_down_promotes_nothing(canary: str) -> None:
    world = waiting(canary=canary)
    for tasks, found in ((2, {"v1": 1, "v2": 1}), (1, {"v1": 1}), (0, {}), (4, {"v1": 3, "v2": 1})):
        assert after(world, with_replicas(service(world).spec, tasks)) == found


def test_a_single_replica_needs_no_promotion() -> None:
    world = World()
    world.node("a")
    after(world, labelled("v1", 1, canary="1"))
    assert after(world, labelled("v2", 1, canary="1")) == {"v2": 1}
    assert service(world).update_status.state is UpdateState.COMPLETED


def test_scaling_outlasts_an_abort_and_the_aborted_version_is_not_kept() -> None:
    world = waiting(canary="1")
    assert after(world, labelled("v2", 6, canary="1")) == {"v1": 5, "v2": 1}
    abort(world)
    assert service(world).previous_spec is None
    world.advance(30)
    assert images(world) == {"v1": 6}


def test_scaling_does_not_resume_a_paused_rollout() -> None:
    world = waiting(canary="1", after="1m")
    found = service(world)
    world.put(replace(found, update_status=replace(found.update_status, state=UpdateState.PAUSED)))
    world.advance(100)
    assert after(world, with_replicas(found.spec, 5)) == {"v1": 4, "v2": 1}
    promote(world)
    world.advance(5)
    assert images(world) == {"v2": 5}


def test_the_good_version_is_the_one_before_a_paused_update_without_a_canary() -> None:
    world = waiting()
    found = service(world)
    world.put(replace(found, update_status=replace(found.update_status, state=UpdateState.PAUSED)))
    assert after(world, labelled("v3", 4, canary="1")) == {"v1": 3, "v3": 1}


def test_a_new_leader_does_not_count_the_time_in_which_the_machines_were_off() -> None:
    world = waiting(canary="1", after="1m")
    back = world.now + 3600 * SECOND

    def steps(now: int) -> list[str]:
        tasks, nodes, factory = tuple(world.tasks()), world.view.by_id(Node), TaskFactory(random.Random(0))
        snapshot = ServiceSnapshot(service(world), tasks, nodes, world.view.index, now, factory)
        snapshot = dataclasses.replace(snapshot, leads_since=back)
        return [str(change) for step in reconcile(snapshot).steps for change in step]

    assert steps(back + SECOND) == []
    assert steps(back + 30 * SECOND) == ["promote the canary to 100%"]


def everywhere(image: str, *constraints: str) -> ServiceSpec:
    spec = labelled(image, canary="1")
    template = replace(spec.task_template, placement=Placement(constraints=list(constraints)))
    return replace(spec, mode=ServiceMode(global_=GlobalMode()), task_template=template)


@pytest.mark.parametrize("image", ["v1", "v2"])
def test_a_global_service_keeps_the_good_placement_until_promotion(image: str) -> None:
    world = World()
    for name in "abcdef":
        world.node(name, side="old" if name in "abc" else "new")
    after(world, everywhere("v1", "node.labels.side==old"))
    after(world, everywhere(image, "node.labels.side==new"))
    assert sorted(task.node_id for task in world.running()) == ["a", "b", "c", "d"]
    promote(world)
    world.advance(5)
    assert sorted(task.node_id for task in world.running()) == ["d", "e", "f"]


def test_a_task_that_missed_a_completed_update_is_no_good_version() -> None:
    world = World()
    for name in "abcd":
        world.node(name)
    after(world, everywhere("v1"))
    world.set_node("d", to=Availability.PAUSE)
    after(world, everywhere("v2"))
    promote(world)
    world.advance(5)
    world.set_node("d", to=Availability.ACTIVE)
    world.advance(5)
    assert images(world) == {"v2": 4}


def test_a_canary_label_holds_an_update_that_is_under_way() -> None:
    world, slowly = World(), replace(CONFIG, parallelism=1, delay=60 * SECOND)
    world.node("a")
    for image in ("v1", "v2"):
        write(world, replace(labelled(image, 4), update_config=slowly))
        world.advance(5)
    write(world, replace(labelled("v2", 4, canary="2"), update_config=slowly))
    world.advance(300)
    assert images(world) == {"v1": 2, "v2": 2}
    abort(world)
    world.advance(300)
    assert images(world) == {"v1": 4}


def test_a_crash_does_not_pause_an_abort() -> None:
    world = waiting(canary="3")
    abort(world)
    world.tick()
    (coming,) = (task for task in world.tasks() if task.status.state is TaskState.NEW)
    world.report(coming, TaskState.FAILED)
    write(world, with_replicas(service(world).spec, 5))
    world.advance(60)
    assert images(world) == {"v1": 5}
    assert service(world).update_status.state is UpdateState.ROLLBACK_COMPLETED


def test_a_canary_that_a_drain_leaves_alone_is_said_to_get_all_traffic() -> None:
    world = World()
    for name in "ab":
        world.node(name)
    for image in ("v1", "v2"):
        after(world, replace(labelled(image, canary="1"), mode=ServiceMode(global_=GlobalMode())))
    assert "all traffic" not in world.notes["release"]
    node = world.view.get(Node, of(world, "v1")[0].node_id)
    world.put(replace(node, spec=replace(node.spec, availability=Availability.DRAIN)))
    world.advance(10)
    assert images(world) == {"v2": 1}
    assert "gets all traffic" in world.notes["release"]
    assert "`shoal canary promote " in world.notes["release"]
