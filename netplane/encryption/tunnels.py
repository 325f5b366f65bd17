"""Manages the node's WireGuard devices, one for each key epoch, and the routes to peers.

The managers say which epochs are valid, and the records give each node's key in each. A node receives on all
of them, and sends to each peer on the newest in which the two completed a handshake. So key rotation loses no
packet: a new device is added beside the old one, each pair of nodes switches independently, and when all
have, the managers retire the old epoch.

Traffic that can't be encrypted is not sent: see `kernel.tunnel_links` and `rules.encryption`. A device that
vanished (its wireguard-go was killed) is recreated with a new key.
"""

import hashlib
import logging
import re
import subprocess
import time
from collections.abc import Callable, Collection, Iterable, Mapping
from dataclasses import dataclass, field, replace
from typing import Protocol

from cluster.networks.encryption import OVERHEAD, TUNNELS, tunnel_address, tunnel_port
from cluster.objects import NodeEncryption
from cluster.protocol.dataplane import PeerRecord
from netplane.encryption import wireguard
from netplane.encryption.wireguard import Device, Method, Peer
from netplane.errors import NetworkError
from netplane.kernel import tunnel_links
from netplane.kernel.leased_addresses import host_addresses
from netplane.kernel.links import Link, connected_addresses
from netplane.kernel.made_links import MadeLink, flaw
from netplane.kernel.netlink.route_events import Changes
from netplane.networks.records import ClusterRecords
from netplane.rules import encryption as encryption_rules

log = logging.getLogger("shoal.netplane")

_COUNTED = re.compile(r"packets \d+ bytes \d+")
_SESSION_SECONDS = 195
"""A tunnel without a handshake for this long is dead: WireGuard's Reject-After-Time, and a few retries."""


class Rules(Protocol):
    """This interface reads and writes the host's nftables rules."""

    def run(self, commands: str) -> None:
        """Run nft commands. Raises NetworkError."""

    def list(self, what: str) -> str:
        """Return the output of `nft list`. Raises NetworkError if the object does not exist."""


@dataclass(frozen=True)
class TunnelEndpoint:
    """A tunnel endpoint has this node's id, VXLAN's UDP port, and the MTU of the underlay link."""

    node_id: str
    port: int
    mtu: int


@dataclass
class _Epoch:
    """An epoch's device."""

    name: str
    method: Method
    address: str  # this node's, within the tunnels
    mtu: int
    index: int = 0
    seen: Device = field(default_factory=lambda: Device(b"", 0))
    told: dict[bytes, Peer] = field(default_factory=dict)
    sources: frozenset[str] | None = None  # the host's addresses at the last look; None: not known

    def drop_lost_sources(self, present: frozenset[str]) -> None:
        """Set each peer's endpoint anew, as it is, if the host may have lost an address.

        wireguard-go sends from the address at which a peer's last packet arrived, even when that is gone,
        until it gets an endpoint. Behind NAT no packet arrives that would correct it.
        """
        if self.sources is None or self.sources - present:
            peers = [
                replace(peer, address=endpoint[0], port=endpoint[1])
                for key, peer in self.told.items()
                if (endpoint := self.seen.endpoints.get(key))
            ]
            self.method.change(self.name, [], [], peers)
        self.sources = present


def device_name(node_id: str, epoch: int) -> str:
    """Return the name of an epoch's device. wireguard-go needs names that are unique across namespaces."""
    node = hashlib.blake2b(node_id.encode(), digest_size=3).hexdigest()
    return f"{tunnel_links.PREFIX}{node}e{epoch % 100000}"


def choose(common: Collection[int], shaken: Collection[int], current: int | None) -> int | None:
    """Return the epoch on which to send to a peer: the newest common one with a handshake. Without any,
    return the current one, or else the newest, where the first packet starts a handshake and waits for it."""
    if met := set(common).intersection(shaken):
        return max(met)
    return current if current in common else max(common, default=None)


def must_aim(peer: Peer, told: Peer | None, device: Device, now: float) -> bool:
    """Return whether a device's endpoint for a peer has to be set to the advertised one.

    WireGuard takes the source of a peer's last packet for its endpoint, which behind NAT is the only way to
    it. That stays while the tunnel lives, unless it is the address that the peer has just given up.

    Args: told: what the peer advertised before, if that is known. now: Unix time in s.
    """
    endpoint = device.endpoints.get(peer.key)
    if endpoint is None or now - device.handshakes.get(peer.key, 0) > _SESSION_SECONDS:
        return endpoint != (peer.address, peer.port)
    return told is not None and endpoint[0] == told.address != peer.address


def _sources() -> frozenset[str]:
    return frozenset(str(each.address.ip) for each in host_addresses() if each.address.version == 4)


class Encryption:
    """This class manages the tunnels. Its methods call the kernel: run them in a thread, one at a time."""

    def __init__(self, rules: Rules) -> None:
        self._rules = rules
        self._epochs: dict[int, _Epoch] = {}
        self._routed: dict[str, int] = {}  # node id → epoch by which we send to it
        self._table = self._listed = ""
        self._active: bool | None = None
        self._error = ""
        self.method: Method | None = None
        self.pending = False
        """This is True while a handshake is outstanding."""
        self.report = NodeEncryption()
        """This status is reported to the managers."""

    def open(self) -> None:
        """Detect which WireGuard implementation this machine has."""
        self.method, reason = wireguard.find_method()
        self._tell(reason)

    def apply(self, end: TunnelEndpoint, records: ClusterRecords, remaining: Iterable[int]) -> None:
        """Reconcile devices, peers, routes and rules with the records. `remaining` are the VNIs of encrypted
        networks that are no longer in the records but still exist here.

        A failure is reported to the managers and retried by `look`: it must not block the node's other work.
        """
        wanted = {each.vni for each in records.networks.values() if each.encrypted and each.key_epochs}
        vnis = wanted.union(remaining)
        try:
            if not vnis:
                self.release()
                self._tell()
                return
            if self.method is None:
                raise NetworkError(self.report.trouble or "this node has no WireGuard")
            self._activate(end, vnis)
            if wanted:
                self._settle(self.method, end, records)
        except (NetworkError, OSError, subprocess.SubprocessError) as error:
            if str(error) != self._error:
                log.error("networks are not encrypted, and cut off, for now: %s", error)
            self._error = str(error)
        else:
            self._error = ""
        self._tell()

    def look(self, end: TunnelEndpoint, records: ClusterRecords, remaining: Iterable[int]) -> None:
        """Read the devices' current state, such as new handshakes, and reconcile again."""
        if self.method is None:
            self.open()
        if self._active:
            try:
                self._find(tunnel_links.present())
                self._check_table()
            except (NetworkError, OSError) as error:
                log.warning("checking the tunnels: %s", error)
        if self._active or any(each.encrypted for each in records.networks.values()):
            self.apply(end, records, remaining)

    @property
    def active(self) -> bool:
        """Return whether this node has tunnels."""
        return bool(self._active)

    def flaw(self, changes: Changes, read: Callable[[int], Link | None]) -> str:
        """Describe how others changed the devices and routes; return "" if they are intact.

        Args: read: returns a link's current state by its index.
        """
        if not self._active:
            return ""
        for epoch in self._epochs.values():
            if changes.unknown or epoch.index in changes.links | changes.stripped:
                wanted = MadeLink(epoch.name, epoch.index, mtu=epoch.mtu, addresses=(f"{epoch.address}/128",))
                if reason := flaw(wanted, read(epoch.index), connected_addresses(epoch.index)):
                    return reason
        if changes.unknown or changes.tunnels:
            routes = tunnel_links.routes()
            for node, number in self._routed.items():
                chosen = self._epochs.get(number)
                if chosen is None or routes.get(tunnel_address(node)) != chosen.index:
                    return f"the route to node {node} is gone"
            if changes.tunnels and any(each.address not in routes for each in self._epochs.values()):
                return "the route of this node's own address is gone"  # a flush may outlast its repair
            if not tunnel_links.refuses_rest():
                return f"the route that refuses the rest of {TUNNELS} is gone"
        return ""

    def restore(self, end: TunnelEndpoint, records: ClusterRecords, remaining: Iterable[int]) -> None:
        """Restore the devices and routes."""
        if self._active:
            present = tunnel_links.present()
            for epoch in self._epochs.values():
                if epoch.name in present:
                    tunnel_links.bring_up(epoch.name, epoch.address, epoch.mtu)
            tunnel_links.refuse_rest(refuse=True)
        self.look(end, records, remaining)

    def release(self) -> None:
        """Remove all devices, routes and rules, once no encrypted network is left on this node."""
        if self._active is False:
            return
        for name in tunnel_links.present():
            tunnel_links.delete(name)
        for address in tunnel_links.routes():
            tunnel_links.delete_route(address)
        tunnel_links.refuse_rest(refuse=False)
        self._rules.run(encryption_rules.remove())
        self._epochs.clear()
        self._routed.clear()
        self._table = self._error = ""
        self._active = self.pending = False

    # --- inner --------------------------------------------------------------------------------------------

    def _activate(self, end: TunnelEndpoint, vnis: Iterable[int]) -> None:
        """Before any device: what has no tunnel goes nowhere."""
        table = encryption_rules.table(end.port, vnis)
        if table != self._table:
            self._rules.run(table)
            self._table, self._listed = table, self._list()
        if not self._active:
            tunnel_links.refuse_rest(refuse=True)
            self._active = True

    def _check_table(self) -> None:
        if self._table and self._list() != self._listed:
            log.warning("the rules of encrypted networks were changed by another program: restoring them")
            self._rules.run(self._table)
            self._listed = self._list()
            tunnel_links.refuse_rest(refuse=True)

    def _list(self) -> str:
        try:
            return _COUNTED.sub("", self._rules.list(f"table {encryption_rules.TABLE}"))
        except NetworkError:
            return ""

    def _find(self, present: Mapping[str, tuple[int, str]]) -> None:
        """Read the devices; forget those that vanished, or do not answer."""
        sources = _sources()
        for number, epoch in list(self._epochs.items()):
            try:
                if present.get(epoch.name, (0, ""))[0] != epoch.index:
                    raise NetworkError("it is gone")
                epoch.seen = epoch.method.read(epoch.name)
            except NetworkError as error:
                log.error("WireGuard device %s will be recreated: %s", epoch.name, error)
                del self._epochs[number]
            else:
                epoch.drop_lost_sources(sources)

    def _settle(self, method: Method, end: TunnelEndpoint, records: ClusterRecords) -> None:
        epochs = max(each.key_epochs for each in records.networks.values() if each.encrypted)
        wanted = {device_name(end.node_id, number): number for number in epochs}
        stale = [number for number in self._epochs if number not in epochs]
        failure: Exception | None = None
        if missing := [number for number in epochs if number not in self._epochs]:
            present = tunnel_links.present()
            for name in present.keys() - wanted.keys():
                if name not in {self._epochs[number].name for number in stale}:
                    tunnel_links.delete(name)  # an earlier run's
            for number in missing:
                # An older epoch that this node slept through may have the port.
                for older in [each for each in stale if each % 2 == number % 2]:
                    tunnel_links.delete(self._epochs.pop(older).name)
                    stale.remove(older)
                try:
                    self._epochs[number] = self._make(method, end, number, present)
                except (NetworkError, OSError, subprocess.SubprocessError) as error:
                    failure = error  # no reason to keep a key that is over, or a peer that was removed
        peers = [peer for peer in records.peers.values() if peer.node_id != end.node_id and peer.address]
        made = tuple(number for number in epochs if number in self._epochs)
        for number in made:
            self._introduce(end, number, peers)
        self._route_peers(end, peers, made)
        for number in stale:
            tunnel_links.delete(self._epochs.pop(number).name)
        if failure is not None:
            raise failure

    def _make(
        self, method: Method, end: TunnelEndpoint, number: int, present: Mapping[str, tuple[int, str]]
    ) -> _Epoch:
        """An epoch's device: the one that an earlier run left, if it still serves, or a new one."""
        name, port = device_name(end.node_id, number), tunnel_port(end.port, number)
        epoch = _Epoch(name, method, tunnel_address(end.node_id), end.mtu - OVERHEAD)
        if name in present:
            kept: Method = (
                wireguard.Kernel() if present[name][1] == wireguard.Kernel.kind else wireguard.Userspace()
            )
            try:
                epoch.seen = kept.read(name)
            except NetworkError as error:
                log.warning("recreating WireGuard device %s: %s", name, error)
            else:
                if epoch.seen.key and epoch.seen.port == port:
                    epoch.method = kept
                    epoch.index = tunnel_links.bring_up(name, epoch.address, epoch.mtu)
                    return epoch
            tunnel_links.delete(name)
        tunnel_links.check_port(port)
        method.create(name)
        method.configure(name, port)
        epoch.index = tunnel_links.bring_up(name, epoch.address, epoch.mtu)
        epoch.seen, epoch.sources = method.read(name), _sources()
        log.info("keys of epoch %d are in force", number, extra={"device": name, "method": method.name})
        return epoch

    def _introduce(self, end: TunnelEndpoint, number: int, peers: Iterable[PeerRecord]) -> None:
        """Tell a device its peers."""
        epoch = self._epochs[number]
        wanted: dict[bytes, Peer] = {}
        for record in sorted(peers, key=lambda each: each.node_id):
            key = wireguard.key_of(record.keys.get(number, ""))
            if key is None or key == epoch.seen.key or key in wanted:
                continue  # it has none, or claims one that is another's
            inside = tunnel_address(record.node_id)
            wanted[key] = Peer(key, record.address, tunnel_port(end.port, number), inside)
        known = epoch.seen.inside
        gone = [key for key in known if key not in wanted or known[key] != wanted[key].inside]
        new = [peer for key, peer in wanted.items() if key in gone or key not in known]
        changed, now = [], time.time()
        for key in wanted.keys() - {peer.key for peer in new}:
            peer, told = wanted[key], epoch.told.get(key)
            aim = must_aim(peer, told, epoch.seen, now)
            if aim or told != peer:
                changed.append(replace(peer, keep_endpoint=not aim))
        if gone or new or changed:
            epoch.method.change(epoch.name, gone, new, changed)
        for key in gone:
            known.pop(key, None)
            epoch.seen.handshakes.pop(key, None)
        known.update((peer.key, peer.inside) for peer in new)
        aimed = (peer for peer in (*new, *changed) if not peer.keep_endpoint)
        epoch.seen.endpoints.update((peer.key, (peer.address, peer.port)) for peer in aimed)
        epoch.told = wanted

    def _route_peers(self, end: TunnelEndpoint, peers: Iterable[PeerRecord], epochs: tuple[int, ...]) -> None:
        """Send to each peer by the right epoch."""
        routes = tunnel_links.routes()
        routes.pop(tunnel_address(end.node_id), None)
        by_link = {epoch.index: number for number, epoch in self._epochs.items()}
        routed: dict[str, int] = {}
        behind: list[str] = []
        self.pending = False
        for peer in peers:
            keys = {number: wireguard.key_of(peer.keys.get(number, "")) for number in epochs}
            common = {
                number for number, key in keys.items() if key is not None and key in self._epochs[number].told
            }
            shaken = {
                number
                for number in common
                if self._epochs[number].seen.handshakes.get(keys[number] or b"", 0)
            }
            self.pending = self.pending or shaken != common
            address = tunnel_address(peer.node_id)
            chosen = choose(common, shaken, by_link.get(routes.get(address, 0)))
            if chosen is None:
                continue
            if routes.pop(address, None) != self._epochs[chosen].index:
                tunnel_links.set_route(address, self._epochs[chosen].index)
            routed[peer.node_id] = chosen
            if chosen != epochs[-1]:
                behind.append(peer.node_id)
        for address in routes:
            tunnel_links.delete_route(address)
        self._routed, self._behind = routed, tuple(sorted(behind))

    _behind: tuple[str, ...] = ()

    def _tell(self, reason: str = "") -> None:
        self.report = NodeEncryption(
            method=self.method.name if self.method else "",
            trouble=self._error or (reason or self.report.trouble if self.method is None else ""),
            keys={number: wireguard.text_of(each.seen.key) for number, each in sorted(self._epochs.items())},
            behind=self._behind if self._epochs else (),
        )
