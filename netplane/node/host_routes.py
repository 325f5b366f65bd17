"""The host's routes into Shoal's networks are kept as `netplane.networks.route_plan` wants them."""

import asyncio
import contextlib
import errno
import logging
import time
from collections.abc import Callable, Collection, Mapping, Sequence
from ipaddress import ip_address, ip_network

from cluster.objects.claims import Claim, Use
from cluster.values.addresses import is_ip
from netplane.errors import NetworkError
from netplane.kernel import routing, sysctl
from netplane.kernel.netlink.wire import NetlinkError, NetlinkSocket
from netplane.kernel.routing import Route, Rule
from netplane.model import Interface, Segment
from netplane.networks import route_plan
from netplane.networks.claims import Surroundings, surroundings
from netplane.networks.drivers.addressing import name_servers
from netplane.networks.local import LocalNetworks
from netplane.networks.overlay import is_overlay, with_ipv6
from netplane.node.work import Work
from netplane.relays.http_launch import USER as PROXY_USER

log = logging.getLogger("shoal.netplane")

_LOOK_SECONDS = 10.0
_REST_SECONDS = 0.2
_DONE_ALREADY = (errno.EEXIST, errno.ESRCH, errno.ENOENT, errno.EADDRNOTAVAIL)
_LINK_IS_AWAY = (errno.ENODEV, errno.ENETDOWN)  # its repair brings the routes too


class HostRoutes:
    """The routes and routing rules of the node's bridges. Run its blocking methods in the worker thread.

    Bridges that an earlier run left keep their routes until the node knows their networks again.
    """

    def __init__(
        self,
        host: NetlinkSocket,
        work: Work,
        local: LocalNetworks,
        segments: Callable[[], Sequence[Segment]],
        nodes: Callable[[], Collection[str]],
        virtual_ips: Callable[[], Collection[str]],
    ) -> None:
        """Args: nodes: returns the addresses of the cluster's nodes. virtual_ips: returns the addresses in
        the ingress network at which the host reaches HTTP services."""
        self._host = host
        self._work = work
        self._local = local
        self._segments = segments
        self._nodes = nodes
        self._virtual_ips = virtual_ips
        self._bridges: dict[str, tuple[Segment, list[Claim], set[Route]]] = {}
        """By network id: the segment, the claims that overlap it, and the routes that it was given."""
        self._routed_virtual_ips: set[str] = set()

    def apply(self) -> None:
        """Read the host's claims, and bring all routes and rules in line. Raises NetworkError."""
        segments = self._segments()
        seen = surroundings(self._host, [each.index for each in segments])
        claims = [
            *seen.claims(),
            *(Claim(ip_network(each), Use.NODE) for each in self._nodes() if is_ip(each)),
        ]
        self._local.name_servers = name_servers(claims)
        versions = (4, 6) if sysctl.has_ipv6() else (4,)
        everybodys = list(routing.all_rules(self._host))
        first = {version: route_plan.first_priority(version, everybodys) for version in (4, 6)}
        rules = {rule for each in versions for rule in route_plan.fixed_rules(each, PROXY_USER, first[each])}
        bridges, wanted, present = {}, set[Route](), set[Route]()
        virtual = set(self._virtual_ips())
        for segment in segments:
            subnets = [subnet for subnet, _ in route_plan.subnets(segment)]
            near = [claim for claim in claims if any(map(claim.overlaps, subnets))]
            used = [
                *seen.neighbours.get(segment.index, ()),
                *map(ip_address, virtual if segment.ingress else ()),
            ]
            routes = route_plan.bridge_routes(segment, used, near)
            bridges[segment.network_id] = segment, near, routes
            rules |= route_plan.own_address_rules(segment, routes, first)
            wanted |= routes
            present |= {each for each in seen.routes if _is_managed(each, segment)}
        self._bridges, self._routed_virtual_ips = bridges, virtual
        unknown = set(seen.bridges.values()) - {each.bridge for each in segments}
        held = {rule for rule in routing.rules(self._host) if rule.incoming not in unknown}
        self._add(wanted - present, rules - held)
        self._delete(present - wanted, held - rules)
        self._copy_underlay(seen, wanted)

    def update(self, addresses: Mapping[str, Collection[str]]) -> None:
        """Follow these addresses, by network id, which may have come or left; in the ingress network, the
        virtual IPs, too. The network's other addresses are not looked at. Raises NetworkError."""
        for network_id in filter(self._by_address, addresses):
            segment, claims, before = self._bridges[network_id]
            named, virtual = set(addresses[network_id]), set[str]()
            if segment.ingress:
                virtual = set(self._virtual_ips())
                named |= {each for one in named if ":" not in one for each in with_ipv6(segment, one)}
                named |= virtual ^ self._routed_virtual_ips
            changed = [ip_address(each) for each in named if each]
            used = [
                each
                for each in changed
                if str(each) in virtual or routing.is_neighbour(self._host, segment.index, each)
            ]
            wanted = route_plan.bridge_routes(segment, used, claims)
            unwanted = route_plan.bridge_routes(segment, changed, claims) - wanted
            self._add(wanted - before)
            self._delete(unwanted & before)
            if not wanted <= before or unwanted & before:
                self._bridges[network_id] = segment, claims, (before | wanted) - unwanted
            if segment.ingress:
                self._routed_virtual_ips = virtual

    async def follow(self, interfaces: Collection[Interface]) -> None:
        """Follow interfaces that were attached or detached. What fails is done at the next look."""
        addresses: dict[str, list[str]] = {}
        for each in interfaces:
            if self._by_address(each.network_id):
                addresses.setdefault(each.network_id, []).extend((each.address, each.address6))
        if addresses:
            try:
                await self._work.run(self.update, addresses)
            except NetworkError as error:
                log.warning("the host's routes to containers are changed later: %s", error)

    async def tend(self, looked: Callable[[], None] = lambda: None) -> None:
        """Follow the host's name servers, routes and routing rules, until cancelled.

        Args: looked: is called after each look.
        """

        def timed() -> float:
            began = time.thread_time()
            self.apply()
            return time.thread_time() - began

        took = 0.0
        with routing.rule_events() as events:
            while True:
                with contextlib.suppress(OSError):  # the time is over, or events were lost
                    async with asyncio.timeout(
                        max(_LOOK_SECONDS, 100 * took)
                    ):  # a million routes take seconds
                        await asyncio.get_running_loop().sock_recv(events, 1)
                await asyncio.sleep(max(_REST_SECONDS, 10 * took))  # rules come in groups
                routing.discard_events(events)
                try:
                    async with self._work.lock:
                        took = await self._work.run(timed)
                except NetworkError as error:
                    log.warning("the host's routes can't be checked, and will be tried again: %s", error)
                looked()

    def flaws(self, links: Collection[int] | None) -> dict[str, str]:
        """Describe the routes that others took from these bridges (None: from any), by network."""
        suspects = {
            network_id: (segment.bridge, routes)
            for network_id, (segment, _, routes) in self._bridges.items()
            if (links is None or segment.index in links) and segment in self._segments()
        }
        present = set(routing.routes(self._host)) if suspects else set()
        return {
            network_id: f"{bridge} lost its route to {min(str(each.subnet) for each in lost)}"
            for network_id, (bridge, routes) in suspects.items()
            if (lost := {each for each in routes - present if each.kind == routing.UNICAST})
        }

    def _by_address(self, network_id: str) -> bool:
        known = self._bridges.get(network_id)
        return known is not None and not route_plan.is_whole(known[0], known[1])

    def _add(self, routes: Collection[Route], rules: Collection[Rule] = ()) -> None:
        # An address must be the host's own before it is a route's source.
        ordered = sorted(routes, key=lambda each: each.kind != routing.OWN_ADDRESS)
        messages = [routing.route_message(each, add=True) for each in ordered]
        self._execute([*messages, *(routing.rule_message(each, add=True) for each in rules)])

    def _delete(self, routes: Collection[Route], rules: Collection[Rule] = ()) -> None:
        messages = [routing.route_message(each, add=False) for each in routes]
        self._execute([*messages, *(routing.rule_message(each, add=False) for each in rules)])

    def _execute(self, messages: Sequence[bytes]) -> None:
        if messages:
            self._host.execute(messages, "changing the host's routes", (*_DONE_ALREADY, *_LINK_IS_AWAY))

    def _copy_underlay(self, seen: Surroundings, own: Collection[Route]) -> None:
        networks = {each.subnet for each in (*own, *seen.routes) if each.table == routing.NETWORKS}
        foreign = [each for each in seen.foreign_routes() if each.table == routing.MAIN]
        wanted = route_plan.underlay_routes(foreign, networks)
        wanted |= route_plan.sourced_routes(foreign, seen.routes, own)
        present = {each for each in seen.routes if each.table == routing.UNDERLAY}
        try:
            # The kernel may take two routes that differ in a detail for one, so the old ones go first.
            self._delete(present - wanted)
            self._add(wanted - present)
        except NetlinkError as error:  # the host's network is just changing; no container depends on this
            log.debug("the host's own routes are copied later: %s", error)


def _is_managed(route: Route, segment: Segment) -> bool:
    """Whether a route is Shoal's to delete, unless it is wanted. What an admin added is not."""
    if route.link != segment.index or route.protocol not in (routing.KERNEL, routing.SHOAL):
        return False
    if route.table not in (routing.MAIN, routing.LOCAL, routing.NETWORKS):
        return False
    if route.table == routing.NETWORKS or route.protocol == routing.SHOAL:
        return True
    subnets = route_plan.subnets(segment)
    if route.table == routing.MAIN:
        return any(route.subnet == subnet for subnet, _ in subnets)
    if route.kind == routing.OWN_ADDRESS:
        return any(route.subnet == ip_network(own) for _, own in subnets)
    # The broadcast and anycast addresses of an overlay lead nowhere, and may be a machine's outside.
    return is_overlay(segment.bridge) and any(route.subnet.network_address in each for each, _ in subnets)
