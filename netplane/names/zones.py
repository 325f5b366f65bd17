"""Builds each network's DNS zone from records and sandboxes, and caches it until they change."""

import dataclasses
import errno
import functools
import ipaddress
import logging
import socket
from collections import defaultdict
from collections.abc import Callable, Collection, Iterable, Mapping, Sequence

from msgspec import structs

from cluster.protocol.dataplane import DataplaneChanges, EndpointRecord, PublishedPort
from cluster.values.addresses import ip_or_none, is_loopback
from cluster.values.container_ids import SHORT_ID_LENGTH, container_id
from netplane.kernel import netns
from netplane.model import Interface, SandboxRecord, Segment, is_internal
from netplane.names.dns import upstream
from netplane.names.dns.server import ResolverConfig
from netplane.names.dns.upstream import Servers
from netplane.names.dns.zone import (
    EMPTY,
    Resident,
    Tiers,
    Zone,
    build_services,
    by_service,
    containers_part,
    merge,
    own_parts,
    prefix_of,
    real_names,
    service_part,
)
from netplane.networks.records import ClusterRecords, Touched, bare

log = logging.getLogger("shoal.netplane")


class Names:
    """This class holds the DNS zones of every network that this node knows."""

    def __init__(
        self,
        records: ClusterRecords,
        sandboxes: Mapping[str, SandboxRecord],
        network_name: Callable[[str], str],
        withdrawn: Collection[str],
        bridges: Callable[[], Iterable[Segment]] = tuple,
        host_servers: Callable[[], tuple[str, ...]] = tuple,
        outside_servers: Callable[[], Collection[object]] = tuple,
    ) -> None:
        """Args: bridges: returns the bridges of the local networks. host_servers: returns the host's DNS
        servers. outside_servers: returns the addresses of those that are outside Shoal's networks.
        """
        self._outside_servers = outside_servers
        self._host_servers = host_servers
        self._records = self._applied = records
        self._bridges = bridges
        self._warned: set[tuple[str, str]] = set()  # server, network
        self._sandboxes = sandboxes
        self._name_of = network_name
        self._withdrawn = withdrawn
        self._zones: dict[str, Zone] = {}
        self._parts: defaultdict[str, dict[str, Zone]] = defaultdict(
            dict
        )  # network id → service id → its part
        # By network id: its parts by (stack, real names only), for as long as its zone is the same.
        self._chosen: dict[str, dict[tuple[str | None, bool], Zone]] = {}
        self._own: dict[str, dict[str, tuple[Zone, Zone]]] = {}  # by network id and task id
        self.generation = 0
        """This version rises whenever an answer may have changed."""

    def use_saved(self, saved: DataplaneChanges) -> None:
        """Answer from the records of an earlier run, until `use_applied`. A restarted node applies them only
        when its agent starts, and must not deny the cluster's names meanwhile."""
        self._records = ClusterRecords()
        touched = self._records.apply(saved)
        self.forget(touched.networks, touched)

    def use_applied(self) -> None:
        """Answer from the records that the node applies, now that they are complete."""
        if self._records is not self._applied:
            self._records = self._applied
            self._parts.clear()
            self.forget({*self._zones, *self._own})

    def _network_name(self, network_id: str) -> str:
        saved = self._records.networks.get(network_id) if self._records is not self._applied else None
        return self._name_of(network_id) if saved is None else saved.name

    def forget(self, networks: Iterable[str], touched: Touched | None = None) -> None:
        """Invalidate the zones of these networks; they are rebuilt on the next query.

        Args: touched: what changed in the cluster's records; None if only this node's sandboxes changed.
        """
        self.generation += 1
        for network_id in networks:
            self._zones.pop(network_id, None)
            self._chosen.pop(network_id, None)
            self._own.pop(network_id, None)
        if touched is None:
            return
        for network_id in touched.whole:
            self._parts.pop(network_id, None)
        # The ingress network's records hold the published ports of services in all networks.
        for service_id in {service_id for _, service_id in touched.services}:
            for network_id, parts in self._parts.items():
                if parts.pop(service_id, None) is not None:
                    self._zones.pop(network_id, None)
                    self._chosen.pop(network_id, None)

    def zone(self, network_id: str) -> Zone:
        """Return the zone of a network."""
        zone = self._zones.get(network_id)
        if zone is None:
            residents = self._residents(self._sandboxes.values(), network_id)
            name, prefix6 = self._network_name(network_id), prefix_of(self._subnet6(network_id))
            tasks = by_service(self._records.endpoints(network_id))
            containers = [_with_short_id(each) for each in tasks.pop("", ())]
            alone = containers_part(name, containers, residents, prefix6)
            parts = self._brought_up(network_id, name, prefix6, tasks)
            zone = self._zones[network_id] = merge((alone, *parts))
        return zone

    def preferred(self, networks: Sequence[str], stack: str) -> Tiers:
        """Return the zones that take precedence for a client: the real names of its stack's services, and the
        stack's other names. In a cluster with teams the real names of all services follow, so that no alias
        takes another team's clients."""
        chosen: list[tuple[str | None, bool]] = [(stack, True), (stack, False)] if stack else []
        if self._records.teams:
            chosen.append((None, True))
        return [[self._choose(each, whose, real=real) for each in networks] for whose, real in chosen]

    def own(self, networks: Sequence[str], task_id: str) -> Tiers:
        """Return what its service's names mean in a task with early discovery; it precedes `preferred`."""
        return list(zip(*(self._own_parts(each, task_id) for each in networks), strict=True))

    def _own_parts(self, network_id: str, task_id: str) -> tuple[Zone, Zone]:
        own = self._records.endpoint(network_id, task_id)
        service = self._records.service((network_id, own.service_id)) if own is not None else None
        if own is None or service is None or not own.early:
            return EMPTY, EMPTY
        cached = self._own.setdefault(network_id, {})
        if task_id not in cached:
            stack = self._choose(network_id, service.stack, real=False) if service.stack else EMPTY

            def namesakes(name: str) -> list[bytes]:
                key = name.lower().encode()
                own_addresses = self._parts[network_id].get(own.service_id, EMPTY).names.get(key, ())
                return [each for each in stack.names.get(key, ()) if each not in own_addresses]

            endpoints = list(self._records.tasks((network_id, own.service_id)))
            name, prefix6 = self._network_name(network_id), prefix_of(self._subnet6(network_id))
            cached[task_id] = own_parts(name, service, endpoints, own, namesakes, prefix6)
        return cached[task_id]

    def _choose(self, network_id: str, stack: str | None, *, real: bool) -> Zone:
        """Return the part of a network's zone that is a stack's; None: that of all services."""
        chosen = self._chosen.setdefault(network_id, {})
        if (stack, real) not in chosen:
            self.zone(network_id)  # which brings the parts up
            name, parts = self._network_name(network_id), self._parts[network_id]
            services = [each for each in self._records.services(network_id) if stack in (None, each.stack)]
            if real:
                claims = [real_names(parts[each.service_id], each.name, name) for each in services]
            else:
                tasks = (each for each in self._sandboxes.values() if self._records.stack_of(each) == stack)
                prefix6 = prefix_of(self._subnet6(network_id))
                claims = [containers_part(name, (), self._residents(tasks, network_id), prefix6)]
                claims += [parts[each.service_id] for each in services]
            chosen[stack, real] = merge(claims)
        return chosen[stack, real]

    def _brought_up(
        self, network_id: str, name: str, prefix6: bytes, tasks: Mapping[str, list[EndpointRecord]]
    ) -> Collection[Zone]:
        """The parts of all services of a network; those that were forgotten are made anew."""
        services = {each.service_id: each for each in self._records.services(network_id)}
        parts = self._parts[network_id]
        missing = (services.keys() | tasks.keys()) - parts.keys()
        ports = self._ports(missing)
        for service_id in missing:
            service, endpoints = services.get(service_id), tasks.get(service_id, ())
            serving = self._records.reachable((network_id, service_id), self._withdrawn)
            by_id = containers_part(name, (), map(_by_short_id, endpoints), prefix6)
            part = merge((by_id, service_part(name, service, _members(endpoints, serving), serving, prefix6)))
            if service is not None and service_id in ports:
                takes = functools.partial(self._takes, frozenset(serving))
                built = build_services(name, [service], endpoints, ports, takes)
                part = dataclasses.replace(part, services=built)
            parts[service_id] = part
        return parts.values()

    def _subnet6(self, network_id: str) -> str:
        record = self._records.networks.get(network_id)
        return record.subnets6[0].subnet if record is not None and record.subnets6 else ""

    def _ports(self, services: Collection[str]) -> dict[str, tuple[PublishedPort, ...]]:
        """The published ports of these services, as the ingress network's records have them."""
        return {
            service_id: record.ports
            for network in self._records.networks.values()
            if network.ingress
            for service_id in services
            if (record := self._records.service((network.id, service_id))) is not None and record.ports
        }

    def _takes(self, reachable: Collection[str], endpoint: EndpointRecord) -> bool:
        """A task that stops may still have the address of the one that is meant."""
        stays = endpoint.unready or (endpoint.serving and endpoint.task_id not in self._withdrawn)
        return stays and bare(endpoint.address) in reachable

    def _residents(self, records: Iterable[SandboxRecord], network_id: str) -> list[Resident]:
        """A host name that the records have for a task's service means what they say, as on other nodes."""
        named = {(each.service_id, each.hostname) for each in self._records.endpoints(network_id)}
        residents = []
        for record in records:
            spec = record.spec
            recorded = spec.hostname if (spec.service_id, spec.hostname) in named else ""
            residents += [
                Resident(each.address, _names_in(record, network_id, but=recorded), each.address6)
                for each in record.interfaces
                if each.network_id == network_id
            ]
        return residents

    def sight(self, record: SandboxRecord) -> ResolverConfig:
        """Return a sandbox's DNS configuration. Names are not resolved in the ingress network."""

        @functools.lru_cache(1)
        def chosen(host: tuple[str, ...]) -> Servers:
            addresses = servers_of(record, host)
            return Servers(
                addresses,
                inside=any(_within(record, each) or _by_own_routes(record, each) for each in addresses),
            )

        networks = served_networks(record)
        return ResolverConfig(
            networks=networks,
            links=links_of(record),
            preferred=lambda: [
                *self.own(networks, record.spec.task_id),
                *self.preferred(networks, self._records.stack_of(record)),
            ],
            servers=lambda: chosen(self._host_servers()),
            make_socket=functools.partial(self._socket_towards, record),
        )

    async def _socket_towards(
        self, record: SandboxRecord, server: str, family: int, kind: int
    ) -> socket.socket:
        """A socket in the host's namespace; in the sandbox's if only that reaches the server. Raises OSError
        for one in a network that the sandbox is not in: the host reaches all of them, its packets don't."""
        by_own_routes = _by_own_routes(record, server)
        if (
            not by_own_routes
            and _address(server) in self._outside_servers()
            and _means_the_hosts(record, server)
        ):
            return await upstream.host_socket(server, family, kind)
        if not by_own_routes and not _within(record, server):
            if network_id := self._behind_a_wall(server):
                self._warn(record, server, network_id)
                raise OSError(errno.EHOSTUNREACH, "in a network that the container is not in")
            return await upstream.host_socket(server, family, kind)
        path = record.sandbox.netns
        if path is None:
            return await upstream.host_socket(server, family, kind)
        return await netns.inside(path, lambda: socket.socket(family, kind | socket.SOCK_NONBLOCK))

    def _behind_a_wall(self, server: str) -> str:
        """The network of this node whose other members alone reach a server, by id; "" if there is none.

        A network's gateway is the host itself, which every container may ask.
        """
        address = _address(server)
        if address is None or self._opened_to_all(address):
            return ""
        for network_id, subnet, gateway in self._subnets():
            if address in ipaddress.ip_network(subnet, strict=False):
                return network_id if not gateway or address != _address(gateway) else ""
        return ""

    def _subnets(self) -> Iterable[tuple[str, str, str]]:
        """(network id, subnet, the host's own address in it) of all networks of this node that have walls."""
        for segment in self._bridges():
            for subnet, gateway in segment.subnets:
                yield segment.network_id, str(subnet), gateway
            if segment.subnet6 is not None:
                yield segment.network_id, str(segment.subnet6), segment.gateway6
        for record in self._records.networks.values():
            if record.driver == "overlay":
                for each in (*record.subnets, *record.subnets6):
                    yield record.id, each.subnet, bare(each.gateway)

    def _opened_to_all(self, address: ipaddress.IPv4Address | ipaddress.IPv6Address) -> bool:
        """Whether a container here publishes a name server at its own address, in the mode for that."""
        return any(
            (each.direct and address == _address(each.address))
            or (each.direct6 and address == _address(each.address6))
            for record in self._sandboxes.values()
            if any(port.target == upstream.PORT for port in record.sandbox.ports)
            for each in record.interfaces
        )

    def _warn(self, record: SandboxRecord, server: str, network_id: str) -> None:
        if (server, network_id) in self._warned:
            return
        self._warned.add((server, network_id))
        log.warning(
            "name server %s of container %s is not asked: it is in network %s, which the container is not in",
            server,
            record.sandbox.id[:12],
            self._network_name(network_id),
        )


def _members(endpoints: Sequence[EndpointRecord], reachable: Iterable[str]) -> list[EndpointRecord]:
    """Return a service's tasks as their host names see them.

    A host name leads to its task before that is ready, also without early discovery: the members of a
    cluster get healthy only once they have met. Of several tasks with one host name, those that the
    service's name avoids, as on a silent node, are left out.
    """
    meant = set(reachable)
    held = {each.hostname for each in endpoints if each.hostname and bare(each.address) in meant}

    def member(task: EndpointRecord) -> EndpointRecord:
        if task.serving and task.hostname in held and bare(task.address) not in meant:
            return structs.replace(task, hostname="")
        is_awaited = task.hostname and not task.serving and not task.early
        return structs.replace(task, unready=True) if is_awaited else task

    return [member(each) for each in endpoints]


def _by_short_id(task: EndpointRecord) -> Resident:
    """The short id is a task's host name unless it has another."""
    return Resident(bare(task.address), (container_id(task.task_id)[:SHORT_ID_LENGTH],))


def _with_short_id(container: EndpointRecord) -> EndpointRecord:
    """A standalone container's record has its id in place of a task's."""
    return structs.replace(container, aliases=(*container.aliases, container.task_id[:SHORT_ID_LENGTH]))


def served_networks(record: SandboxRecord) -> tuple[str, ...]:
    """Return the networks in which a sandbox resolves names."""
    return tuple(each.network_id for each in record.interfaces if not each.ingress)


def links_of(record: SandboxRecord) -> dict[bytes, bytes]:
    """Return a sandbox's container links: alias → the other container's name, both lower-case."""
    links: dict[bytes, bytes] = {}
    for attachment in record.spec.attachments:
        for link in attachment.links:
            name, _, alias = link.partition(":")
            name = name.lstrip("/")
            links[(alias or name).lower().encode()] = name.lower().encode()
    return links


def servers_of(record: SandboxRecord, host: tuple[str, ...]) -> tuple[str, ...]:
    """Return a sandbox's upstream DNS servers: the user's, else the host's. An internal sandbox gets only
    servers in its own networks, so that DNS queries can't carry data out."""
    servers = record.spec.dns.servers or host
    if is_internal(record.interfaces):
        return tuple(server for server in servers if _within(record, server))
    return servers


def _means_the_hosts(record: SandboxRecord, server: str) -> bool:
    """Whether the address of a name server of the host's means that server to a sandbox, though a network
    may have it too. It does not on a LAN that the sandbox is on, or if the user named a neighbour."""
    named = bool(record.spec.dns.servers)
    direct = [each for each in record.interfaces if each.kind or (named and not each.ingress)]
    return not is_internal(record.interfaces) and not _on_links(direct, server)


def _by_own_routes(record: SandboxRecord, server: str) -> bool:
    """Whether queries to a server must follow the sandbox's routes, which may lead into a tunnel.

    A stub resolver of the host can only be asked from the host.
    """
    return record.spec.own_routes and (bool(record.spec.dns.servers) or not is_loopback(server))


def _within(record: SandboxRecord, server: str) -> bool:
    """Whether a server is in one of the sandbox's networks, and only from there to be reached."""
    return _on_links(record.interfaces, server)


def _on_links(interfaces: Iterable[Interface], server: str) -> bool:
    address = _address(server)
    return address is not None and any(
        address in ipaddress.ip_network(cidr, strict=False)
        for each in interfaces
        for cidr in (each.cidr, each.cidr6, *each.neighbours)
        if cidr
    )


def _address(server: str) -> ipaddress.IPv4Address | ipaddress.IPv6Address | None:
    """None for whatever else the host's resolv.conf says: asking it will fail."""
    return ip_or_none(server.partition("%")[0])


def _names_in(record: SandboxRecord, network_id: str, *, but: str) -> tuple[str, ...]:
    spec = record.spec
    names: dict[str, None] = {}
    for attachment in spec.attachments:
        # A task's aliases are its service's, and come with the records.
        own_aliases = () if spec.service_id else attachment.aliases
        if attachment.network_id == network_id or len(spec.attachments) == 1:
            names.update(dict.fromkeys((*attachment.names, *own_aliases)))
    names.update(dict.fromkeys((spec.hostname, spec.id[:SHORT_ID_LENGTH])))
    return tuple(name for name in names if name and name != but)
