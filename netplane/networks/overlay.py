"""Gives each overlay network a bridge and a VXLAN device with static forwarding entries.

Nothing is learned or flooded: the forwarding table says behind which node a MAC is, permanent neighbours on
the VXLAN device answer ARP and neighbour solicitations for addresses elsewhere, and an unknown frame goes
nowhere. On an ordinary overlay every node's bridge holds the network's gateway (same address, same MAC); on
the ingress network every node has an address of its own.
"""

import dataclasses
import hashlib
import ipaddress
import logging
import socket
from collections import defaultdict
from collections.abc import Collection, Iterable, Iterator, Mapping
from contextlib import contextmanager
from dataclasses import dataclass, field

from msgspec.structs import replace

from cluster.networks import encryption
from cluster.protocol.dataplane import VXLAN_OVERHEAD, NetworkRecord, address6_for, mac_for
from cluster.validation.ipam import MIN_MTU6
from netplane.errors import NetworkError
from netplane.kernel import links, sysctl
from netplane.kernel.fast_path import FastPath
from netplane.kernel.made_links import MadeLink
from netplane.kernel.netlink import route
from netplane.kernel.netlink.wire import NetlinkSocket
from netplane.kernel.shortcuts import Shortcuts
from netplane.model import Segment
from netplane.networks.records import ClusterRecords, Touched, bare
from netplane.networks.underlay import Underlay

log = logging.getLogger("shoal.netplane")

BRIDGE_PREFIX = links.OVERLAY_PREFIX
VXLAN_PREFIX = "shx"
_ENOENT, _ENODEV = 2, 19


@dataclass(frozen=True)
class Tunnel:
    """This is the node's VXLAN endpoint: its id, data-path address and UDP port."""

    node_id: str
    address: str
    port: int
    mtu: int  # of the link that carries them
    overhead: int = VXLAN_OVERHEAD
    translated: bool = False  # `address` is not this machine's, but that of a NAT in front of it

    @property
    def source(self) -> str:
        """Return the address that packets leave from; behind NAT none, so that the route chooses it."""
        return links.NO_SOURCE if self.translated else self.address

    def within_wireguard(self) -> "Tunnel":
        """Return the endpoint inside WireGuard, for encrypted networks."""
        address, mtu = encryption.tunnel_address(self.node_id), self.mtu - encryption.OVERHEAD
        return Tunnel(self.node_id, address, self.port, mtu, encryption.VXLAN_OVERHEAD)


@dataclass
class _Overlay:
    segment: Segment
    record: NetworkRecord
    tunnel: Tunnel
    vxlan: int
    tunnel_mtu: int
    places: dict[str, str] = field(default_factory=dict)
    neighbours: set[str] = field(default_factory=set)  # on the bridge: addresses the host itself talks to
    handed_over: set[str] = field(default_factory=set)  # were such; now of tasks here
    doubtful: bool = False  # the kernel may have forgotten some of that
    retired: bool = False  # it has no tunnel any more


def device_names(network_id: str) -> tuple[str, str]:
    """Return the names of a network's bridge and VXLAN device."""
    digest = hashlib.blake2b(network_id.encode(), digest_size=5).hexdigest()
    return BRIDGE_PREFIX + digest, VXLAN_PREFIX + digest


def is_overlay(link: str) -> bool:
    """Return whether a link's name is that of an overlay's device."""
    return links.is_generated(link, BRIDGE_PREFIX, VXLAN_PREFIX)


def _clash(one: NetworkRecord, other: NetworkRecord) -> bool:
    """Whether two networks can't be on one node at the same time."""
    return one.vni == other.vni or any(
        ipaddress.ip_network(a.subnet).overlaps(ipaddress.ip_network(b.subnet))
        for mine, others in ((one.subnets, other.subnets), (one.subnets6, other.subnets6))
        for a in mine
        for b in others
    )


def _subnets(record: NetworkRecord) -> tuple[tuple[ipaddress.IPv4Network, str], ...]:
    return tuple((ipaddress.IPv4Network(each.subnet), bare(each.gateway)) for each in record.subnets)


def _own_address(record: NetworkRecord, records: ClusterRecords, node_id: str) -> str:
    """The address of a node's bridge in a network, with its prefix; "" if it has none."""
    if record.ingress:
        return records.node_address(record.id, node_id)
    gateway, subnet = record.subnets[0].gateway, ipaddress.IPv4Network(record.subnets[0].subnet)
    return f"{bare(gateway)}/{subnet.prefixlen}" if gateway else ""


def with_ipv6(segment: Segment, address: str) -> tuple[str, ...]:
    """Return an address in the network, and the IPv6 address that goes with it."""
    return (address, bare(address6_for(str(segment.subnet6), address))) if segment.subnet6 else (address,)


def _neighbours(segment: Segment, link: int, address: str) -> list[bytes]:
    return [route.neighbour(link, each, mac_for(address)) for each in with_ipv6(segment, address)]


def _no_neighbours(segment: Segment, link: int, address: str) -> list[bytes]:
    return [route.delete_neighbour(link, each) for each in with_ipv6(segment, address)]


def _without_ipv6(record: NetworkRecord, mtu: int) -> str:
    """Why the network can't have IPv6 on this node, though it has it; empty when it can."""
    if not record.subnets6:
        return ""
    if not sysctl.has_ipv6():
        return f"network {record.name} has IPv6, which the kernel of this node lacks or has switched off"
    if mtu < MIN_MTU6:
        return f"network {record.name} has IPv6, which needs an MTU of {MIN_MTU6}: on this node it is {mtu}"
    return ""


class Overlays:
    """This class manages the overlays' devices. Its methods call the kernel: run them in one thread."""

    def __init__(self, host: NetlinkSocket, shortcuts: Shortcuts, fast_path: FastPath) -> None:
        self._host = host
        self._shortcuts = shortcuts
        self._fast_path = fast_path
        self._overlays: dict[str, _Overlay] = {}
        self._objections: dict[str, str] = {}
        self.refused: dict[str, str] = {}
        """This maps the networks that the kernel refused at the last attempt to its reason."""

    def segments(self) -> Iterable[Segment]:
        """Return the segments of all overlays."""
        return [overlay.segment for overlay in self._overlays.values()]

    def segment(self, network_id: str) -> Segment | None:
        """Return an overlay's segment, or None while it has no bridge."""
        overlay = self._overlays.get(network_id)
        return overlay.segment if overlay else None

    def objection(self, network_id: str) -> str:
        """Return why the last attempt to create a network here failed, or "" if it succeeded."""
        return self._objections.get(network_id) or self.refused.get(network_id, "")

    def apply(self, tunnel: Tunnel, records: ClusterRecords, touched: Touched, in_use: Iterable[str]) -> None:
        """Reconcile the devices of the touched networks; a removed network stays while it is in use.

        A network that the kernel refuses is added to `refused`, and does not block the others.
        """
        keep = set(in_use)
        whole = sorted(touched.whole)
        before = {each: self.refused.pop(each) for each in whole if each in self.refused}
        nodes = {tunnel.address, *(peer.address for peer in records.peers.values())}
        underlay = Underlay(nodes - {""}, is_overlay)
        for network_id in whole:
            record = records.networks.get(network_id)
            if record is not None:
                ready = bool(record.subnets and record.vni and (record.key_epochs or not record.encrypted))
                if record.driver == "overlay" and ready:
                    with self._alone(record, before):
                        self._ensure(tunnel, record, records, underlay)
                else:  # another node-local driver's, or not allocated yet: then it comes again
                    log.debug("network %s needs no overlay here", record.name)
                continue
            self._objections.pop(network_id, None)
            if (network_id in self._overlays or network_id in before) and network_id not in keep:
                self._remove(network_id)
        moved: defaultdict[str, set[str] | None] = defaultdict(set, dict.fromkeys(whole))
        for network_id, address in touched.addresses:
            if (addresses := moved[network_id]) is not None:
                addresses.add(address)
        for network_id, addresses in moved.items():
            if network_id in self._overlays and network_id in records.networks:
                with self._alone(records.networks[network_id], before):
                    self._place(self._overlays[network_id], tunnel, records, addresses)

    @contextmanager
    def _alone(self, record: NetworkRecord, before: Mapping[str, str]) -> Iterator[None]:
        """What fails is this network's affair. `before`: why networks failed the last time, told already."""
        try:
            yield
        except (NetworkError, OSError) as error:
            reason = f"network {record.name} can't be made on this node: {error}"
            if reason not in (before.get(record.id), self.refused.get(record.id)):
                log.error("%s; it is tried again", reason)
            self.refused.setdefault(record.id, reason)

    def prune(self, records: ClusterRecords, in_use: Iterable[str]) -> None:
        """Remove devices of networks that are neither known nor in use, also those of an earlier run."""
        keep = set(records.networks) | set(in_use)
        for network_id in list(self._overlays):
            if network_id not in keep:
                self._remove(network_id)
        wanted = {name for network_id in keep for name in device_names(network_id)}
        stale = [name for name in links.list_links() if is_overlay(name) and name not in wanted]
        if stale:
            links.delete_links(stale)

    def tunnel_devices(self) -> Iterator[tuple[str, MadeLink]]:
        """Yield the desired state of each VXLAN device, with its network's id."""
        for network_id, overlay in list(self._overlays.items()):
            if not overlay.retired:
                name, local = device_names(network_id)[1], overlay.tunnel.source
                master, mac = overlay.segment.index, links.own_mac(name, local)
                yield network_id, MadeLink(name, overlay.vxlan, mac, overlay.tunnel_mtu, master)

    def missing(self, forgotten: Collection[tuple[int, bytes]] | None) -> dict[str, str]:
        """Describe the forwarding and neighbour entries that VXLAN devices lost, by network.

        Args: forgotten: the entries that the kernel reported as deleted (route_events.Changes); None: any.
        """
        there = {overlay.vxlan: overlay for overlay in self._overlays.values() if not overlay.retired}
        suspects = set(there)
        if forgotten is not None:
            suspects = {
                link
                for link, key in forgotten
                if link in there and len(key) == 4 and socket.inet_ntoa(key) in there[link].places
            }
        reasons = {there[link].record.id: self._missing(there[link]) for link in suspects}
        return {network_id: what for network_id, what in reasons.items() if what}

    def _missing(self, overlay: _Overlay) -> str:
        name = device_names(overlay.record.id)[1]
        entries, neighbours = links.tunnel_entries(overlay.vxlan), links.neighbours(overlay.vxlan)
        for address, node in overlay.places.items():
            if entries.get(address) != node:
                return f"{name} no longer knows on which node {address} is"
            for each in with_ipv6(overlay.segment, address):
                if neighbours.get(each) != mac_for(address):
                    return f"{name} lost its neighbour {each}"
        return ""

    def restore(self, network_id: str, tunnel: Tunnel, records: ClusterRecords) -> None:
        """Restore a network's devices and rewrite all their entries. Raises NetworkError."""
        overlay = self._overlays[network_id]
        if overlay.retired:
            return
        self._make(tunnel, overlay.record, records)
        if network_id in records.networks:
            self._place(self._overlays[network_id], tunnel, records, None)

    def encrypted(self) -> set[int]:
        """Return the VNIs of the encrypted networks on this node."""
        return {overlay.record.vni for overlay in self._overlays.values() if overlay.record.encrypted}

    def _ensure(
        self, tunnel: Tunnel, record: NetworkRecord, records: ClusterRecords, underlay: Underlay
    ) -> None:
        record = replace(record, key_epochs=())  # the tunnels' affair
        inner = tunnel.within_wireguard() if record.encrypted else tunnel
        present = self._overlays.get(record.id)
        if (
            present is not None
            and (present.record, present.tunnel) == (record, inner)
            and present.segment.gateway == bare(_own_address(record, records, tunnel.node_id))
        ):
            return
        for other in list(self._overlays.values()):
            if other.record.id not in records.networks and _clash(other.record, record):
                self._retire(other)
        bridge, _ = device_names(record.id)
        if present is None and (objection := underlay.objection(record, bridge, tunnel.mtu)):
            if objection != self._objections.get(record.id):
                log.warning(objection)
            self._objections[record.id] = objection
            return
        self._objections.pop(record.id, None)
        self._make(tunnel, record, records)

    def _make(self, tunnel: Tunnel, record: NetworkRecord, records: ClusterRecords) -> None:
        """The devices, or what others left of them, as they should be."""
        if record.encrypted:
            tunnel = tunnel.within_wireguard()
        subnet = ipaddress.IPv4Network(record.subnets[0].subnet)
        address = _own_address(record, records, tunnel.node_id)
        more = () if record.ingress else _subnets(record)[1:]
        bridge, vxlan = device_names(record.id)
        max_mtu = tunnel.mtu - tunnel.overhead
        mtu = record.mtu or max_mtu
        # Containers from before the network's MTU was lowered still send what they could.
        tunnel_mtu = max(mtu, max_mtu)
        without_ipv6 = _without_ipv6(record, mtu)
        if without_ipv6:
            log.warning(without_ipv6)
        subnet6, address6 = None, ""
        if record.subnets6 and not without_ipv6:
            subnet6 = ipaddress.IPv6Network(record.subnets6[0].subnet)
            if not record.ingress:
                address6 = f"{bare(record.subnets6[0].gateway)}/{subnet6.prefixlen}"
            elif address:
                address6 = address6_for(str(subnet6), address)
        mac = mac_for(address) if address else mac_for(str(subnet.network_address))
        others = [f"{gateway}/{other.prefixlen}" for other, gateway in more if gateway]
        index = links.ensure_bridge(
            bridge, mac=mac, mtu=mtu, address=address, address6=address6, more=others, routed=False
        )
        vxlan_index = links.ensure_vxlan(
            vxlan,
            bridge=index,
            vni=record.vni,
            local=tunnel.source,
            port=tunnel.port,
            mtu=tunnel_mtu,
            ipv6=subnet6 is not None,
        )
        segment = Segment(
            network_id=record.id,
            bridge=bridge,
            index=index,
            mtu=mtu,
            subnet=subnet,
            gateway=bare(address),
            internal=record.internal,
            ingress=record.ingress,
            more=more,
            subnet6=subnet6,
            gateway6=bare(address6),
            without_ipv6=without_ipv6,
            mac=mac,
        )
        present = self._overlays.get(record.id)
        if present is not None and present.vxlan == vxlan_index:
            known = (present.places, present.neighbours, present.handed_over)
        else:
            # Also of sandboxes that a killed daemon was making or removing.
            there = {each for each in links.neighbours(index) if ":" not in each}
            known = (links.tunnel_entries(vxlan_index), there, set())
        overlay = _Overlay(segment, record, tunnel, vxlan_index, tunnel_mtu, *known)
        # An entry may be there without its neighbour: the kernel forgets those when a device's MAC changes.
        overlay.doubtful = True
        self._overlays[record.id] = overlay
        self._shortcuts.open(record.id, vxlan_index)
        if not record.encrypted and not tunnel.translated:
            self._fast_path.open(segment, record.vni, tunnel.address, tunnel.port)

    def _place(
        self, overlay: _Overlay, tunnel: Tunnel, records: ClusterRecords, only: set[str] | None
    ) -> None:
        """Say where addresses are: all, or `only` some."""
        network_id, index = overlay.record.id, overlay.segment.index
        doubtful = only is None and overlay.doubtful
        if only is None:
            wanted, before = records.places(network_id, tunnel.node_id), dict(overlay.places)
            reached = overlay.neighbours | overlay.handed_over
        else:
            places = {each: records.place(network_id, each, tunnel.node_id) for each in only}
            wanted = {address: node for address, node in places.items() if node}
            before = {address: overlay.places[address] for address in only if address in overlay.places}
            reached = (overlay.neighbours | overlay.handed_over) & only
        messages: list[bytes] = []
        removals: list[bytes] = []
        moved = {address: node for address, node in wanted.items() if doubtful or before.get(address) != node}
        gone = {address: node for address, node in before.items() if address not in wanted}
        for address, node in moved.items():
            messages.append(route.tunnel_entry(overlay.vxlan, mac_for(address), node))
            messages += _neighbours(overlay.segment, overlay.vxlan, address)
        for address, node in gone.items():
            removals += route.delete_tunnel_entry(overlay.vxlan, mac_for(address), node)
            removals += _no_neighbours(overlay.segment, overlay.vxlan, address)
        neighbours = set(wanted) if overlay.segment.ingress else set()
        for each in neighbours if doubtful else neighbours - overlay.neighbours:
            messages += _neighbours(overlay.segment, index, each)
        # A task that is here now has its neighbour entry from its own sandbox.
        here = {each for each in reached - neighbours if records.is_on(tunnel.node_id, network_id, each)}
        for each in reached - neighbours - here:
            removals += _no_neighbours(overlay.segment, index, each)
        if removals:
            self._host.execute(removals, "deleting forwarding entries", ignore=(_ENOENT, _ENODEV))
        if messages:
            self._host.execute(messages, f"placing addresses of network {overlay.record.name}")
        self._fast_path.place(network_id, moved, gone)
        for address in gone:
            del overlay.places[address]
        overlay.places.update(wanted)
        overlay.neighbours = (overlay.neighbours - reached) | neighbours
        overlay.handed_over = (overlay.handed_over - reached) | here
        overlay.doubtful = overlay.doubtful and not doubtful

    def _retire(self, overlay: _Overlay) -> None:
        """Take tunnel and gateway from a removed network whose last sandboxes are just being stopped: the
        cluster has given its identifier or its addresses to another network."""
        overlay.retired = True
        self._shortcuts.close(overlay.record.id)
        self._fast_path.close(overlay.record.id)
        bridge, vxlan = device_names(overlay.record.id)
        links.delete_links([vxlan])
        links.clear_addresses(bridge)
        more = tuple((subnet, "") for subnet, _ in overlay.segment.more)
        overlay.segment = dataclasses.replace(overlay.segment, gateway="", gateway6="", more=more)

    def _remove(self, network_id: str) -> None:
        self._overlays.pop(network_id, None)
        self._shortcuts.close(network_id)
        self._fast_path.close(network_id)
        bridge, vxlan = device_names(network_id)
        links.delete_links([vxlan, bridge])
        log.info("network %s removed from this node", network_id)
