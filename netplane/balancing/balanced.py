"""Computes the backends of virtual IPs and published ports. It does no I/O.

Updates are incremental: their cost depends on the size of the change, not on that of all records.
"""

from collections import Counter
from collections.abc import Collection, Iterable, Mapping
from dataclasses import dataclass, field
from typing import Generic, TypeVar

from cluster.values.ports import Protocol
from netplane.model import PortKey, Published, Routed
from netplane.networks.records import ClusterRecords, ServiceKey, Touched, bare
from netplane.rules.sandbox import arrange

Vips = dict[str, tuple[str, ...]]
Ports = dict[PortKey, Published]
Routes = dict[str, Routed]
S = TypeVar("S")
K = TypeVar("K")
V = TypeVar("V")


class Claims(Generic[S, K, V]):
    """This table records which services (S) claim which resources (K), each with a value (V).

    When a resource passes from one service to another, this node may learn of the new owner first. While both
    claim it, the later claim wins; if that is dropped, the earlier one applies again.
    """

    def __init__(self) -> None:
        self._of_service: dict[S, Mapping[K, V]] = {}
        self._of_thing: dict[K, dict[S, V]] = {}
        """The latest claim comes last."""

    @property
    def services(self) -> Collection[S]:
        """Return the services that claim a resource."""
        return self._of_service.keys()

    def follow(self, service: S, now: Mapping[K, V]) -> Iterable[K]:
        """Replace a service's claims, and return the resources whose claim changed."""
        before = self._of_service.pop(service, {})
        if now:
            self._of_service[service] = now
        for thing in before.keys() - now.keys():
            del self._of_thing[thing][service]
            if not self._of_thing[thing]:
                del self._of_thing[thing]
        for thing, value in now.items():
            self._of_thing.setdefault(thing, {})[service] = value
        return [thing for thing in {**before, **now} if before.get(thing) != now.get(thing)]

    def get(self, thing: K) -> V | None:
        """Return the value of the latest claim on a resource, or None if no service claims it."""
        claims = self._of_thing.get(thing)
        return next(reversed(claims.values())) if claims else None


@dataclass
class Change:
    """A change lists the virtual IPs (by network), published ports and HTTP routes that differ, each before
    and after."""

    vips: dict[str, tuple[Vips, Vips]] = field(default_factory=dict)
    ports: tuple[Ports, Ports] = field(default_factory=lambda: ({}, {}))
    awaited: dict[str, tuple[set[str], set[str]]] = field(default_factory=dict)
    """By network: the virtual IPs whose clients no longer wait for a task, and those whose clients now do."""
    routes: tuple[Routes, Routes] = field(default_factory=lambda: ({}, {}))


@dataclass
class LostBackends:
    """These backend addresses were removed from load balancing."""

    addresses: set[str] = field(default_factory=set)
    published: set[str] = field(default_factory=set)
    """These lost addresses were backends of published ports."""
    published_udp: set[str] = field(default_factory=set)


class BackendTable:
    """This class holds the backends of virtual IPs and published ports, as the records define them."""

    def __init__(self, records: ClusterRecords, withdrawn: Collection[str], fresh: Collection[str]) -> None:
        """`withdrawn` tasks get no new connections; `fresh` tasks get them only if there are no others."""
        self._records = records
        self._withdrawn = withdrawn
        self._fresh = fresh
        self._claimed_vips: Claims[ServiceKey, tuple[str, str], tuple[str, ...]] = Claims()
        """By network and address."""
        self._claimed_ports: Claims[ServiceKey, PortKey, Published] = Claims()
        self._claimed_waits: Claims[ServiceKey, tuple[str, str], bool] = Claims()
        """By network and address."""
        self._claimed_routes: Claims[ServiceKey, str, Routed] = Claims()
        self._uses: Counter[str] = Counter()
        self._published_by: dict[str, set[Protocol]] = {}
        """This host's flows by these protocols may still lead to a backend that some port no longer has."""
        self._lost = LostBackends()
        self.vips: dict[str, Vips] = {}
        """This maps each network's virtual IPs to their backends, by slot."""
        self.ports: Ports = {}
        self.awaited: dict[str, set[str]] = {}
        """Clients of these virtual IPs (by network) wait while there are no backends."""
        self.routes: Routes = {}
        """This maps the virtual IP of each service of the HTTP ingress to its route."""
        self.routing = 0
        """This version rises when the HTTP routes or their backends change."""

    def update(self, touched: Touched) -> Change:
        """Recompute the backends of the touched records, and return what changed."""
        services = set(touched.services)
        if touched.whole:
            services |= {
                key
                for known in (self._claimed_vips, self._claimed_ports, self._claimed_routes)
                for key in known.services
                if key[0] in touched.whole
            }
            services |= {
                (network_id, service.service_id)
                for network_id in touched.whole
                for service in self._records.services(network_id)
            }
        return Change(
            self._update_vips(services),
            self._update_ports(services),
            self._update_awaited(services),
            self._update_routes(services),
        )

    def take_lost(self) -> LostBackends:
        """Return the backends that were removed since the last call and not added again."""
        lost, self._lost = self._lost, LostBackends()
        return LostBackends(
            *(
                {address for address in each if not self._uses[address]}
                for each in (lost.addresses, lost.published, lost.published_udp)
            )
        )

    def leads_to(self, address: str) -> bool:
        """Return whether the address is a backend that gets new connections."""
        return self._uses[address] > 0

    def _update_vips(self, services: Iterable[ServiceKey]) -> dict[str, tuple[Vips, Vips]]:
        claimed = self._claimed_vips
        changed: dict[tuple[str, str], None] = {}
        for key in services:
            virtual = self._records.virtual(key, self._withdrawn, self._fresh)
            by_vip = {(key[0], vip): backends for vip, backends in virtual.items()}
            changed |= dict.fromkeys(claimed.follow(key, by_vip))
        changes: dict[str, tuple[Vips, Vips]] = {}
        for network_id, vip in changed:
            known = self.vips.setdefault(network_id, {})
            was, wanted = known.get(vip), claimed.get((network_id, vip))
            now = None if wanted is None else arrange(was or (), wanted)
            if was != now:
                before, after = changes.setdefault(network_id, ({}, {}))
                if was is not None:
                    before[vip] = known.pop(vip)
                    self._unused(was)
                if now is not None:
                    after[vip] = known[vip] = now
                    self._uses.update(now)
            if not known:
                del self.vips[network_id]
        return changes

    def _update_ports(self, services: Iterable[ServiceKey]) -> tuple[Ports, Ports]:
        changed: dict[PortKey, None] = {}
        for key in services:
            published = self._records.published(key, self._withdrawn, self._fresh)
            changed |= dict.fromkeys(self._claimed_ports.follow(key, published))
        before: Ports = {}
        after: Ports = {}
        for port in changed:
            was, now = self.ports.get(port), self._claimed_ports.get(port)
            if was == now:
                continue
            if was is not None:
                before[port] = self.ports.pop(port)
                self._unused(was.backends, was.protocol)
            if now is not None:
                after[port] = self.ports[port] = now
                self._uses.update(now.backends)
        return before, after

    def _update_awaited(self, services: Iterable[ServiceKey]) -> dict[str, tuple[set[str], set[str]]]:
        claimed = self._claimed_waits
        changed: dict[tuple[str, str], None] = {}
        for key in services:
            service = self._records.service(key)
            vip = bare(service.vip) if service is not None else ""
            awaited = {(key[0], vip): self._records.clients_wait(key)} if vip else {}
            changed |= dict.fromkeys(claimed.follow(key, awaited))
        changes: dict[str, tuple[set[str], set[str]]] = {}
        for network_id, vip in changed:
            known = self.awaited.setdefault(network_id, set())
            if claimed.get((network_id, vip)):
                if vip not in known:
                    known.add(vip)
                    changes.setdefault(network_id, (set(), set()))[1].add(vip)
            elif vip in known:
                known.remove(vip)
                changes.setdefault(network_id, (set(), set()))[0].add(vip)
            if not known:
                del self.awaited[network_id]
        return changes

    def _update_routes(self, services: Iterable[ServiceKey]) -> tuple[Routes, Routes]:
        changed: dict[str, None] = {}
        for key in services:
            routed = self._records.routed(key, self._withdrawn, self._fresh)
            changed |= dict.fromkeys(self._claimed_routes.follow(key, routed))
        before: Routes = {}
        after: Routes = {}
        for address in changed:
            was, now = self.routes.get(address), self._claimed_routes.get(address)
            if was == now:
                continue
            if was is not None:
                before[address] = self.routes.pop(address)
                self._unused(was.backends, Protocol.TCP)
            if now is not None:
                after[address] = self.routes[address] = now
                self._uses.update(now.backends)
            self.routing += 1
        return before, after

    def _unused(self, addresses: Iterable[str], published: Protocol | None = None) -> None:
        """Args: published: by which protocol connections from this host were led to them, if any."""
        for address in addresses:
            if published is not None:
                self._published_by.setdefault(address, set()).add(published)
            self._uses[address] -= 1
            if self._uses[address]:
                continue
            del self._uses[address]
            self._lost.addresses.add(address)
            if protocols := self._published_by.pop(address, None):
                self._lost.published.add(address)
                if Protocol.UDP in protocols:
                    self._lost.published_udp.add(address)
