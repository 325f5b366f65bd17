"""These trials run the network plane's functions in an empty network namespace, and send packets."""

import secrets
import socket
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path

from cluster.defaults import DATA_PATH_PORT
from cluster.networks.encryption import tunnel_address
from cluster.protocol.dataplane import mac_for
from netplane.encryption import wireguard
from netplane.kernel import entry_node, links, netns, shortcuts, tunnel_links
from netplane.kernel.bpf import connect
from netplane.kernel.libnftables import LibNftables
from netplane.kernel.netlink import nft, route
from netplane.kernel.netlink.wire import NETFILTER, ROUTE, NetlinkSocket
from netplane.rules import encryption as encryption_rules
from netplane.rules import sandbox as sandbox_rules
from netplane.rules.table import HostTable
from shoal.tools.doctor.trials.leftovers import CONTROL, DEVICE

_ENDS = ("198.18.0.1", "198.18.0.2")
"""Two nodes' addresses; of RFC 2544's range for tests, though nothing leaves the namespaces."""
_INSIDE = ("10.213.7.1", "10.213.7.2")
_PORT, _WIREGUARD_PORT, _VNI = DATA_PATH_PORT, 4787, 4095
_WORD = b"doctor"
_TIMEOUT_SECONDS = 3.0


def host_rules(_: Path) -> str:
    """Load the host's nftables tables, as shoald does when it starts."""
    rules, messages = LibNftables(), NetlinkSocket(NETFILTER)
    table = HostTable(rules, messages, {}, {})
    table.start((), ())
    table.apply(())
    table.tell_cluster(_ENDS, _PORT)
    return ""


def sandbox_rule_set(_: Path) -> str:
    """Load the nftables tables of a sandbox that uses service discovery and virtual IPs."""
    _commit_sandbox(None)
    return ""


def mesh_rules(_: Path) -> str:
    """Load the tables of a sandbox in the routing mesh, which sends replies back by an egress hook."""
    _commit_sandbox(("lo", 1))
    return ""


def _commit_sandbox(mesh: tuple[str, int] | None) -> None:
    vips = {_INSIDE[0]: _INSIDE[1:]}
    hook = entry_node.has_egress_hook()
    messages = sandbox_rules.whole(
        dns_port=53, mesh=mesh, networks=((vips, ""),), had_ipv6=False, egress_hook=hook
    )
    nft.commit(NetlinkSocket(NETFILTER), messages)
    if mesh is not None and not hook:
        entry_node.steer(mesh[1])


def bridge_rules(_: Path) -> str:
    """Load an nftables table of the bridge family."""
    LibNftables().run("table bridge doctor { chain c { type filter hook prerouting priority -300; }; }\n")
    return ""


def connect_programs(_: Path) -> str:
    """Try the eBPF programs that run at connect()."""
    return connect.missing()


def past_bridges(_: Path) -> str:
    """Try the eBPF program that sends frames straight into a container."""
    return shortcuts.missing()


def macvlan(_: Path) -> str:
    """Create a macvlan device."""
    return _on_top("macvlan")


def ipvlan(_: Path) -> str:
    """Create an ipvlan device."""
    return _on_top("ipvlan")


def vlan(_: Path) -> str:
    """Create a VLAN device."""
    return _on_top("vlan", vlan_id=7)


def _on_top(kind: str, **settings: object) -> str:
    links.add_link("lower0", "veth", peer={"ifname": "lower1"})
    parent = links.list_links()["lower0"].index
    links.add_link("upper0", kind, link=parent, **settings)
    return ""


def sctp(_: Path) -> str:
    """Open an SCTP socket."""
    socket.socket(socket.AF_INET, socket.SOCK_STREAM, socket.IPPROTO_SCTP).close()
    return ""


@dataclass(frozen=True)
class _Node:
    """One of two nodes that a cable joins. `namespace` is a descriptor."""

    namespace: int
    address: str
    inside: str


@contextmanager
def _at(node: _Node) -> Iterator[None]:
    """Be in a node's namespace; the trial's process has one thread."""
    netns.enter_namespace(node.namespace)
    yield


def _two_nodes() -> tuple[_Node, _Node]:
    """This namespace and another one, joined by a veth pair, with addresses."""
    here = netns.current()
    netns.leave()
    there = netns.current()
    links.add_link("cable", "veth", peer={"ifname": "cable", "net_ns_fd": here})
    nodes = tuple(_Node(*each) for each in zip((here, there), _ENDS, _INSIDE, strict=True))
    for node in nodes:
        with _at(node):
            kernel = NetlinkSocket(ROUTE)
            index = links.list_links()["cable"].index
            kernel.execute(
                [route.address(index, node.address, 24), route.link_up(index)], "joining two nodes"
            )
    return nodes[0], nodes[1]


def _carries(one: _Node, other: _Node, source: str, target: str, port: int) -> str:
    """Send a datagram from one node's address to the other's, a few times, until it arrives."""
    family = socket.AF_INET6 if ":" in target else socket.AF_INET
    with _at(other):
        receiver = socket.socket(family, socket.SOCK_DGRAM)
        receiver.bind((target, port))
        receiver.settimeout(0.2)
    with _at(one):
        sender = socket.socket(family, socket.SOCK_DGRAM)
        sender.bind((source, 0))
    with sender, receiver:
        for _ in range(int(_TIMEOUT_SECONDS / 0.2)):
            sender.sendto(_WORD, (target, port))
            try:
                if receiver.recv(64) == _WORD:
                    return ""
            except TimeoutError:
                continue
    return "a packet that was sent through it did not arrive"


def vxlan(_: Path) -> str:
    """Send a packet between two nodes' bridges, through a VXLAN tunnel."""
    nodes = _two_nodes()
    for node, peer in (nodes, nodes[::-1]):
        with _at(node):
            bridge = links.ensure_bridge(
                "sho0", mac=mac_for(node.inside), mtu=1450, address=f"{node.inside}/24"
            )
            tunnel = links.ensure_vxlan(
                "shx0", bridge=bridge, vni=_VNI, local=node.address, port=_PORT, mtu=1450
            )
            mac = mac_for(peer.inside)
            NetlinkSocket(ROUTE).execute(
                [
                    route.tunnel_entry(tunnel, mac, peer.address),
                    route.neighbour(bridge, peer.inside, mac),
                ],
                "placing addresses",
            )
    return _carries(*nodes, *_INSIDE, _WIREGUARD_PORT)


def wireguard_in_kernel(_: Path) -> str:
    """Send a packet through a tunnel of the kernel's WireGuard."""
    return _encrypted(wireguard.Kernel(), ("shs000000e0", "shs000000e1"))


def wireguard_go(_: Path) -> str:
    """Send a packet through a wireguard-go tunnel. Its processes end with the trial; their sockets don't."""
    number = secrets.token_hex(2)  # these names are unique on a machine, whatever namespaces it has
    names = f"{DEVICE}{number}a", f"{DEVICE}{number}b"
    try:
        return _encrypted(wireguard.Userspace(), names)
    finally:
        for name in names:
            (CONTROL / f"{name}.sock").unlink(missing_ok=True)


def _encrypted(method: wireguard.Method, names: tuple[str, str]) -> str:
    nodes = _two_nodes()
    inside = tunnel_address(nodes[0].address), tunnel_address(nodes[1].address)
    keys = []
    for node, name, own in zip(nodes, names, inside, strict=True):
        with _at(node):
            LibNftables().run(encryption_rules.table(_PORT, (_VNI,)))
            method.create(name)
            method.configure(name, _WIREGUARD_PORT)
            keys.append(method.read(name).key)
            tunnel_links.bring_up(name, own, 1420)
    for number, node in enumerate(nodes):
        other = 1 - number
        with _at(node):
            peer = wireguard.Peer(keys[other], nodes[other].address, _WIREGUARD_PORT, inside[other])
            method.change(names[number], (), (peer,), ())
            tunnel_links.set_route(inside[other], links.list_links()[names[number]].index)
    return _carries(*nodes, *inside, _PORT)  # the only port that the rules of encrypted networks let in
