"""Checks an overlay network for conflicts with the host's existing links.

A bridge with a subnet that the host has on another link takes that link's traffic, also the nodes' own.
"""

import functools
import ipaddress
import socket
from collections.abc import Callable, Collection, Sequence

from cluster.protocol.dataplane import NetworkRecord
from cluster.validation.ipam import MTU_OPTION
from netplane.kernel import links

IPNetwork = ipaddress.IPv4Network | ipaddress.IPv6Network
Connected = Sequence[tuple[str, IPNetwork]]


class Underlay:
    """This class is a snapshot of the host's links, read on first use."""

    def __init__(self, nodes: Collection[str], own: Callable[[str], bool]) -> None:
        """Args: nodes: the data-path addresses of all nodes, this one included. own: returns whether a link
        name is an overlay's.
        """
        self._nodes = nodes
        self._own = own

    def objection(self, record: NetworkRecord, bridge: str, most: int) -> str:
        """Return why an overlay can't be created here and what to do; "" if it can be, or exists.

        Args: most: the MTU of the link between the nodes.
        """
        if _exists(bridge):
            return ""  # of an earlier run: its containers go on
        if record.mtu + record.overhead > most:
            return (
                f"network {record.name} is made for links with an MTU of {record.mtu + record.overhead} "
                f"({MTU_OPTION}), and this node's link to the others has {most}: create the network with "
                f"{most} or less, or without the option, or raise the MTU of that link"
            )
        return overlap(record, self._nodes, self._connected)

    @functools.cached_property
    def _connected(self) -> Connected:
        subnets = [*links.connected_subnets(4), *links.connected_subnets(6)]
        return [(link, subnet) for link, subnet in subnets if link and not self._own(link)]


def overlap(record: NetworkRecord, nodes: Collection[str], connected: Connected) -> str:
    """Describe the node address or host subnet with which a network overlaps; return "" if none."""
    remedy = "create the network with another --subnet"
    for own in (*record.subnets, *record.subnets6):
        subnet = ipaddress.ip_network(own.subnet)
        for link, taken in connected:
            if taken.version == subnet.version and taken.overlaps(subnet):
                return (
                    f"network {record.name} ({subnet}) can't be on this node: it overlaps {taken}, which the "
                    f"node has on its link {link}; {remedy}, or take that from the node"
                )
        for node in nodes:
            if ipaddress.ip_address(node) in subnet:
                return (
                    f"network {record.name} ({subnet}) can't be on this node: {node} in it is a node's own "
                    f"address; {remedy}"
                )
    return ""


def _exists(link: str) -> bool:
    try:
        return bool(socket.if_nametoindex(link))
    except OSError:
        return False
