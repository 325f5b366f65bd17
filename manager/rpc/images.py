"""Takes the nodes' reports on cluster images, and says who gets one from whom."""

from collections.abc import Callable

from aiohttp import web

from cluster.api.request import body
from cluster.errors import InvalidArgument, NotFound
from cluster.objects import ClusterImage, Node
from cluster.protocol.images import ImageRequest, Inventory, Loss, Source, Sources, Unused
from cluster.states import NodeState, Role
from cluster.values.cluster_images import short
from manager.api.access import ACCESS
from manager.api.answer import answer
from manager.api.app import Handler, on_the_leader
from manager.images import problems
from manager.images.holders import is_up, reported, settled
from manager.images.needs import may_have, orders, spare
from manager.store import Transaction, View

_MAX_SOURCES = 6
_MAX_PORT = 65535


def routes(app: web.Application, own_node: Callable[[Handler], Handler], forwarded: str) -> None:
    """Add the handlers, for nodes and, under the prefix `forwarded`, for managers that pass them on."""
    app.router.add_post("/images/{node_id}", own_node(on_the_leader(report)))
    app.router.add_post(f"{forwarded}/images/{{node_id}}", on_the_leader(report))
    for path, handler in (("sources", sources), ("claim", claim), ("loss", loss), ("spare", spare_images)):
        app.router.add_post(f"/images/{{node_id}}/{path}", own_node(handler))


async def report(request: web.Request) -> web.Response:
    """Record a node's copies, and answer with its orders (POST /images/{node_id})."""
    access, node_id = request.app[ACCESS], request.match_info["node_id"]
    inventory = await body(request, Inventory)
    if not 0 <= inventory.port <= _MAX_PORT:
        raise InvalidArgument(f"{inventory.port} is not a port")
    told = {*inventory.copies, *inventory.failures}

    def write(tx: Transaction) -> None:
        nodes, now = tx.by_id(Node), access.clock.now()
        for image in [each for each in tx.all(ClusterImage) if each.id in told or node_id in each.copies]:
            if (new := reported(image, node_id, inventory)) != image:
                tx.update(settled(new, nodes, now))

    await access.store.update_retrying(write)
    # Only a confirmed state may say that an image is gone: the node deletes its copy.
    return answer(orders(await access.confirmed(), node_id, inventory))


async def sources(request: web.Request) -> web.Response:
    """Name the nodes that serve an image to the asking one (POST …/sources)."""
    access, node_id = request.app[ACCESS], request.match_info["node_id"]
    view = await access.confirmed()
    image = _granted(view, node_id, (await body(request, ImageRequest)).reference)
    having = [
        node for each in image.copies if each != node_id and (node := view.get(Node, each)) and is_up(node)
    ]

    def rank(node: Node) -> tuple[bool, bool, bool, float]:
        return (
            node.nat is not None,
            node.id not in image.holders,
            node.role is not Role.MANAGER,
            access.rng.random(),
        )

    serving = sorted((node for node in having if image.copies[node.id] and node.status.address), key=rank)
    holders = tuple(_source(node, image.copies[node.id]) for node in serving[:_MAX_SOURCES])
    return answer(
        Sources(image.stack, holders, all(node.status.state is not NodeState.READY for node in having))
    )


def _source(node: Node, port: int) -> Source:
    ip = node.status.address
    return Source(node.id, node.display_name, f"[{ip}]:{port}" if ":" in ip else f"{ip}:{port}")


async def claim(request: web.Request) -> web.Response:
    """Refuse unless the node that has come to the asking one may have the image (POST …/claim)."""
    asked = await body(request, ImageRequest)
    _granted(await request.app[ACCESS].confirmed(), asked.peer, asked.reference)
    return answer({})


async def loss(request: web.Request) -> web.Response:
    """Say which images the cluster loses if the asking node leaves (POST …/loss)."""
    return answer(Loss(problems.loss(await request.app[ACCESS].confirmed(), request.match_info["node_id"])))


async def spare_images(request: web.Request) -> web.Response:
    """Say which of its unused images the asking node may remove (POST …/spare)."""
    images = (await body(request, Unused)).images
    unneeded = spare(await request.app[ACCESS].confirmed(), request.match_info["node_id"], images)
    return answer(Unused(dict.fromkeys(unneeded, ())))


def _granted(view: View, node_id: str, reference: str) -> ClusterImage:
    image = view.get(ClusterImage, reference)
    if image is None or not may_have(view, node_id, image):
        raise NotFound(f"the cluster has no image {short(reference)} for node {node_id}")
    return image
