"""Decisions about replicated volumes ask these questions about nodes. Pure."""

from collections.abc import Iterable
from typing import Protocol

from cluster.objects import Node, ReplicatedVolume
from cluster.objects.replicated_volume import UNKNOWN_OWNER
from cluster.states import Availability, NodeState
from cluster.volumes.replicated import DRIVER
from manager.data.node_names import argument_among


class Nodes(Protocol):
    """This protocol looks nodes up by id: in a view, or in the scheduler's table."""

    def get(self, id: str, /) -> Node | None:
        """Return the node with this id, if there is one."""

    def values(self) -> Iterable[Node]:
        """Return all nodes."""


def reached(nodes: Nodes, node_id: str) -> bool:
    """Tell whether a node is up."""
    node = nodes.get(node_id)
    return node is not None and node.status.state is NodeState.READY


def is_resting(nodes: Nodes, node_id: str) -> bool:
    """Tell whether a node is drained or paused."""
    node = nodes.get(node_id)
    return node is not None and node.spec.availability is not Availability.ACTIVE


def able(node: Node) -> bool:
    """Tell whether a node takes new tasks and copies of replicated volumes."""
    takes = node.status.state is NodeState.READY and node.spec.availability is Availability.ACTIVE
    return takes and ("Volume", DRIVER) in node.description.engine.plugins


def host(nodes: Nodes, node_id: str) -> str:
    """Return a node's hostname, or else its id."""
    node = nodes.get(node_id)
    return node.display_name if node is not None else node_id


def argument(nodes: Nodes, node_id: str) -> str:
    """Return what names a node in a command: its id if its hostname is not unique."""
    node = nodes.get(node_id)
    return argument_among(nodes.values(), node) if node is not None else node_id


def owner_host(nodes: Nodes, volume: ReplicatedVolume) -> str:
    """Return the hostname of a volume's owner, also if that was removed."""
    if volume.node_id == UNKNOWN_OWNER:
        return volume.hostname
    removed = nodes.get(volume.node_id) is None and volume.hostname
    return f"{volume.hostname} (removed)" if removed else host(nodes, volume.node_id)


def address(nodes: Nodes, node_id: str) -> str:
    """Return the "ip:port" at which other nodes reach a node's volumes; "" if there is none."""
    node = nodes.get(node_id)
    if node is None or not node.description.volume_port or not (ip := node.status.address):
        return ""
    return f"{f'[{ip}]' if ':' in ip else ip}:{node.description.volume_port}"
