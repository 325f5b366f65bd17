"""These functions tell of cluster images with too few copies, and of what goes with a node."""

from collections.abc import Iterable, Iterator
from typing import NamedTuple

from cluster.objects import ClusterImage, Node, Service
from cluster.objects.cluster_image import COPIES, images_of
from cluster.seams import SECOND
from cluster.values.cluster_images import short
from manager.failover.awaited import NodesById
from manager.images.holders import REPLACE_AFTER, pending, up
from manager.images.needs import named, served_by
from manager.store import View

REDEPLOY = "Run `shoal deploy` again, which builds it anew"
_MAX_NAMED = 5


class Shortage(NamedTuple):
    """A shortage says what is wrong with an image's copies, and the advice."""

    text: str
    advice: str
    reference: str = ""
    """`shortages` names the image here."""
    copying: bool = False
    lost: bool = False
    """No node that is up has the image."""


def hostname(nodes: NodesById, node_id: str) -> str:
    """Return a node's host name, or else its id."""
    node = nodes.get(node_id)
    return node.display_name if node is not None else node_id


def shortage(image: ClusterImage, nodes: NodesById) -> Shortage | None:
    """Return the shortage of an image that fewer than two nodes have, of those that are up."""
    there = up(image.copies, nodes)
    if len(there) >= COPIES:
        return None
    down = ", ".join(hostname(nodes, each) for each in image.holders if each not in there)
    name = f"image {short(image.id)}"
    if not there:
        back = f", or bring back {down}" if down else ""
        return Shortage(
            f"{name} is on no node that is up, so no task of it can start", f"{REDEPLOY}{back}.", lost=True
        )
    text = f"{name} is only on {hostname(nodes, there[0])}"
    if coming := pending(image):
        return Shortage(text, f"Wait: {hostname(nodes, coming[0])} is fetching a second copy.", copying=True)
    if failed := [each for each in image.wanted if each in image.failures]:
        why = f"{hostname(nodes, failed[0])} can't fetch it: {image.failures[failed[0]]}"
        return Shortage(f"{text}; {why}", "Check the node's disk, and that `volume-port` (7946/tcp) is open.")
    if down:
        minutes = REPLACE_AFTER // (60 * SECOND)
        return Shortage(
            text, f"Bring back {down}; after {minutes} minutes any other node gets a copy instead."
        )
    return Shortage(text, "Add, upgrade or bring back a node, which then gets a second copy.")


def shortages(view: View, services: Iterable[Service]) -> Iterator[Shortage]:
    """Yield the shortages of these services' images. One copy is none in a cluster of one node."""
    nodes = view.by_id(Node)
    for reference in sorted({each for service in services for each in served_by(service)}):
        if (image := view.get(ClusterImage, reference)) is None:
            yield Shortage(
                f"image {short(reference)} is not in the cluster", f"{REDEPLOY}.", reference, lost=True
            )
        elif (lack := shortage(image, nodes)) and (view.count(Node) > 1 or not up(image.copies, nodes)):
            yield lack._replace(reference=reference)


def unavailable(view: View, service_ids: Iterable[str]) -> list[str]:
    """Return a warning for each image of these services' specs that is on no node that is up."""
    nodes = view.by_id(Node)
    services = (service for each in service_ids if (service := view.get(Service, each)))
    references = sorted({each for service in services for each in images_of(service.spec.task_template)})
    return [
        f"{lack.text}. {lack.advice}"
        for each in references
        if (image := view.get(ClusterImage, each))
        and not up(image.copies, nodes)
        and (lack := shortage(image, nodes))
    ]


def loss(view: View, node_id: str) -> str:
    """Return a sentence on the needed images that no other node that is up has, or ""."""
    nodes = view.by_id(Node)
    last = {
        image.id
        for image in view.all(ClusterImage)
        if node_id in image.copies and not set(up(image.copies, nodes)) - {node_id}
    }
    if not last or not (lost := sorted(last & named(view))):
        return ""
    more = f" and {len(lost) - _MAX_NAMED} more" if len(lost) > _MAX_NAMED else ""
    listed = ", ".join(map(short, lost[:_MAX_NAMED]))
    return (
        f"Node {hostname(nodes, node_id)} has the last copy of {listed}{more}. "
        "Without it no task of such an image can start, also not after a rollback, until `shoal deploy` "
        "builds it anew."
    )
