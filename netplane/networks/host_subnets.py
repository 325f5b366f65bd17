"""Lists the host's subnets for the managers, so that cluster networks avoid them."""

import socket
from ipaddress import IPv4Network, collapse_addresses

from cluster.objects import NodeSubnet
from cluster.objects.claims import Use
from netplane.kernel import links
from netplane.networks import claims
from netplane.networks.overlay import is_overlay

_MAX_ROUTES = 100
"""Routes that are told; a router has a million."""


def read_subnets() -> tuple[NodeSubnet, ...]:
    """Return the host's connected subnets, except the overlays', the widest of its other routes, and its
    other claims. This is slow if there are many routes."""
    seen = claims.surroundings()
    connected = {
        (subnet, link)
        for version in (4, 6)
        for link, subnet in links.connected_subnets(version)
        if link and not is_overlay(link)
    }
    near = {subnet for subnet, _ in connected}
    own = {name for _, name in socket.if_nameindex() if is_overlay(name)}
    claimed = seen.claims()
    far = {*links.routed_subnets(own), *(each.subnet for each in claimed if each.use is Use.ROUTE)} - near
    if len(far) > _MAX_ROUTES:  # only then: a narrow route is a conflict, the wide one around it is none
        four = {each for each in far if isinstance(each, IPv4Network)}
        far = {*collapse_addresses(four), *(far - four)}
    return (
        *(
            NodeSubnet(subnet=str(subnet), link=link, network=link in seen.bridges.values())
            for subnet, link in sorted(connected, key=str)
        ),
        *(
            NodeSubnet(subnet=str(each))
            for each in sorted(far, key=lambda subnet: (subnet.version, subnet.prefixlen, subnet))[
                :_MAX_ROUTES
            ]
        ),
        *(
            NodeSubnet(subnet=str(each.subnet), use=each.use.value)
            for each in dict.fromkeys((*claimed, *seen.peers()))
            if each.use not in (Use.LINK, Use.ROUTE)
        ),
    )
