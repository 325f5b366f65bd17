"""Which routes and routing rules a host has for Shoal's bridges. Pure.

The table `main` gets only what the host's own traffic may take: addresses that nothing outside claims. What
belongs to containers is marked (`netplane.rules.marks`), and finds every subnet in the table NETWORKS.
"""

from collections.abc import Collection, Iterator, Sequence
from ipaddress import IPv4Network, ip_network

from cluster.objects.claims import Claim, Use
from netplane.kernel.routing import (
    KERNEL,
    LOCAL,
    MAIN,
    NETWORKS,
    OWN_ADDRESS,
    SHOAL,
    UNDERLAY,
    IPAddress,
    IPNetwork,
    Route,
    Rule,
)
from netplane.model import Segment
from netplane.networks.overlay import is_overlay

MARK_MASK, INWARD, OUTWARD = 0x8C000000, 0x84000000, 0x88000000
"""A packet with these bits goes into one of Shoal's networks, or by the host's own routes. Other programs
(kube-proxy, Tailscale, wg-quick) use lower bits."""

_EARLY, _BEFORE_MAIN, _LAST = 5348, 32765, 32768
_METRIC = {4: 0, 6: 256}  # as the kernel gives a link's subnet


def fixed_rules(version: int, proxy_user: int) -> set[Rule]:
    """Return the rules that every node has for an IP version. `proxy_user` runs the HTTP proxy."""
    rules = {
        Rule(version, _EARLY, NETWORKS, INWARD, MARK_MASK),
        Rule(version, _BEFORE_MAIN, UNDERLAY, OUTWARD, MARK_MASK),
        # A socket needs some route before its packets can be marked.
        Rule(version, _LAST, NETWORKS),
    }
    if version == 4:
        rules.add(Rule(4, _EARLY, NETWORKS, 0, MARK_MASK, user=proxy_user))
        # Clients of published ports on loopback: the kernel routes them anew before they are marked.
        rules.add(Rule(4, _EARLY, NETWORKS, source=IPv4Network("127.0.0.0/8")))
    return rules


def subnets(segment: Segment) -> list[tuple[IPNetwork, str]]:
    """Return the subnets in which a bridge has an address, each with that address."""
    both = (*segment.subnets, (segment.subnet6, segment.gateway6))
    return [(subnet, own) for subnet, own in both if subnet is not None and own]


def bridge_routes(segment: Segment, used: Collection[IPAddress], claims: Sequence[Claim]) -> set[Route]:
    """Return a bridge's routes. `used` are the addresses that answer behind it."""
    return {
        route for subnet, own in subnets(segment) for route in _routes(segment, subnet, own, used, claims)
    }


def _routes(
    segment: Segment, subnet: IPNetwork, own: str, used: Collection[IPAddress], claims: Sequence[Claim]
) -> Iterator[Route]:
    source = own if subnet.version == 4 else ""
    whole = Route(NETWORKS, subnet, segment.index, KERNEL, source=source, metric=_METRIC[subnet.version])
    yield whole
    near = [claim for claim in claims if claim.overlaps(subnet)]
    lost = [claim.subnet for claim in near if _prevails(claim, segment, subnet)]
    single = ip_network(own)
    hidden = any(single.network_address in each for each in lost)
    yield Route(NETWORKS if hidden else LOCAL, single, segment.index, KERNEL, OWN_ADDRESS, source)
    if is_whole(segment, near):
        yield whole._replace(table=MAIN)
        return
    source = "" if hidden else source  # the main table takes no source that is not the host's
    for address in used:
        if address in subnet and not any(address in each for each in lost):
            yield whole._replace(table=MAIN, subnet=ip_network(address), protocol=SHOAL, source=source)


def is_whole(segment: Segment, claims: Sequence[Claim]) -> bool:
    """Return whether the host reaches all of a network's subnet, given the claims that overlap it.

    A local bridge may have addresses that Shoal did not give out. In an overlay nobody can use such.
    """
    return not claims and not is_overlay(segment.bridge)


def _prevails(claim: Claim, segment: Segment, subnet: IPNetwork) -> bool:
    """Whether a claim wins over an address that is in use. Hosts depend on reaching the containers of their
    local bridges, so there only a link, a route or a node inside the subnet does."""
    return is_overlay(segment.bridge) or (
        claim.use not in (Use.SITE, Use.NAME_SERVER) and claim.subnet.prefixlen >= subnet.prefixlen
    )


def own_address_rules(segment: Segment, routes: Collection[Route]) -> set[Rule]:
    """Return the rules by which a network still reaches the bridge's addresses that the host has given up."""
    return {
        Rule(each.subnet.version, _EARLY, NETWORKS, destination=each.subnet, incoming=segment.bridge)
        for each in routes
        if (each.table, each.kind) == (NETWORKS, OWN_ADDRESS)
    }


def underlay_routes(foreign: Sequence[Route], networks: Collection[IPNetwork]) -> set[Route]:
    """Return the routes by which the host would reach the networks' addresses without Shoal."""
    return {
        each._replace(table=UNDERLAY, protocol=SHOAL)
        for each in foreign
        if any(each.subnet.version == subnet.version and each.subnet.overlaps(subnet) for subnet in networks)
    }
