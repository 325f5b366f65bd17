"""Holds the node's records of cluster networks, and derives backends from them without I/O."""

import ipaddress
from collections import defaultdict
from collections.abc import Collection, Iterable, Iterator, Mapping, MutableMapping, Sized
from dataclasses import dataclass, field, replace
from typing import TypeVar

from msgspec import structs

from cluster.extensions.http import HttpRoute
from cluster.extensions.publish import Policy
from cluster.networks.encryption import tunnel_address
from cluster.protocol.dataplane import (
    DataplaneChanges,
    EndpointRecord,
    NetworkRecord,
    PeerRecord,
    PublishedPort,
    ServiceRecord,
    port_name,
)
from cluster.protocol.usage import Trial
from cluster.rbac import Teams
from netplane.model import PortKey, Published, Routed, SandboxRecord
from netplane.networks.gaps import GapPhase, Gaps

K = TypeVar("K")
V = TypeVar("V", bound=Sized)


def bare(address: str) -> str:
    """Return an address without its prefix length."""
    return address.partition("/")[0]


ServiceKey = tuple[str, str]  # network id, service id


@dataclass
class Touched:
    """This lists what a batch may have changed, so that it can be applied incrementally."""

    networks: set[str] = field(default_factory=set)
    """Anything in these networks may have changed."""
    whole: set[str] = field(default_factory=set)
    """These networks need a full pass, because they or their nodes changed."""
    services: set[ServiceKey] = field(default_factory=set)
    addresses: set[tuple[str, str]] = field(default_factory=set)
    """These (network id, address) pairs may have moved or gone."""
    keys: bool = False
    """This is True if some node's keys changed."""

    def add(self, other: "Touched") -> None:
        """Merge in what another batch touched."""
        self.networks |= other.networks
        self.whole |= other.whole
        self.services |= other.services
        self.addresses |= other.addresses
        self.keys = self.keys or other.keys

    def add_whole(self, networks: Iterable[str]) -> None:
        """Mark networks for a full pass."""
        self.whole.update(networks)
        self.networks |= self.whole

    def add_services(self, services: Iterable[ServiceKey]) -> None:
        """Mark services whose backends may have changed."""
        for key in services:
            self.services.add(key)
            self.networks.add(key[0])


class ClusterRecords:
    """This class holds the cluster's data plane records by key, with the indexes that readers need."""

    def __init__(self) -> None:
        self.here = ""
        """This is the id of this node."""
        self.networks: dict[str, NetworkRecord] = {}
        self.peers: dict[str, PeerRecord] = {}
        self._node_addresses: dict[str, frozenset[str]] = {}  # by network id, until a peer changes
        self._endpoints: defaultdict[str, dict[str, EndpointRecord]] = defaultdict(dict)
        self._services: defaultdict[str, dict[str, ServiceRecord]] = defaultdict(dict)
        self._members: defaultdict[ServiceKey, set[str]] = defaultdict(set)
        # Which tasks have an address, the latest last: a new one may have it before the old one is gone.
        self._at: defaultdict[tuple[str, str], dict[str, None]] = defaultdict(dict)
        self.awaited: dict[ServiceKey, ServiceRecord] = {}
        """Clients of these services wait while there is no task (scale to zero)."""
        self.internal_tasks: dict[str, str] = {}
        """These tasks may only answer; each has its address in the ingress network."""
        self.gaps = Gaps()
        self.teams: frozenset[str] = frozenset()
        """These stacks belong to a team. Networks' records tell that, and so does `NetPlane.tell_teams`."""
        self.trials: Mapping[str, Trial] = {}
        """The HTTP requests of these tasks are counted apart, by service id."""

    def apply(self, changes: DataplaneChanges) -> Touched:
        """Apply a batch of changes, and return what it touched."""
        touched = Touched()
        if changes.full or changes.peers or changes.removed_peers:
            self._node_addresses.clear()
        if changes.full:
            touched.add_whole([*self.networks, *self._endpoints, *self._services])
            self.networks.clear()
            self.peers.clear()
            self._endpoints.clear()
            self._services.clear()
            self.awaited.clear()
            self.internal_tasks.clear()
            self._members.clear()
            self._at.clear()
        for network in changes.networks:
            self.networks[network.id] = network
            self.teams = Teams(network.teams) if network.team_patterns else frozenset(network.teams)
            touched.add_whole((network.id,))
        for peer in changes.peers:
            before = self.peers.get(peer.node_id)
            self.peers[peer.node_id] = peer
            touched.keys = touched.keys or before is None or before.keys != peer.keys
            if before is None or before.address != peer.address:
                touched.add_whole(self.networks)
            else:
                touched.add_whole(
                    network_id
                    for network_id in before.addresses.keys() | peer.addresses.keys()
                    if before.addresses.get(network_id) != peer.addresses.get(network_id)
                )
            if before is not None and before.silent != peer.silent:
                touched.add_services(
                    (network_id, endpoint.service_id)
                    for network_id, endpoints in self._endpoints.items()
                    for endpoint in endpoints.values()
                    if endpoint.node_id == peer.node_id
                )
        for endpoint in changes.endpoints:
            self._drop_endpoint(endpoint.network_id, endpoint.task_id, touched)
            self._endpoints[endpoint.network_id][endpoint.task_id] = endpoint
            self._members[endpoint.network_id, endpoint.service_id].add(endpoint.task_id)
            place = (endpoint.network_id, bare(endpoint.address))
            self._at[place][endpoint.task_id] = None
            if endpoint.internal:
                self.internal_tasks[endpoint.task_id] = bare(endpoint.address)
            touched.addresses.add(place)
            touched.add_services([(endpoint.network_id, endpoint.service_id)])
        for service in changes.services:
            key = (service.network_id, service.service_id)
            self._services[service.network_id][service.service_id] = service
            self.awaited.pop(key, None)
            if service.awaited:
                self.awaited[key] = service
            touched.add_services([key])
        for network_id, task_id in changes.removed_endpoints:
            self._drop_endpoint(network_id, task_id, touched)
        for network_id, service_id in changes.removed_services:
            self._services[network_id].pop(service_id, None)
            self.awaited.pop((network_id, service_id), None)
            _drop_empty(self._services, network_id)
            touched.add_services([(network_id, service_id)])
        for network_id in changes.removed_networks:
            self.networks.pop(network_id, None)
            touched.add_whole((network_id,))
        for node_id in changes.removed_peers:
            if self.peers.pop(node_id, None) is not None:
                touched.add_whole(self.networks)
                touched.keys = True
        return touched

    def _drop_endpoint(self, network_id: str, task_id: str, touched: Touched) -> None:
        endpoint = self._endpoints[network_id].pop(task_id, None)
        _drop_empty(self._endpoints, network_id)
        if endpoint is None:
            return
        if endpoint.internal:
            self.internal_tasks.pop(task_id, None)
        self._members[network_id, endpoint.service_id].discard(task_id)
        _drop_empty(self._members, (network_id, endpoint.service_id))
        place = (network_id, bare(endpoint.address))
        self._at[place].pop(task_id, None)
        _drop_empty(self._at, place)
        touched.addresses.add(place)
        touched.add_services([(network_id, endpoint.service_id)])

    def services(self, network_id: str) -> Iterable[ServiceRecord]:
        """Return the services in a network."""
        return self._services.get(network_id, {}).values()

    def service(self, key: ServiceKey) -> ServiceRecord | None:
        """Return a service's record, or None if it or its network is unknown."""
        return self._services.get(key[0], {}).get(key[1]) if key[0] in self.networks else None

    def service_of(self, sandbox: SandboxRecord) -> ServiceRecord | None:
        """Return the service that a sandbox is a task of, as one of its networks has it."""
        services = (self.service((each, sandbox.spec.service_id)) for each in sandbox.networks)
        return next(filter(None, services), None)

    def stack_of(self, sandbox: SandboxRecord) -> str:
        """Return the stack that a sandbox is a task of; "" if there is none."""
        service = self.service_of(sandbox)
        return service.stack if service is not None else sandbox.spec.stack

    def team_of(self, sandbox: SandboxRecord) -> str:
        """Return the stack of a task or build step if that is a team's, whoever deployed it; else ""."""
        stack = self.stack_of(sandbox)
        return stack if stack in self.teams else ""

    def addresses(self, key: ServiceKey) -> list[str]:
        """Return the addresses of a service's tasks, serving or not."""
        return [bare(each.address) for each in self.tasks(key)]

    def services_of(self, tasks: Iterable[str]) -> Iterator[ServiceKey]:
        """Yield the keys of these tasks' services, in every network."""
        for task_id in tasks:
            for network_id, endpoints in self._endpoints.items():
                if task_id in endpoints:
                    yield network_id, endpoints[task_id].service_id

    def knows(self, task_id: str) -> bool:
        """Return whether the task is in any network."""
        return any(task_id in endpoints for endpoints in self._endpoints.values())

    def endpoint(self, network_id: str, task_id: str) -> EndpointRecord | None:
        """Return a task's endpoint in a network, or None."""
        return self._endpoints.get(network_id, {}).get(task_id)

    def endpoints(self, network_id: str) -> Iterable[EndpointRecord]:
        """Return the endpoints of a network's tasks, serving or not."""
        return self._endpoints.get(network_id, {}).values()

    def beginning(self, changes: DataplaneChanges) -> set[str]:
        """Return the tasks that start serving with a batch that is not yet applied."""
        return {
            new.task_id
            for new in changes.endpoints
            if new.serving and not ((old := self._endpoints[new.network_id].get(new.task_id)) and old.serving)
        }

    def started_together(self, tasks: Iterable[str], fresh: set[str]) -> set[str]:
        """Return the fresh tasks of these tasks' services that get connections, as no older task serves."""
        together: set[str] = set()
        for key in set(self.services_of(tasks)):
            serving = {each.task_id for each in self.tasks(key) if each.serving}
            if serving <= fresh:
                together |= serving
        return together

    def serving(
        self,
        network_id: str,
        service_id: str,
        withdrawn: Iterable[str] = (),
        fresh: Iterable[str] = (),
        policy: Policy = Policy.ANY,
        name: str = "",
    ) -> tuple[str, ...]:
        """Return the sorted addresses of a service's tasks that take new connections.

        `fresh` tasks, and those on silent nodes, are included only if there are no others. `policy` may
        prefer the tasks of this node. Tasks whose version does not ask for the route or port `name` are left
        out.
        """
        endpoints = self._endpoints.get(network_id, {})
        members = self._members.get((network_id, service_id), set()).difference(withdrawn)
        members = {
            task for task in members if endpoints[task].serving and name not in endpoints[task].without
        }
        members = {task for task in members if not self._is_silent(endpoints[task].node_id)} or members
        if policy is Policy.LOCAL:
            members = {task for task in members if endpoints[task].node_id == self.here}
        members = members.difference(fresh) or members
        if policy is Policy.LOCAL_FIRST:
            members = {task for task in members if endpoints[task].node_id == self.here} or members
        addresses = {bare(endpoints[task].address) for task in members}
        return tuple(sorted(addresses, key=_packed))

    def reachable(
        self, key: ServiceKey, withdrawn: Iterable[str] = (), fresh: Iterable[str] = ()
    ) -> tuple[str, ...]:
        """Return the sorted addresses that a service's name leads to: of its serving tasks, or else, with
        early discovery, of its unready ones. Clients of a service that scales to zero wait instead, and those
        of a primary get no standby."""
        serving, service = self.serving(*key, withdrawn, fresh), self.service(key)
        if serving or service is None or service.awaited or service.standbys or self.networks[key[0]].ingress:
            return serving
        unready = [each for each in self.tasks(key) if each.unready]
        heard = [each for each in unready if not self._is_silent(each.node_id)] or unready
        return tuple(sorted({bare(each.address) for each in heard}, key=_packed))

    def clients_wait(self, key: ServiceKey) -> bool:
        """Return whether a service's new connections wait, and are not refused, while it has no backend."""
        service = self.service(key)
        if service is None:
            return False
        return service.awaited or (service.holds and self.gaps.phase(key) is not GapPhase.EXPIRED)

    def follow_gaps(self, touched: Touched, withdrawn: Collection[str], now: int) -> None:
        """Begin or end the gaps of the touched services, and touch those whose gap enters its next phase."""
        keys = touched.services | {key for key in self.gaps.open if key[0] in touched.whole}
        keys |= {(id, service.service_id) for id in touched.whole for service in self.services(id)}
        for key in keys:
            service = self.service(key)
            holds = service is not None and service.holds
            self.gaps.note(key, now, in_gap=holds and not self.serving(*key, withdrawn))
        touched.add_services(self.gaps.advance(now))

    def _is_silent(self, node_id: str) -> bool:
        peer = self.peers.get(node_id)
        return peer is not None and peer.silent

    def virtual(
        self, key: ServiceKey, withdrawn: Iterable[str] = (), fresh: Iterable[str] = ()
    ) -> dict[str, tuple[str, ...]]:
        """Return a service's virtual IP with its backends; empty if it has no virtual IP."""
        service = self.service(key)
        if service is None or not service.vip:
            return {}
        if service.holds and self.gaps.phase(key) is GapPhase.HELD:  # an unready task would refuse
            return {bare(service.vip): self.serving(*key, withdrawn, fresh)}
        return {bare(service.vip): self.reachable(key, withdrawn, fresh)}

    def routed(
        self, key: ServiceKey, withdrawn: Iterable[str] = (), fresh: Iterable[str] = ()
    ) -> dict[str, Routed]:
        """Return a service's HTTP route and backends, by its ingress virtual IP; empty if it has none."""
        service = self.service(key)
        if service is None or not service.http_routes or not service.vip:
            return {}
        endpoints, trial = self._endpoints.get(key[0], {}), self.trials.get(service.service_id, Trial())
        new = {bare(each.address) for id in trial.tasks if (each := endpoints.get(id)) and each.serving}
        differing = [each for each in self.tasks(key) if each.serving and (each.http_port or each.http_ports)]
        partial = self._partial(key)
        waits = self.clients_wait(key) and not self.serving(*key, withdrawn, fresh)
        routes = []
        for route in (part for whole in service.http_routes for part in _split(whole, partial)):
            own = {
                bare(each.address): dict(each.http_ports).get(route.name) if route.name else each.http_port
                for each in differing
            }
            backends = self.serving(*key, withdrawn, fresh, name=route.hosts[0] + route.path)
            on_trial = tuple(address for address in backends if address in new)
            ports = tuple((each, port) for each in backends if (port := own.get(each)) and port != route.port)
            untried = route.names[0] in service.untried
            routes.append(
                Routed(
                    service.service_id,
                    route,
                    backends,
                    service.name,
                    service.awaited,
                    on_trial,
                    ports,
                    untried=untried,
                    waits=waits,
                    single=service.single,
                    maintenance=service.maintenance,
                )
            )
        return {bare(service.vip): replace(routes[0], more=tuple(routes[1:]))}

    def _partial(self, key: ServiceKey) -> set[str]:
        """Return the names and ports that some task of a service does not ask for."""
        return {name for each in self.tasks(key) for name in each.without}

    def tasks(self, key: ServiceKey) -> Iterator[EndpointRecord]:
        """Yield the endpoints of a service's tasks in a network, serving or not."""
        return (self._endpoints[key[0]][task] for task in self._members.get(key, ()))

    def published(
        self, key: ServiceKey, withdrawn: Iterable[str] = (), fresh: Iterable[str] = ()
    ) -> dict[PortKey, Published]:
        """Return the ports that a service publishes on the routing mesh, with their backends."""
        network, service = self.networks.get(key[0]), self.service(key)
        if network is None or not network.ingress or service is None or not service.ports:
            return {}
        partial = self._partial(key)
        names = (port_name(port.protocol, port.published) for port in service.ports)
        kinds = [
            (port.policy, name if name in partial else "")
            for port, name in zip(service.ports, names, strict=True)
        ]
        backends = {kind: self.serving(*key, withdrawn, fresh, *kind) for kind in set(kinds)}
        subnet6 = network.subnets6[0].subnet if network.subnets6 else ""
        awaited = self.clients_wait(key) and not self.serving(*key, withdrawn, fresh)
        # Waiting clients are held by the rules of IPv6, and meet the relay with their next try.
        tasks = () if awaited else self.tasks(key)
        ipv4_only = {name for each in tasks if each.serving for name in each.ipv4_only}
        ports = {
            (port.protocol, port.published): Published(
                port.protocol,
                port.published,
                port.target,
                backends[kind],
                port.at,
                "" if ipv4_only and _needs_relay(port, ipv4_only) else subnet6,
                port.proxy,
                awaited,
            )
            for port, kind in zip(service.ports, kinds, strict=True)
        }
        return ports if len(ports) == 1 else with_spans(ports, service.service_id)

    def node_address(self, network_id: str, node_id: str) -> str:
        """Return a node's own address in a network ("a.b.c.d/prefix"), or ""."""
        peer = self.peers.get(node_id)
        return peer.addresses.get(network_id, "") if peer else ""

    def node_addresses(self, network_id: str) -> frozenset[str]:
        """Return the addresses that the nodes themselves have in a network."""
        if network_id not in self._node_addresses:
            own = (peer.addresses.get(network_id) for peer in self.peers.values())
            self._node_addresses[network_id] = frozenset(bare(each) for each in own if each)
        return self._node_addresses[network_id]

    def places(self, network_id: str, node_id: str) -> dict[str, str]:
        """Map a network's addresses that are not on `node_id` to their nodes' tunnel endpoints."""
        places: dict[str, str] = {}
        if network_id not in self.networks:
            return places
        for peer in self.peers.values():
            own = peer.addresses.get(network_id)
            if own and peer.node_id != node_id:
                places[bare(own)] = self._end(network_id, peer)
        for endpoint in self.endpoints(network_id):
            host = self.peers.get(endpoint.node_id)
            if endpoint.node_id != node_id and host is not None and host.address:
                places[bare(endpoint.address)] = self._end(network_id, host)
        return places

    def place(self, network_id: str, address: str, node_id: str) -> str:
        """Return the tunnel endpoint for a task's address, as `places` does; "" if local or unknown."""
        tasks = self._at.get((network_id, address), {})
        if network_id not in self.networks:
            return ""
        for task_id in reversed(tasks):
            endpoint = self._endpoints[network_id][task_id]
            host = self.peers.get(endpoint.node_id)
            if endpoint.node_id != node_id and host is not None and host.address:
                return self._end(network_id, host)
        return ""

    def _end(self, network_id: str, peer: PeerRecord) -> str:
        """Where a node's frames of a network go: its data-path address, or its end of encrypted tunnels."""
        return tunnel_address(peer.node_id) if self.networks[network_id].encrypted else peer.address

    def is_on(self, node_id: str, network_id: str, address: str) -> bool:
        """Return whether the address belongs to a task on the given node."""
        endpoints = self._endpoints.get(network_id, {})
        return any(endpoints[task].node_id == node_id for task in self._at.get((network_id, address), ()))


def _needs_relay(port: PublishedPort, ipv4_only: Collection[str]) -> bool:
    """Return whether a port's IPv6 clients go through the IPv4 relay. The PROXY protocol has its own."""
    return port_name(port.protocol, port.target) in ipv4_only and not port.proxy


def with_spans(ports: Mapping[PortKey, Published], service_id: str) -> dict[PortKey, Published]:
    """Return a service's ports with `span` set for ranges. A span's name encodes all its ports, so it changes
    for all of them when the range gains or loses one."""
    spanned = dict(ports)
    run: list[PortKey] = []
    for key in [*sorted(ports), None]:
        if run and (key is None or not _goes_on(ports[run[-1]], ports[key])):
            if len(run) > 1:
                span = f"{run[0][1]}_{run[-1][1]}_{service_id}"
                spanned |= {each: replace(ports[each], span=span) for each in run}
            run = []
        if key is not None:
            run.append(key)
    return spanned


def _split(route: HttpRoute, partial: set[str]) -> list[HttpRoute]:
    """Return a route for the host names that all tasks ask for, and one for the others, as after an abort."""
    some = tuple(host for host in route.hosts if host + route.path in partial)
    every = tuple(host for host in route.hosts if host not in some)
    return [structs.replace(route, hosts=hosts) for hosts in (every, some) if hosts]


def _goes_on(last: Published, port: Published) -> bool:
    """Whether a port differs from the last one by nothing but its number, inside and outside."""
    same = last.target == last.port and port.target == port.port == last.port + 1
    return same and replace(last, port=port.port, target=port.target) == port


def _drop_empty(index: MutableMapping[K, V], key: K) -> None:
    if not index[key]:
        del index[key]


def _packed(address: str) -> bytes:
    return ipaddress.IPv4Address(address).packed
