"""A claim is a range of addresses that means something to a host outside Shoal's networks. Pure.

Nodes route by their claims and report them; managers choose subnets beside them, and name the conflicts.
"""

import functools
from collections.abc import Iterable
from enum import StrEnum
from ipaddress import IPv4Network, IPv6Network, ip_network
from typing import NamedTuple

from cluster.objects.node import NodeSubnet

IPNetwork = IPv4Network | IPv6Network

_PRIVATE = tuple(map(IPv4Network, ("10.0.0.0/8", "172.16.0.0/12", "192.168.0.0/16", "100.64.0.0/10")))
_SITE_PREFIX = {4: 16, 6: 48}
"""Clouds give a private network these prefix lengths, and each machine a small part of it."""


class Use(StrEnum):
    """A use says what the host has at a claim's addresses."""

    LINK = "link"
    ROUTE = "route"
    NAME_SERVER = "name server"
    NODE = "node"
    SITE = "site"
    """The cloud network behind the default route. The host can't see its size, so this is an estimate."""
    SSH_CLIENT = "ssh client"
    """New subnets avoid it. Its connections need no claim: replies return the way that they came."""
    PEER = "peer"
    """The other end of any other connection of the host's. New subnets avoid it."""


_PASSING = (Use.SSH_CLIENT, Use.PEER)


class Claim(NamedTuple):
    """The host uses `subnet` outside Shoal's networks."""

    subnet: IPNetwork
    use: Use

    def overlaps(self, subnet: IPNetwork) -> bool:
        """Return whether the claim shares an address with a subnet of either IP version."""
        return self.subnet.version == subnet.version and self.subnet.overlaps(subnet)

    @property
    def is_firm(self) -> bool:
        """Return whether the claim takes addresses from an overlay's containers, which is then a conflict.

        Connections come and go, a route to all of 10.0.0.0/8 says as little as the default route, and an
        IPv6 site is meant to be divided.
        """
        if self.use is Use.ROUTE:
            return self.subnet.prefixlen >= _SITE_PREFIX[self.subnet.version]
        return self.subnet.version == 4 if self.use is Use.SITE else self.use not in _PASSING

    @property
    def harm(self) -> str:
        """Return what a network that overlaps the claim can't do."""
        if self.use is Use.LINK:
            return "it can't be on such a node"
        harm = "its containers can't reach machines outside at those addresses"
        return (
            f"{harm}, and the node can't reach the containers" if self.use in (Use.ROUTE, Use.SITE) else harm
        )

    def __str__(self) -> str:
        single = self.subnet.num_addresses == 1
        kind = {Use.SITE: "surrounding network", Use.LINK: "subnet", Use.ROUTE: "route to"}
        return f"{kind.get(self.use, self.use)} {self.subnet.network_address if single else self.subnet}"


def site(part: IPNetwork) -> list[Claim]:
    """Return the claim of the cloud network around an address or subnet; none for a public IPv4 one."""
    length = _SITE_PREFIX[part.version]
    if isinstance(part, IPv4Network) and not any(part.subnet_of(each) for each in _PRIVATE):
        return []
    if part.is_link_local or part.prefixlen <= length:
        return []
    return [Claim(part.supernet(new_prefix=length), Use.SITE)]


def at(address: str, use: Use) -> list[Claim]:
    """Return the claims of an address and of its site; none if it is invalid or of the host's own link."""
    try:
        single = ip_network(address)
    except ValueError:
        return []
    if single.is_loopback or single.is_link_local or single.is_unspecified:
        return []
    around = site(single)
    if use in _PASSING:  # it comes and goes, and routes must not change with it
        around = [each._replace(use=use) for each in around]
    return [Claim(single, use), *around]


@functools.lru_cache(maxsize=1 << 14)
def reported(entry: NodeSubnet) -> Claim | None:
    """Return the claim that a node has reported, or None if this release can't read it."""
    try:
        return Claim(ip_network(entry.subnet), Use(entry.use or (Use.LINK if entry.link else Use.ROUTE)))
    except ValueError:
        return None


def conflict(subnets: Iterable[IPNetwork], claims: Iterable[Claim]) -> Claim | None:
    """Return the narrowest firm claim that overlaps a network with these subnets, or None."""
    wanted = list(subnets)
    hidden = [claim for claim in claims if claim.is_firm and any(map(claim.overlaps, wanted))]
    return min(hidden, key=lambda claim: (claim.subnet.num_addresses, str(claim)), default=None)
