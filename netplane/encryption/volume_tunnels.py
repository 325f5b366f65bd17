"""Manages the WireGuard device through which a node replicates its sync volumes.

The state is the kernel's, so it outlives shoald: the device has the key and a peer for each twin, and each
volume has an address on the device and a route to its other copy. The rest of the tunnels' subnet is
unreachable, and `netplane.rules.volume_tunnels` drops whatever would go another way.
"""

import hashlib
import re
import socket
import threading
import time
from collections.abc import Iterator
from contextlib import closing, contextmanager, suppress
from dataclasses import dataclass

from cluster.networks.encryption import OVERHEAD
from cluster.volumes import tunnels
from cluster.volumes.sync import Twin
from cluster.volumes.tunnels import NODE_PREFIX, TUNNELS, address, minor_of, node_of
from netplane.encryption import wireguard
from netplane.encryption.tunnels import must_aim
from netplane.encryption.wireguard import Device, Method, Peer
from netplane.errors import NetworkError
from netplane.kernel import tunnel_links
from netplane.kernel.libnftables import LibNftables
from netplane.rules import volume_tunnels as rules

_NAMES = re.compile(tunnel_links.PREFIX + "[0-9a-f]{6}v")
_MIN_MTU = 1280  # IPv6's
_MAX_UNDERLAY_MTU = 1500  # jumbo frames may end at the next router
_IP_MTU, _IPV6_MTU = 14, 24  # <linux/in.h>, <linux/in6.h>


@dataclass(frozen=True)
class Ends:
    """A volume's copies have these IPv6 addresses in the tunnel, and both have this TCP port."""

    local: str
    remote: str
    port: int


def device_name(node_id: str) -> str:
    """Return the name of a node's device. wireguard-go needs names that are unique across namespaces."""
    return f"{tunnel_links.PREFIX}{hashlib.blake2b(node_id.encode(), digest_size=3).hexdigest()}v"


def remove_all() -> None:
    """Remove the host's devices with their keys, the route and the rules. Raises NetworkError."""
    _delete_devices()
    tunnel_links.refuse_rest(refuse=False, subnet=TUNNELS)
    with closing(LibNftables()) as nft:
        nft.run(rules.remove())


def _delete_devices() -> None:
    for name in tunnel_links.present(_NAMES):
        tunnel_links.delete(name)


class VolumeTunnels:
    """This class manages the tunnels. Its methods block, can be repeated, and raise NetworkError."""

    def __init__(self, node_id: str, data_path_port: int) -> None:
        self._node_id = node_id
        self._name = device_name(node_id)
        self._port = tunnels.port(data_path_port)
        self._lock = threading.Lock()
        self._told: dict[str, Peer] = {}  # by the twin's first address
        self._mtus: dict[str, int] = {}  # likewise
        self._listed = ""

    def key(self) -> str:
        """Return the node's public key. It lasts as long as the device, which is made if it is missing."""
        with self._turn():
            return wireguard.text_of(self._device()[1].key)

    def open(self, minor: int, twin: Twin) -> Ends:
        """Make or repair a volume's tunnel. Nothing passes until the twin's key and address are known."""
        ends = Ends(address(self._node_id, minor), address(twin.node_id, minor), self._port)
        inside = node_of(ends.remote)
        with self._turn():
            method, device = self._device()
            if twin.address and (key := wireguard.key_of(twin.key)):
                self._meet(method, device, Peer(key, twin.address, self._port, inside, prefix=NODE_PREFIX))
                self._mtus[inside] = _mtu_to(twin.address, self._port)
            link = tunnel_links.bring_up(self._name, ends.local, min(self._mtus.values(), default=_MIN_MTU))
            routes = tunnel_links.routes(TUNNELS)
            if routes.get(ends.remote) != link:
                tunnel_links.set_route(ends.remote, link)
            if former := [each for each in routes if minor_of(each) == minor and each != ends.remote]:
                self._forget(method, former)
        return ends

    def drop(self, minor: int) -> None:
        """Remove a volume's tunnel, and its twin if they share no other volume."""
        with self._turn():
            if method := self._method():
                self._forget(
                    method, [each for each in tunnel_links.routes(TUNNELS) if minor_of(each) == minor]
                )
                tunnel_links.delete_address(self._name, address(self._node_id, minor))

    @contextmanager
    def _turn(self) -> Iterator[None]:
        with self._lock:
            try:
                yield
            except OSError as error:
                raise NetworkError(f"setting up {self._name}: {error}") from error

    def _method(self) -> Method | None:
        """Return the implementation that drives the device, or None if there is no device."""
        kind = tunnel_links.kind_of(self._name)
        return next((each for each in (wireguard.Kernel(), wireguard.Userspace()) if each.kind == kind), None)

    def _device(self) -> tuple[Method, Device]:
        """Return the device, which has a key and is guarded by the rules."""
        self._guard()
        method = self._method()
        if method is None:
            method, lack = wireguard.find_method()
            if method is None:
                raise NetworkError(lack)
            _delete_devices()  # one of the node's former id has the port
            tunnel_links.check_port(self._port)
            method.create(self._name)
        device = method.read(self._name)
        if not device.key or device.port != self._port:
            method.configure(self._name, self._port)
            device = method.read(self._name)
        return method, device

    def _guard(self) -> None:
        """Restore the unreachable route and the table, which a firewall's reload may have removed."""
        tunnel_links.refuse_rest(refuse=True, subnet=TUNNELS)
        with closing(LibNftables()) as nft:
            with suppress(NetworkError):  # the table is missing
                if nft.list(f"table {rules.TABLE}") == self._listed:
                    return
            nft.run(rules.table(self._name, self._port))
            self._listed = nft.list(f"table {rules.TABLE}")

    def _meet(self, method: Method, device: Device, peer: Peer) -> None:
        """Make a twin a peer, in place of the one with its former key."""
        gone = [key for key, inside in device.inside.items() if inside == peer.inside and key != peer.key]
        if device.inside.get(peer.key) != peer.inside:
            method.change(self._name, gone, [peer], [])
        else:
            aim = must_aim(peer, self._told.get(peer.inside), device, time.time())
            method.change(self._name, gone, [], [peer] if aim else [])
        self._told[peer.inside] = peer

    def _forget(self, method: Method, remotes: list[str]) -> None:
        """Delete the routes to these copies, and the peers to which no route is left."""
        for each in remotes:
            tunnel_links.delete_route(each)
        needed = {node_of(each) for each in tunnel_links.routes(TUNNELS)}
        unused = {node_of(each) for each in remotes} - needed
        peers = method.read(self._name).inside
        method.change(self._name, [key for key, inside in peers.items() if inside in unused], [], [])
        for inside in unused:
            self._told.pop(inside, None)
            self._mtus.pop(inside, None)


def _mtu_to(host: str, port: int) -> int:
    """Return the MTU of a tunnel to a host, by the route to it; the least if there is no route now."""
    family, option = (
        (socket.AF_INET6, (socket.IPPROTO_IPV6, _IPV6_MTU))
        if ":" in host
        else (socket.AF_INET, (socket.IPPROTO_IP, _IP_MTU))
    )
    with socket.socket(family, socket.SOCK_DGRAM) as probe:
        try:
            probe.connect((host, port))  # which sends nothing
        except OSError:
            return _MIN_MTU
        return max(_MIN_MTU, min(probe.getsockopt(*option), _MAX_UNDERLAY_MTU) - OVERHEAD)
