"""Services with canary deployments for the orchestrator's tests."""

from collections import Counter

from msgspec.structs import replace

from cluster.objects import Service, Task
from cluster.seams import SECOND
from cluster.spec import ServiceSpec, UpdateConfig
from manager.admission.revisions import promoted
from manager.admission.services import Origin, admit
from manager.store import Transaction
from tests.fakes.world import World
from tests.unit.orchestrator.updates import spec

CONFIG = UpdateConfig(parallelism=0, order="start-first", monitor=SECOND, failure_action="rollback")


def labelled(image: str, replicas: int = 10, **said: str) -> ServiceSpec:
    labels = {f"shoal.release.{key}": value for key, value in said.items()}
    return replace(spec(replicas, image, CONFIG), labels=labels)


def updated(**said: str) -> World:
    """Ten tasks, and their update to v2 for five seconds."""
    world = World()
    world.node("a")
    write(world, spec(10, "v1", CONFIG))
    world.work()
    write(world, labelled("v2", **said))
    world.advance(5)
    return world


def of(world: World, image: str) -> list[Task]:
    return [task for task in world.running() if task.spec.container_spec.image == image]


def service(world: World) -> Service:
    (found,) = world.view.all(Service)
    return found


def write(world: World, spec: ServiceSpec, origin: Origin = Origin.USER) -> None:
    """Create or change the service through admission, as the API does."""
    old = world.view.by_name(Service, spec.name)
    world.put(admit(Transaction(world.view), spec, old, world.now, origin=origin, new_id=spec.name).service)


def abort(world: World) -> None:
    write(world, service(world).spec, Origin.ROLLBACK)


def promote(world: World, to: str = "100%") -> None:
    found = promoted(world.view, service(world), to, world.now)
    assert found is not None
    world.put(found)


def images(world: World) -> dict[str, int]:
    """How many tasks run each image."""
    return Counter(task.spec.container_spec.image for task in world.running())


def waiting(**said: str) -> World:
    """Four tasks of v1, and their update to v2."""
    world = World()
    world.node("a")
    for image in ("v1", "v2"):
        write(world, labelled(image, 4, **said))
        world.advance(5)
    return world
