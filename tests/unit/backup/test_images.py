"""A backup has the cluster images that services need, and names the images that it lacks."""

from collections.abc import AsyncIterator

from cluster.engine_json import Json
from shoal.daemon.backup.images import inventory_of
from shoal.daemon.backup.run import Inventory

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
