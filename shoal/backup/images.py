"""Exports cluster images for a backup, in the format of `docker save`, and imports them for a restore."""

import contextlib
from collections.abc import AsyncGenerator, AsyncIterator, Callable, Iterator, Sequence
from functools import partial

from cluster.engine_json import Json
from cluster.errors import ShoalError
from cluster.objects import ClusterImage
from cluster.values.cluster_images import is_cluster_image, pinned, reference_of, short
from manager.backup.manifest import ImagePart, Missing, Stored
from shoal.backup.node import ThisNode
from shoal.backup.storing import Inventory, Source

_LOST = "no available node has this image. Start a node that has it, or run `shoal deploy` to rebuild it"
_LOST_PREVIOUS = "no available node has this image. It is needed only for a rollback"
_UNPINNED = (
    "the image has no registry digest, so it may exist only on your nodes. If so, push it to a registry or "
    "build it with `shoal deploy`"
)


async def list_images(node: ThisNode) -> Inventory:
    """Return the inventory of the images that the services use now or used in their previous specs.

    Raises ShoalError.
    """
    services = await node.proxy.call("GET", "/services")
    images = await node.proxy.call("GET", "/shoal/images")
    pulled = {tag for image in node.engine.images.list() if image.origin for tag in image.repo_tags}
    return inventory_of(services, images, pulled.__contains__, partial(read_image, node))


def inventory_of(
    services: Sequence[Json],
    images: Sequence[Json],
    is_pulled: Callable[[str], bool],
    read: Callable[[str], AsyncIterator[bytes]],
) -> Inventory:
    """Sort the services' images into those to store, those reported as failed, and those left out.

    Only cluster images, which Shoal keeps on the nodes instead of in a registry, are stored. If no available
    node has such an image, it counts as failed, or as left out if only a rollback needs it.

    Any other image is reported as left out if it may exist in no registry: its name has no digest, and
    `is_pulled` returns False for it. `services` and `images` are the API's lists of services and cluster
    images.
    """
    names = {name for service in services for name in _names(service["Spec"])}
    served = {*map(pinned, names), *(image["Reference"] for image in images if image["Services"])}
    previous = {pinned(name) for service in services for name in _names(service.get("PreviousSpec") or {})}
    stacks = {image["Reference"]: image["Stack"] for image in images if image["Copies"]}
    inventory = Inventory(sources=[], failed=[], left_out=[])
    for reference in sorted((served | previous) - {""}):
        part = ImagePart(id=reference, stored=Stored("", 0, ""), stack=stacks.get(reference, ""))
        what = f"image {short(reference)}"
        if reference in stacks:
            file = "-".join(short(reference).replace("@sha256:", "/").split("/")[1:])
            inventory.sources.append(Source(part, what, f"{file}.image.tar", partial(read, reference)))
        elif reference in served:
            inventory.failed.append(Missing(part.key, what, _LOST))
        else:
            inventory.left_out.append(Missing(part.key, what, _LOST_PREVIOUS))
    for name in sorted(names):
        if "@" not in name and not is_cluster_image(name) and not is_pulled(name):
            inventory.left_out.append(Missing(f"image {name}", f"image {name}", _UNPINNED))
    return inventory


def _names(spec: Json) -> Iterator[str]:
    """Yield the names of the images that a service's tasks run or mount."""
    container = (spec.get("TaskTemplate") or {}).get("ContainerSpec") or {}
    mounted = (mount.get("Source") for mount in container.get("Mounts") or () if mount.get("Type") == "image")
    return filter(None, (container.get("Image"), *mounted))


async def read_image(node: ThisNode, reference: str) -> AsyncGenerator[bytes, None]:
    """Yield a cluster image's archive, after fetching the image from another node if this node lacks it.

    The bytes are the same every time, so restic stores them only once. Raises ShoalError, OSError.
    """
    store = node.engine.images
    if reference not in store.copies.references():
        await node.fetch_image(reference)
    async with contextlib.aclosing(store.save([reference])) as pieces:
        async for piece in pieces:
            yield piece


async def has_image(node: ThisNode, reference: str) -> bool:
    """Return whether any node that is up has the cluster image `reference`. Raises ShoalError."""
    images = await node.proxy.call("GET", "/shoal/images")
    return any(image["Reference"] == reference and image["Copies"] for image in images)


async def write_image(node: ThisNode, record: ClusterImage, chunks: AsyncIterator[bytes]) -> None:
    """Load an image archive on this node, and publish it as the cluster image `record`.

    Raises ShoalError, also if the archive contains a different image, and OSError.
    """
    store, stack, service = node.engine.images, record.stack, record.service
    loaded = await store.load(chunks, private_to=(stack,))
    if [reference_of(stack, service, store.copies.manifest(each).digest) for each in loaded] != [record.id]:
        raise ShoalError("the archive in the backup contains a different image than expected")
    await node.publish_image(record, loaded[0].id)
