"""A canary deployment that a leader of 0.1.0 wrote last goes on, and can be aborted."""

import pytest
from msgspec.structs import replace

from cluster.objects import Cluster, Task
from cluster.objects.formats import Format
from cluster.states import TaskState
from manager.admission.mutators import mutated
from manager.migrations.chain import migrated
from tests.fakes.world import World
from tests.unit.orchestrator.canaries import abort, images, labelled, of, service, waiting, write

# `World.service` writes as that leader did: the spec before becomes the previous one.
WRITES = {
    "nothing": [],
    "scale": [labelled("v2", 5, canary="1")],
    "second attempt": [labelled("v3", 4, canary="1")],
}


def migrate(world: World) -> None:
    tasks = list(world.view.all(Task))
    for _ in range(2):
        once = service(world)
        world.put(Cluster(id="c", format=Format.SECOND))
        world.view = migrated(world.view)
    assert service(world) == once
    assert list(world.view.all(Task)) == tasks


@pytest.mark.parametrize("recorded", [False, True])
@pytest.mark.parametrize("what", WRITES)
def test_the_good_version_is_found(what: str, recorded: bool) -> None:
    world = waiting(canary="1")
    if not recorded:
        world.put(replace(service(world), rollout=None))
    for spec in WRITES[what]:
        world.service(mutated(world.view, spec, None))
    migrate(world)
    for task in of(world, "v1"):
        world.report(task, TaskState.FAILED)
    world.advance(10)
    tasks = len(world.running())
    assert images(world)["v1"] == tasks - 1 >= 3
    abort(world)
    world.advance(30)
    assert images(world) == {"v1": tasks}


def test_a_record_is_void_once_its_update_was_completed() -> None:
    world = waiting(canary="1")
    carried = service(world).rollout
    write(world, labelled("v2", 4, canary="100%"))
    world.advance(30)
    world.put(replace(service(world), rollout=carried))
    world.service(labelled("v3", 4, canary="1"))
    migrate(world)
    world.advance(10)
    assert images(world) == {"v2": 3, "v3": 1}
