"""The fast path's eBPF programs carry packets between containers' ports and the underlay's link, past
bridges, VXLAN devices and the host's IP stack. Those of the routing mesh leave from the ingress bridge.

The programs (`netplane.kernel.bpf.vxlan`) know nothing that the devices don't, and nothing of connections. So
any packet may take either way, at either end. They end with this process, however it ends: the kernel empties
a map of programs, and undoes a link of tcx, when nobody has it open. What stays at the ports then calls an
empty map.
"""

import contextlib
import errno
import functools
import logging
import os
import socket
import struct
import threading
from collections.abc import Collection, Iterable, Iterator, Mapping
from dataclasses import dataclass, field

from cluster.files import closing_fd
from cluster.protocol.dataplane import mac_for
from netplane.errors import NetworkError
from netplane.kernel import links, shortcuts
from netplane.kernel.bpf import kernel as bpf
from netplane.kernel.bpf import vxlan
from netplane.kernel.bpf.assembler import Program
from netplane.kernel.interfaces import port_index
from netplane.kernel.netlink import tc
from netplane.kernel.netlink.wire import NetlinkSocket
from netplane.model import Interface, Segment

log = logging.getLogger("shoal.netplane")

_NAME = "shoal_fast_path"
_MAX_ENTRIES = {"places": 1 << 18, "here": 1 << 14}
"""Addresses in all networks of this node: on other nodes, and on this one."""
_VALUE_SIZES = {"places": vxlan.PLACE_SIZE, "here": 4}
_OF_HOST, _OF_CONTAINER = 0, 1  # slots


@dataclass
class _Network:
    vni: int
    programs: bpf.Map
    places: set[str] = field(default_factory=set)
    here: dict[str, int] = field(default_factory=dict)


class FastPath:
    """This class manages the fast path. Its methods run in the host's network namespace, in any thread, and
    never fail: if the kernel refuses a network's programs, the network uses its devices."""

    def __init__(self, host: NetlinkSocket, *, wanted: bool) -> None:
        self._host = host
        self.wanted = wanted
        self._ports: dict[str, Interface] = {}
        self._lock = threading.RLock()
        self._networks: dict[str, _Network] = {}
        self._maps: dict[str, bpf.Map] = {}
        self._receiving: int | None = None  # the descriptor that keeps the program at the underlay's link

    def open(self, segment: Segment, vni: int, address: str, port: int) -> None:
        """Enable the fast path for an unencrypted network whose devices exist; call `place` next. `address`
        and `port` are those of the data path."""
        if not self.wanted:
            return
        with self._changing(segment.network_id):
            self.close(segment.network_id)
            if why := missing():
                raise NetworkError(why)
            end = vxlan.TunnelEndpoint(address, port, links.ethernet_link_of(address))
            network = _Network(vni, bpf.make_map("programs", 4, 4, 2, bpf.PROGRAMS))
            self._networks[segment.network_id] = network
            self._receive(end)
            for slot in (_OF_HOST, _OF_CONTAINER):
                code = vxlan.encapsulate(end, vni, of_container=slot == _OF_CONTAINER)
                with _loaded(code, self._maps) as program:
                    network.programs.put(_word(slot), _word(program))
            if segment.ingress and segment.gateway:
                self._attach(network, segment.gateway, segment.index, _OF_HOST)
            self.enter([each for each in self._ports.values() if each.network_id == segment.network_id])

    def place(self, network_id: str, places: Mapping[str, str], gone: Collection[str]) -> None:
        """Add the remote addresses in `places` (address → node's address), and remove those in `gone`."""
        with self._changing(network_id) as network:
            if network is not None:
                self._maps["places"].take(vxlan.key(network.vni, each) for each in gone)
                network.places.difference_update(gone)
                network.places.update(places)
                self._maps["places"].put_all(
                    {vxlan.key(network.vni, each): vxlan.place(node) for each, node in places.items()}
                )

    def enter(self, interfaces: Iterable[Interface]) -> None:
        """Add a container's interfaces to the fast path."""
        for each in interfaces:
            with self._changing(each.network_id) as network:
                self._ports[each.port] = each
                if network is not None and each.mac == mac_for(each.address):
                    self._attach(network, each.address, port_index(each.port), _OF_CONTAINER)

    def leave(self, interfaces: Iterable[Interface]) -> None:
        """Remove a container's interfaces from the fast path, unless another now has their addresses."""
        for each in interfaces:
            with self._changing(each.network_id) as network:
                self._ports.pop(each.port, None)
                if network is not None and network.here.get(each.address) == port_index(each.port):
                    self._maps["here"].take([vxlan.key(network.vni, each.address)])
                    del network.here[each.address]

    def leads(self, network_id: str, address: str) -> str:
        """Return the node address to which the fast path sends an address's packets, or "" if none."""
        with self._lock:
            network = self._networks.get(network_id)
            node = self._maps["places"].get(vxlan.key(network.vni, address)) if network is not None else None
            return socket.inet_ntoa(node[:4]) if node else ""

    def close(self, network_id: str) -> None:
        """Disable the fast path for a network."""
        with self._lock:
            if (network := self._networks.pop(network_id, None)) is None:
                return
            network.programs.close()
            for name, addresses in (("places", network.places), ("here", network.here)):
                if addresses:
                    self._maps[name].take(vxlan.key(network.vni, each) for each in addresses)
            if not self._networks:
                self._stop_receiving()
                while self._maps:
                    self._maps.popitem()[1].close()

    def close_all(self) -> None:
        """Disable the fast path for all networks."""
        for network_id in list(self._networks):
            self.close(network_id)

    @contextlib.contextmanager
    def _changing(self, network_id: str) -> Iterator[_Network | None]:
        with self._lock:
            try:
                yield self._networks.get(network_id)
            except NetworkError as error:
                log.warning("network %s does not take the fast path: %s", network_id, error)
                self.close(network_id)

    def _receive(self, end: vxlan.TunnelEndpoint) -> None:
        for name in _MAX_ENTRIES.keys() - self._maps.keys():
            self._maps[name] = bpf.make_map(name, 8, _VALUE_SIZES[name], _MAX_ENTRIES[name])
        self._stop_receiving()
        if why := missing(receiving=True):
            log.info("the fast path only sends: %s", why)
        else:
            with _loaded(vxlan.decapsulate(end), self._maps) as program:
                self._receiving = bpf.link(program, end.link, bpf.TCX_INGRESS)

    def _stop_receiving(self) -> None:
        if self._receiving is not None:
            os.close(self._receiving)
            self._receiving = None

    def _attach(self, network: _Network, address: str, link: int, slot: int) -> None:
        hook = tc.INGRESS if slot == _OF_CONTAINER else tc.EGRESS
        with _loaded(vxlan.call(slot), {"programs": network.programs}) as program:
            messages = [tc.clsact(link), tc.program(link, hook, program, _NAME)]
            self._host.execute(messages, "tc's hooks", ignore=(errno.ENODEV,))  # a container that is going
        network.here[address] = link
        self._maps["here"].put(vxlan.key(network.vni, address), _word(link))


@functools.cache
def missing(*, receiving: bool = False) -> str:
    """Return why this kernel can't send on the fast path, or receive on it; "" if it can."""
    frame = (bytes(12) + b"\x08\x00\x45").ljust(128, b"\0")
    try:
        with _loaded(vxlan.trial(receiving=receiving), {}) as program:
            refused, _ = bpf.run(program, frame)
    except NetworkError as error:
        return str(error)
    if refused:
        return f"this kernel's eBPF can't {'remove' if receiving else 'add'} the headers of VXLAN"
    return shortcuts.missing() if receiving else ""


@contextlib.contextmanager
def _loaded(code: Program, maps: Mapping[str, bpf.Map]) -> Iterator[int]:
    """A program's descriptor, until something in the kernel keeps it."""
    descriptors = {name: each.descriptor for name, each in maps.items()}
    with closing_fd(bpf.load_program(_NAME, code.assemble(descriptors), kind=bpf.SCHED_CLS)) as program:
        yield program


def _word(number: int) -> bytes:
    return struct.pack("=I", number)
