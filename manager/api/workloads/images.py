"""/shoal/images lists the cluster images, and records those that a manager's shoald hands in."""

from aiohttp import web
from msgspec.structs import replace

from cluster.api.documented import documented
from cluster.api.request import body
from cluster.engine_json import Json
from cluster.errors import Conflict, NotFound
from cluster.objects import ClusterImage, Node, Service
from cluster.protocol.images import Publication
from cluster.rbac import UserRole
from cluster.values.cluster_images import pinned, reference_of, short
from cluster.values.timestamps import rfc3339
from manager.api.access import ACCESS
from manager.api.answer import answer
from manager.api.caller import caller
from manager.api.reads import read
from manager.audit.records import record_changes
from manager.images.holders import pending, settled, up
from manager.images.needs import served_by
from manager.images.problems import hostname, too_few_copies
from manager.store import Transaction, View


@documented(returns=list[Json])
async def list_images(request: web.Request) -> web.Response:
    """List the cluster images that the caller may see, newest first, with their nodes and services."""
    view, stacks = (await read(request)).view, caller(request).stacks
    users: dict[str, list[str]] = {}
    for service in view.all(Service):
        for reference in served_by(service):
            users.setdefault(reference, []).append(service.spec.name)
    images = [image for image in view.all(ClusterImage) if not stacks or image.stack in stacks]
    images.sort(key=lambda image: -image.published_at)
    return answer([{**_shown(view, image), "Services": sorted(users.get(image.id, ()))} for image in images])


async def inspect_image(request: web.Request) -> web.Response:
    """Describe the image of the parameter `reference`, for shoald."""
    name, stacks = request.query.get("reference", ""), caller(request).stacks
    view = await request.app[ACCESS].confirmed()
    image = view.get(ClusterImage, pinned(name))
    if image is None or (stacks and image.stack not in stacks):
        raise NotFound(f"image {name} is not in the cluster: `shoal image ls --cluster` lists those that are")
    return answer(_shown(view, image))


async def publish(request: web.Request) -> web.Response:
    """Record an image with its first holder, and choose the second. Safe to repeat."""
    access, who, given = request.app[ACCESS], caller(request), await body(request, Publication)
    who.require(UserRole.DEPLOYER)
    who.require_stack(given.stack, "publish images of the stack")
    reference = reference_of(given.stack, given.service, given.digest)

    def write(tx: Transaction) -> None:
        known, now = tx.get(ClusterImage, reference), access.clock.now()
        image = known or ClusterImage(id=reference, stack=given.stack, service=given.service)
        if image.stack != given.stack:
            raise Conflict(f"{short(reference)} is the name of another stack's image")
        image = replace(
            image,
            platform=given.platform,
            size=given.size,
            manifest_size=given.manifest_size,
            published_at=now,
            inputs=given.inputs,
            volumes=given.volumes,
            copies={**image.copies, given.node_id: given.port},
            holders=tuple(dict.fromkeys((*image.holders, given.node_id))),
            failures={},
        )
        (tx.update if known else tx.create)(settled(image, tx.by_id(Node), now))
        if known is None:
            record_changes(tx, who, access.rng)

    await access.store.update_retrying(write)
    return answer({})


def _shown(view: View, image: ClusterImage) -> Json:
    nodes = view.by_id(Node)
    problem = too_few_copies(image, nodes)
    return {
        "Reference": image.id,
        "Stack": image.stack,
        "Service": image.service,
        "Platform": {"Architecture": image.platform.architecture, "OS": image.platform.os},
        "Size": image.size,
        "ManifestSize": image.manifest_size,
        "PublishedAt": rfc3339(image.published_at),
        "Holders": [hostname(nodes, each) for each in up(image.holders, nodes)],
        "Copies": len(up(image.copies, nodes)),
        "Nodes": [hostname(nodes, each) for each in up(image.copies, nodes)],
        "Bases": {name: base.id for name, base in image.inputs.base_images.items()},
        "Volumes": image.volumes,
        "Pending": [hostname(nodes, each) for each in pending(image)],
        "Problem": f"{problem.text}. {problem.advice}" if problem else "",
        "SingleNode": view.count(Node) == 1,
    }
