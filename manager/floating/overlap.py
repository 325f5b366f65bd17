"""Finds the container network that a floating address is in, as far as managers know."""

from ipaddress import ip_address, ip_network

from cluster.networks.drivers import OVERLAY, is_own_link
from cluster.objects import Network, Node
from cluster.states import NodeState
from cluster.validation.ipam import subnet_with
from manager.store.view import View


def network_around(view: View, address: str) -> str:
    """Describe the first container network that contains an address; return "" if none does."""
    wanted = ip_address(address)
    for network in view.all(Network):
        given = (ip_network(each.subnet, strict=False) for each in (*network.subnets, *network.subnets6))
        if network.driver == OVERLAY and (
            any(wanted in each for each in given) or subnet_with(network.spec, address)
        ):
            return f"the overlay network {network.spec.name}"
    for node in view.all(Node):
        for each in node.subnets if node.status.state is not NodeState.DOWN else ():
            if is_own_link(each.link) and wanted in ip_network(each.subnet):
                return f"the container network {each.subnet} of node {node.display_name} (link {each.link})"
    return ""
