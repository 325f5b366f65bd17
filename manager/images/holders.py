"""These pure functions choose the nodes that hold a cluster image, and take in what nodes report."""

from collections.abc import Iterable

from msgspec.structs import replace

from cluster.objects import ClusterImage, Node
from cluster.objects.cluster_image import COPIES
from cluster.protocol.images import Inventory
from cluster.seams import SECOND
from cluster.states import NodeState, Role
from cluster.system.wall_clock import is_recent
from manager.failover.awaited import NodesById
from manager.store.persistent import PersistentMap

REPLACE_AFTER = 300 * SECOND
"""A holder that is down for this long is replaced. One that only reboots is not."""
MAX_FAILED = 3
"""After so many nodes have failed to fetch an image, only those go on trying."""
_MAX_FAILURE = 500


def is_up(node: Node | None) -> bool:
    """Return whether a node exists and is not known to be down."""
    return node is not None and node.status.state is not NodeState.DOWN


def up(node_ids: Iterable[str], nodes: NodesById) -> list[str]:
    """Return those of the nodes that are up."""
    return [each for each in node_ids if is_up(nodes.get(each))]


def pending(image: ClusterImage) -> list[str]:
    """Return the nodes that are on their way to holding the image, and have not failed."""
    return [each for each in image.wanted if each not in image.failures]


def settled(image: ClusterImage, nodes: PersistentMap[str, Node], now: int) -> ClusterImage:
    """Return the image without removed nodes and surplus holders, and with the nodes that are to hold it."""
    image = replace(
        image,
        copies={each: port for each, port in image.copies.items() if nodes.get(each) is not None},
        failures={each: why for each, why in image.failures.items() if is_up(nodes.get(each))},
    )
    holders = [node for each in image.holders if (node := nodes.get(each)) is not None]
    if len(live := list(filter(is_up, holders))) >= COPIES:
        kept = {node.id for node in sorted(live, key=lambda node: _rank(image, node))[:COPIES]}
        return replace(image, holders=tuple(each for each in image.holders if each in kept), wanted=())
    image = replace(image, holders=tuple(node.id for node in holders))
    counted = [node for node in holders if is_up(node) or is_recent(node.status.down_at, now, REPLACE_AFTER)]
    # A holder that was down already when a deployment handed the image in is not waited for.
    counted = [node for node in counted if is_up(node) or node.status.down_at > image.published_at]
    missing = COPIES - len(counted) if up(image.copies, nodes) else 0
    return replace(image, wanted=_candidates(image, nodes, missing) if missing > 0 else ())


def _candidates(image: ClusterImage, nodes: PersistentMap[str, Node], count: int) -> tuple[str, ...]:
    """Return the best further holders, and the nodes that have failed if they have to fill the number."""
    able = [node for node in nodes.values() if is_up(node) and node.id not in image.holders]
    failed = sorted(node.id for node in able if node.id in image.failures)
    fresh = [
        node
        for node in able
        if node.id not in image.failures and (len(failed) < MAX_FAILED or node.id in image.copies)
    ]
    fresh.sort(key=lambda node: (node.id not in image.wanted, _rank(image, node)))
    chosen = [node.id for node in fresh[:count]]
    return tuple(chosen if len(chosen) == count else [*chosen, *failed[:MAX_FAILED]])


def _rank(image: ClusterImage, node: Node) -> tuple[bool, bool, bool, bool, str]:
    """Return the key that sorts first the nodes that all others can reach, then those that have the image."""
    mute = image.copies.get(node.id) == 0
    return mute, node.role is not Role.MANAGER, node.nat is not None, node.id not in image.copies, node.id


def reported(image: ClusterImage, node_id: str, inventory: Inventory) -> ClusterImage:
    """Return the image after a node's report."""
    copies = {each: port for each, port in image.copies.items() if each != node_id}
    failures = dict(image.failures)
    if image.id in inventory.copies:
        copies[node_id] = inventory.port
        failures.pop(node_id, None)
    if image.id in inventory.failures:
        failures[node_id] = inventory.failures[image.id][:_MAX_FAILURE]
    holders = image.holders
    if node_id not in copies or image.id not in inventory.held:
        holders = tuple(each for each in holders if each != node_id)
    elif node_id in image.wanted and node_id not in holders:
        holders = (*holders, node_id)
    return replace(image, copies=copies, holders=holders, failures=failures)
