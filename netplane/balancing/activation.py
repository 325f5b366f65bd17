"""Detects traffic to services that scale to zero, so that a client activates them.

While a service has no task, the rules drop a client's first packets and record their destination. While it
has tasks, conntrack in their namespaces shows the clients. Runs in the plane's worker thread.
"""

import socket
import struct
from collections.abc import Collection, Iterator

from cluster.protocol.dataplane import ServiceRecord
from netplane.kernel.netlink import conntrack, nft
from netplane.kernel.netlink.wire import NetlinkSocket
from netplane.model import SandboxRecord
from netplane.networks.records import ClusterRecords, bare
from netplane.rules import host, sandbox

_TASKS_EVERY = 5
"""Who waits is found at each look, and who was served at each of so many: that costs more."""


class ActivityMonitor:
    """The monitor reports each connection to a service once, and an open one for as long as it is open."""

    def __init__(self, records: ClusterRecords, flows: NetlinkSocket) -> None:
        """Args: flows: a netfilter socket in the host's namespace."""
        self._records = records
        self._flows = flows
        self._known: dict[str, Collection[bytes]] = {}
        self._looks = 0
        self._asleep: list[ServiceRecord] = []

    def look(self, insides: Collection[tuple[SandboxRecord, NetlinkSocket]]) -> set[str]:
        """Return the services that had traffic since the last call. Raises NetworkError.

        Args: insides: this node's sandboxes, each with a socket in its namespace.
        """
        services = list(self._records.awaited.values())
        if not services:
            return set()
        self._looks += 1
        # Once more after a service got a task: what was noted just before would wake it up when it has none.
        asleep = [each for each in services if not self._records.serving(each.network_id, each.service_id)]
        waited, self._asleep = [*self._asleep, *asleep], asleep
        active = {
            *self._by_port(services),
            *self._by_http(services),
            *self._by_address(waited, insides),
        }
        if self._looks % _TASKS_EVERY == 0:
            active |= self._served({each.service_id for each in services}, insides)
        return active

    def _by_port(self, services: Collection[ServiceRecord]) -> Iterator[str]:
        ports = {
            (port.protocol.number, port.published): each.service_id
            for each in services
            for port in each.ports
        }
        for family in (nft.IP, nft.IP6) if ports else ():
            for key in nft.drain(self._flows, host.TABLE, host.ASKED, family):
                place = key[0], struct.unpack_from(">H", key, 4)[0]  # each part is padded to four bytes
                if place in ports:
                    yield ports[place]

    def _by_http(self, services: Collection[ServiceRecord]) -> Iterator[str]:
        addresses = {
            socket.inet_aton(bare(each.vip)): each.service_id
            for each in services
            if each.http_routes and each.vip
        }
        for key in nft.drain(self._flows, host.TABLE, host.ASKED_BY_HTTP) if addresses else ():
            if key in addresses:
                yield addresses[key]

    def _by_address(
        self, services: Collection[ServiceRecord], insides: Collection[tuple[SandboxRecord, NetlinkSocket]]
    ) -> Iterator[str]:
        addresses: dict[str, dict[bytes, str]] = {}
        for each in services:
            if each.vip:
                vip = socket.inet_aton(bare(each.vip))
                addresses.setdefault(each.network_id, {})[vip] = each.service_id
        for record, inside in insides:
            known = {vip: id for network in record.networks for vip, id in addresses.get(network, {}).items()}
            for family in (nft.IP, nft.IP6) if known else ():
                for key in nft.drain(inside, sandbox.TABLE, sandbox.ASKED, family):
                    if key[-4:] in known:  # by IPv6, too: see cluster.dataplane.address6_for
                        yield known[key[-4:]]

    def _served(
        self, services: Collection[str], insides: Collection[tuple[SandboxRecord, NetlinkSocket]]
    ) -> set[str]:
        served: set[str] = set()
        known: dict[str, Collection[bytes]] = {}
        for record, inside in insides:
            if record.spec.service_id not in services:
                continue
            own = [
                address for each in record.interfaces for address in (each.address, each.address6) if address
            ]
            before = self._known.get(record.sandbox.id, ())
            taken = conntrack.taken(inside, own)
            known[record.sandbox.id] = taken.keys()
            if any(is_open or id not in before for id, is_open in taken.items()):
                served.add(record.spec.service_id)
        self._known = known
        return served
