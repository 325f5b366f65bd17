"""Derives from the cluster's records who may connect to a sandbox. It does no I/O."""

import functools
from collections import defaultdict
from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field
from ipaddress import ip_address, ip_network

from cluster.extensions.network_policy import EVERYBODY, Rule, called, rules
from cluster.networks.drivers import OVERLAY
from cluster.protocol.dataplane import address6_for, mac_for
from cluster.values.ports import Protocol
from netplane.model import SandboxRecord
from netplane.networks.records import ClusterRecords, bare
from netplane.rules.host import link_local_of

NODES, KIN = WALL = "nodes", "kin"
"""These sets hold the IPv4 addresses of all who pass the wall: the nodes, and the tasks that `kin_of` names.
The wall lists who may pass, so a stranger is kept out even before this node has heard of it."""
TRUSTED = "trusted"
"""This set holds the nodes and tasks to which a policy opens every port."""


@dataclass(frozen=True)
class Shape:
    """A shape is what a filter's rules are made of; it stays while tasks come and go.

    `rules`: none leaves all ports open. `entrances`: the links, by number, through which a sender outside
    `subnets` can only have come by a published port. `wall`: the link in the ingress network, or 0.
    """

    rules: tuple[Rule, ...] = ()
    entrances: tuple[int, ...] = ()
    subnets: tuple[str, ...] = ()
    ipv6: bool = False
    wall: int = 0


@dataclass(frozen=True)
class Filter:
    """A filter says what a sandbox lets in. `sets` has addresses of both families, by the set's name."""

    shape: Shape
    sets: Mapping[str, frozenset[str]] = field(default_factory=dict)


def callers_set(number: int) -> str:
    """Return the name of the set that holds the callers of a rule, by its place among the rules."""
    return f"callers_{number}"


def admits_udp(held: Filter, client: str, port: int) -> bool:
    """Return whether a policy lets in a client's datagrams to a port. One from outside the sandbox's subnets
    is taken to have come by a published port, if there is a way for that."""
    shape, address = held.shape, ip_address(client)
    if client in held.sets[TRUSTED]:
        return True
    inside = address.is_link_local or any(address in ip_network(each, strict=False) for each in shape.subnets)
    return (bool(shape.entrances) and not inside) or any(
        rule.protocol is Protocol.UDP
        and rule.first <= port <= rule.last
        and (EVERYBODY in rule.callers or client in held.sets[callers_set(number)])
        for number, rule in enumerate(shape.rules)
    )


def loses_udp_callers(before: Filter, after: Filter) -> bool:
    """Return whether a UDP rule has lost a caller between two filters of the same shape."""
    return any(
        not before.sets[callers_set(number)] <= after.sets[callers_set(number)]
        for number, rule in enumerate(after.shape.rules)
        if rule.protocol is Protocol.UDP and EVERYBODY not in rule.callers
    )


def kin_of(records: ClusterRecords, sandbox: SandboxRecord) -> set[str]:
    """Return the services whose tasks a sandbox reaches through the ingress network, and is reached by.

    These are its own, and those of its stack that are in one of its other networks. They reach each other
    anyway, and many a program tells its peers the address of its first link, which is in the ingress network.
    """
    stack = records.stack_of(sandbox)
    networks = (each.network_id for each in sandbox.interfaces if stack and not each.ingress)
    neighbours = (service for each in networks for service in records.services(each))
    return {sandbox.spec.service_id, *(each.service_id for each in neighbours if each.stack == stack)}


@functools.lru_cache(1 << 14)
def _ipv6_of(subnet6: str, address: str) -> tuple[str, str]:
    """Return the IPv6 addresses of whoever has an IPv4 address in an overlay: its own and its link's."""
    return bare(address6_for(subnet6, address)), link_local_of(mac_for(address))


class Filters:
    """This class computes sandboxes' filters for one state of the records, and caches what they share."""

    def __init__(self, records: ClusterRecords) -> None:
        self._records = records
        self._addresses: dict[tuple[str, str], frozenset[str]] = {}
        self._kin: dict[tuple[str, tuple[str, ...]], frozenset[str]] = {}
        self._callers: dict[tuple[str, str], dict[str, list[str]]] = {}

    def of(self, sandbox: SandboxRecord) -> Filter | None:
        """Return a sandbox's filter; None if it lets everything in."""
        records = self._records
        service = records.service_of(sandbox)
        stack = records.stack_of(sandbox)
        text = service.allow if service is not None else sandbox.spec.allow
        ingress = next((each for each in sandbox.interfaces if each.ingress), None)
        policy = rules(text)
        if not policy and ingress is None:
            return None
        ipv6 = any(each.address6 for each in sandbox.interfaces)
        wall, sets = (0, {}) if ingress is None else (ingress.index, self._wall(sandbox, ingress.network_id))
        if not policy:
            return Filter(Shape(ipv6=ipv6, wall=wall), sets)
        sets[TRUSTED] = self._trusted(sandbox, "" if ingress is None else ingress.network_id)
        for number, rule in enumerate(policy):
            if EVERYBODY not in rule.callers:
                sets[callers_set(number)] = self._named(sandbox, stack, rule)
        subnets = (cidr for each in sandbox.interfaces for cidr in (each.cidr, each.cidr6, *each.neighbours))
        return Filter(Shape(policy, self._entrances(sandbox), tuple(filter(None, subnets)), ipv6, wall), sets)

    def teams(self, sandboxes: Iterable[SandboxRecord]) -> frozenset[str]:
        """Return the addresses from which teams' tasks reach this node: all of those among its `sandboxes`,
        and of those elsewhere the ones in the ingress network, where the node has an address, too."""
        records = self._records
        if not records.teams:
            return frozenset()
        here = frozenset(
            address
            for sandbox in sandboxes
            if records.team_of(sandbox)
            for each in sandbox.interfaces
            if not each.kind
            for address in (each.address, each.address6, link_local_of(each.mac) if each.address6 else "")
            if address
        )
        ingress = (each.id for each in records.networks.values() if each.ingress)
        services = (each for id in ingress for each in records.services(id) if each.stack in records.teams)
        return here.union(*(self._tasks(each.network_id, each.service_id) for each in services))

    def _entrances(self, sandbox: SandboxRecord) -> tuple[int, ...]:
        """Return the links by which published ports are reached: nothing else is routed into an overlay."""
        networks = self._records.networks
        return tuple(
            each.index
            for each in sandbox.interfaces
            if (each.network_id in networks and networks[each.network_id].driver == OVERLAY)
            or (sandbox.sandbox.ports and not each.kind)
        )

    def _wall(self, sandbox: SandboxRecord, ingress: str) -> dict[str, frozenset[str]]:
        records, key = self._records, (sandbox.spec.service_id, sandbox.networks)
        if key not in self._kin:
            kin = kin_of(records, sandbox)
            self._kin[key] = frozenset(address for id in kin for address in records.addresses((ingress, id)))
        return {NODES: records.node_addresses(ingress), KIN: self._kin[key]}

    def _trusted(self, sandbox: SandboxRecord, ingress: str) -> frozenset[str]:
        """Return the addresses of the service's own tasks, and those by which nodes reach it."""
        nodes = self._records.node_addresses(ingress)
        bridges = (
            way for each in sandbox.interfaces if not each.kind for way in (each.gateway, each.gateway6)
        )
        known = filter(None, map(self._records.networks.get, sandbox.networks))
        subnets = (subnet for each in known if each.internal for subnet in (*each.subnets, *each.subnets6))
        internal = (bare(each.gateway) for each in subnets)  # the sandbox has no route by these
        own = (self._tasks(each, sandbox.spec.service_id) for each in sandbox.networks)
        return self._both(ingress, nodes).union(filter(None, (*bridges, *internal)), *own)

    def _named(self, sandbox: SandboxRecord, stack: str, rule: Rule) -> frozenset[str]:
        return frozenset().union(
            *(
                self._tasks(network_id, service_id)
                for network_id in sandbox.networks
                for caller in rule.callers
                for service_id in self._by_caller(network_id, stack).get(caller, ())
            )
        )

    def _by_caller(self, network_id: str, stack: str) -> Mapping[str, list[str]]:
        """Return the ids of a network's services, by what the rules of a stack call them."""
        if (network_id, stack) not in self._callers:
            grouped = self._callers[network_id, stack] = defaultdict(list)
            for service in self._records.services(network_id):
                for caller in called(service.name, service.stack, stack):
                    grouped[caller].append(service.service_id)
        return self._callers[network_id, stack]

    def _tasks(self, network_id: str, service_id: str) -> frozenset[str]:
        key = network_id, service_id
        if key not in self._addresses:
            self._addresses[key] = self._both(network_id, self._records.addresses(key))
        return self._addresses[key]

    def _both(self, network_id: str, addresses: Iterable[str]) -> frozenset[str]:
        """Return IPv4 addresses of a network with the IPv6 ones that their holders have, link-local too."""
        four = [bare(each) for each in addresses]
        network = self._records.networks.get(network_id)
        if network is None or not network.subnets6 or network.driver != OVERLAY:
            return frozenset(four)
        return frozenset(four).union(*(_ipv6_of(network.subnets6[0].subnet, each) for each in four))
