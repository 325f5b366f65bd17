"""Which routes and routing rules a host has for Shoal's bridges. Pure.

The table `main` gets only what the host's own traffic may take: addresses that nothing outside claims. What
belongs to containers is marked (`netplane.rules.marks`), and finds every subnet in the table NETWORKS.
"""

from collections.abc import Collection, Iterator, Mapping, Sequence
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

_EARLY, _BEFORE_MAIN, _LAST = 32764, 32765, 32768
_METRIC = {4: 0, 6: 256}  # as the kernel gives a link's subnet


def first_priority(version: int, present: Collection[Rule]) -> int:
    """Return the priority that comes before all of other programs' rules that follow the table `local`.

    No fixed one does: a rule without a priority is put before the first. With Shoal's at 0 all such rules
    would get 0 and keep the order of their arrival, where wg-quick depends on the reverse. Any
    other that is lower than needed would put them before rules that they follow on a host without Shoal.
    """
    others = [each for each in present if each.version == version and each.table not in (NETWORKS, UNDERLAY)]
    local = min((each.priority for each in others if each.table == LOCAL), default=0)
    return min([_EARLY, *(each.priority - 1 for each in others if each.priority > local)])


def fixed_rules(version: int, proxy_user: int, first: int) -> set[Rule]:
    """Return the rules that every node has for an IP version. `proxy_user` runs the HTTP proxy."""
    rules = {
        Rule(version, first, NETWORKS, INWARD, MARK_MASK),
        Rule(version, _BEFORE_MAIN, UNDERLAY, OUTWARD, MARK_MASK),
        # A socket needs some route before its packets can be marked.
        Rule(version, _LAST, NETWORKS),
    }
    if version == 4:
        rules.add(Rule(4, first, NETWORKS, 0, MARK_MASK, user=proxy_user))
        # Clients of published ports on loopback: the kernel routes them anew before they are marked.
        rules.add(Rule(4, first, NETWORKS, source=IPv4Network("127.0.0.0/8")))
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
    # An IPv6 site leaves containers their addresses, but a subnet's first is often a router's.
    sites = [claim.subnet for claim in near if claim.use is Use.SITE and is_overlay(segment.bridge)]
    hidden = any(single.network_address in each for each in (*lost, *sites))
    yield Route(NETWORKS if hidden else LOCAL, single, segment.index, KERNEL, OWN_ADDRESS, source)
    if is_whole(segment, near):
        yield whole._replace(table=MAIN)
        return
    source = "" if hidden else source  # the main table takes no source that is not the host's
    for address in used:
        if address in subnet and not any(address in each for each in lost):
            yield whole._replace(table=MAIN, subnet=ip_network(address.packed), protocol=SHOAL, source=source)


def is_whole(segment: Segment, claims: Sequence[Claim]) -> bool:
    """Return whether the host reaches all of a network's subnet, given the claims that overlap it.

    A local bridge may have addresses that Shoal did not give out. In an overlay nobody can use such.
    """
    return not claims and not is_overlay(segment.bridge)


def _prevails(claim: Claim, segment: Segment, subnet: IPNetwork) -> bool:
    """Whether a claim wins over an address that is in use. Hosts depend on reaching the containers of their
    local bridges, so there only a link, a route or a node inside the subnet does."""
    if is_overlay(segment.bridge):
        return claim.is_firm
    return claim.use not in (Use.SITE, Use.NAME_SERVER) and claim.subnet.prefixlen >= subnet.prefixlen


def _given_up(routes: Collection[Route]) -> list[IPNetwork]:
    return [each.subnet for each in routes if (each.table, each.kind) == (NETWORKS, OWN_ADDRESS)]


def own_address_rules(segment: Segment, routes: Collection[Route], first: Mapping[int, int]) -> set[Rule]:
    """Return the rules for the bridge's addresses that the host has given up: the network still reaches
    them, and the host finds `sourced_routes`. `first` has the first priority of each IP version."""
    given_up = _given_up(routes)
    return {
        Rule(each.version, first[each.version], NETWORKS, destination=each, incoming=segment.bridge)
        for each in given_up
    } | {Rule(6, _BEFORE_MAIN, UNDERLAY, destination=each) for each in given_up if each.version == 6}


def sourced_routes(foreign: Sequence[Route], present: Sequence[Route], own: Collection[Route]) -> set[Route]:
    """Return routes with a source to the outside machines at IPv6 addresses that the host has given up.

    The bridge still has such an address, so the kernel would choose it as the source (RFC 6724, rule 1).
    """
    sourced = set()
    for single in (each for each in _given_up(own) if each.version == 6):
        address = single.network_address
        ways = [each for each in foreign if address in each.subnet]
        if not ways:
            continue
        way = min(ways, key=lambda each: (-each.subnet.prefixlen, each.metric))
        sources = [
            each.subnet.network_address
            for each in present
            if (each.table, each.kind, each.link, each.subnet.version) == (LOCAL, OWN_ADDRESS, way.link, 6)
            and not each.subnet.is_link_local
        ]
        source = way.source or str(min(sources, key=lambda each: int(each) ^ int(address), default=""))
        sourced.add(way._replace(table=UNDERLAY, subnet=single, protocol=SHOAL, source=source, metric=1))
    return sourced


def underlay_routes(foreign: Sequence[Route], networks: Collection[IPNetwork]) -> set[Route]:
    """Return the routes by which the host would reach the networks' addresses without Shoal."""
    return {
        each._replace(table=UNDERLAY, protocol=SHOAL)
        for each in foreign
        if any(each.subnet.version == subnet.version and each.subnet.overlaps(subnet) for subnet in networks)
    }
