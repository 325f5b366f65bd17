"""Tracks the host's subnets for the managers, so that no cluster network overlaps them."""

import asyncio
import logging
import time
from collections.abc import Callable
from ipaddress import IPv4Network, collapse_addresses

from cluster.objects import NodeSubnet
from cluster.objects.claims import Use
from netplane.errors import NetworkError
from netplane.kernel import links
from netplane.networks import claims
from netplane.networks.overlay import is_overlay

log = logging.getLogger("shoal.netplane")

_LOOK_SECONDS = 10.0
_MAX_ROUTES = 100
"""Routes that are told; a router has a million."""


class HostSubnets:
    """This class holds the host's connected and routed subnets."""

    def __init__(self, changed: asyncio.Event) -> None:
        """Args: changed: is set when `found` changes."""
        self._changed = changed
        self.found: tuple[NodeSubnet, ...] = ()

    async def look(self) -> float:
        """Read the host's subnets again, and return the CPU seconds that it took."""

        def look() -> tuple[tuple[NodeSubnet, ...], float]:
            began = time.thread_time()
            return read_subnets(), time.thread_time() - began

        subnets, took = await asyncio.to_thread(look)
        if subnets != self.found:
            self.found = subnets
            self._changed.set()
        return took

    async def follow(self, in_cluster: Callable[[], bool]) -> None:
        """Read the subnets periodically while the node is in a cluster, until cancelled."""
        while True:
            took = 0.0
            try:
                if in_cluster():
                    took = await self.look()
            except NetworkError as error:
                log.warning("this node's subnets can't be read, and will be tried again: %s", error)
            # With a million routes a look takes seconds.
            await asyncio.sleep(max(_LOOK_SECONDS, 100 * took))


def read_subnets() -> tuple[NodeSubnet, ...]:
    """Return the host's connected subnets, except the overlays', the widest of its other routes, and its
    other claims. This is slow if there are many routes."""
    seen = claims.surroundings()
    # One listing serves both kinds: between two, a new link's subnet would pass for a distant one.
    routes = [
        each for version in (4, 6) for each in links.subnet_routes(version) if not is_overlay(each.link)
    ]
    connected = {(each.subnet, each.link) for each in routes if each.connected and each.link}
    near = {subnet for subnet, _ in connected}
    routed = {each.subnet for each in routes if each.subnet.version == 4}
    claimed = seen.claims()
    far = {*routed, *(each.subnet for each in claimed if each.use is Use.ROUTE)} - near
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
