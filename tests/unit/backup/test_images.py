"""A backup has the cluster images that services need, and names the images that it lacks."""

from collections.abc import AsyncIterator

from msgspec.structs import replace

from cluster.engine_json import Json
from cluster.objects import ClusterImage, Service
from cluster.objects.restore import StepKind
from cluster.spec import ContainerSpec, ServiceSpec, TaskSpec
from cluster.values.stack_label import STACK
from manager.backup.manifest import ImagePart, Manifest, Missing, Stored
from manager.store.transaction import Transaction
from shoal.backup.images import inventory_of
from shoal.backup.restoring.plan import cluster_plan, stack_plan
from shoal.backup.storing import Inventory
from tests.unit.backup.samples import state

NEW, OLD, MOUNTED, UNUSED = (f"shoal.internal/shop/web@sha256:{digit * 64}" for digit in "1234")


def spec(image: str, *mounted: str) -> Json:
    mounts = [{"Type": "image", "Source": each} for each in mounted]
    return {"TaskTemplate": {"ContainerSpec": {"Image": image, "Mounts": mounts}}}


def listed(reference: str, copies: int = 2) -> Json:
    return {"Reference": reference, "Stack": "shop", "Copies": copies, "Services": []}


async def read(reference: str) -> AsyncIterator[bytes]:
    yield reference.encode()


def inventory(services: list[Json], images: list[Json]) -> Inventory:
    return inventory_of(services, images, "nginx:1".__eq__, read)


async def test_the_images_of_a_spec_and_of_the_previous_one_are_read() -> None:
    service = {"Spec": spec(NEW, MOUNTED), "PreviousSpec": spec(OLD)}
    found = inventory([service], [listed(each) for each in (NEW, OLD, MOUNTED, UNUSED)])
    assert [(await anext(each.read())).decode() for each in found.sources] == [NEW, OLD, MOUNTED]
    assert found.sources[0].file == "shop-web-111111111111.image.tar"
    assert (found.failed, found.left_out) == ([], [])


def test_a_lost_image_fails_unless_only_a_rollback_needs_it() -> None:
    found = inventory([{"Spec": spec(NEW), "PreviousSpec": spec(OLD)}], [listed(NEW, 0), listed(OLD, 0)])
    assert not found.sources
    assert [each.key for each in found.failed] == [f"image {NEW}"]
    assert [each.key for each in found.left_out] == [f"image {OLD}"]


def test_an_image_that_no_registry_is_known_to_have_is_named() -> None:
    names = ("mine:1", "mine:1", "nginx:1", f"redis:7@sha256:{'5' * 64}")
    found = inventory([{"Spec": spec(name)} for name in names], [])
    assert [each.what for each in found.left_out] == ["image mine:1"]
    assert "shoal deploy" in found.left_out[0].reason


def test_a_restore_takes_its_services_images_oldest_first_and_a_failed_one_from_an_earlier_backup() -> None:
    def running(name: str, image: str) -> ServiceSpec:
        task = TaskSpec(container_spec=ContainerSpec(image=image))
        return ServiceSpec(name=f"{name}_web", labels={STACK: name}, task_template=task)

    tx, stored = Transaction(state()), Stored("snapshot", 1, "digest")
    tx.create(Service(id="shop", spec=running("shop", NEW), previous_spec=running("shop", OLD)))
    tx.create(Service(id="blog", spec=running("blog", MOUNTED)))
    for time, reference in enumerate((OLD, NEW, MOUNTED, UNUSED)):
        tx.create(ClusterImage(id=reference, published_at=time))
    view = tx.commit(8, 2)[0]
    parts = tuple(ImagePart(id=each, stored=stored) for each in (NEW, OLD, MOUNTED, UNUSED))
    earlier = Manifest(id="earlier", cluster_id="c", time=1, state=stored, images=parts)
    chosen = replace(earlier, id="chosen", images=parts[1:], failed=(Missing(parts[0].key, "", ""),))
    steps = stack_plan([chosen, earlier], view, "shop", []).steps
    assert [(step.name, step.backup) for step in steps[:-1]] == [(OLD, "chosen"), (NEW, "earlier")]
    assert steps[-1].kind is StepKind.STACK
    assert [step.name for step in cluster_plan([chosen, earlier], view).steps] == [OLD, NEW, MOUNTED]
