"""Lists this machine's addresses, and chooses the one to advertise.

Only real devices count: not the bridges of containers and virtual machines, not tunnels and VPNs. Where
several remain, the one of the default route stands out, unless it is public beside a private one: a cluster
does not go to the Internet unasked.
"""

import errno
import ipaddress
import socket
from collections import Counter
from collections.abc import Sequence
from typing import NamedTuple

from cluster.errors import InvalidArgument
from cluster.values.ports import host_and_port
from netplane.kernel import links, routing
from netplane.kernel.leased_addresses import host_addresses

_LOOPBACK = 1  # the index of the loopback device in every network namespace
_CONTAINER_UPLINKS = frozenset({"veth", "macvlan", "ipvlan", "netkit"})
_UNREACHABLE = 2
"""The rank of addresses that other machines don't reach by themselves; see Address."""
_TUNNELS = frozenset(
    {"tun", "wireguard", "ppp", "vxlan", "geneve", "gre", "gretap", "erspan", "ipip", "sit", "ip6tnl"}
    | {"ip6gre", "ip6gretap", "vti", "vti6", "xfrm", "bareudp", "gtp", "dummy", "ifb", "nlmon"}
)
"""Kinds of links (IFLA_INFO_KIND) that lead nowhere by themselves: over another device, or not at all."""


class Device(NamedTuple):
    """This describes a network device that is up."""

    number: int
    name: str
    kind: str = ""
    """This is the kernel's link kind; it is empty for a physical card."""
    master: int = 0
    """This is the bridge or bond that the device is a port of."""


class Address(NamedTuple):
    """This describes an IPv4 address of this machine."""

    device: str
    address: str
    rank: int = 0
    """The lowest rank is advertised. 0: a physical device. 1: a container's uplink. 2: a tunnel, or a bridge
    without a physical port. 3: link-local (169.254.0.0/16), or a secondary address in its subnet."""
    default_route: bool = False
    prefix: int = 32

    @property
    def virtual(self) -> bool:
        """Return whether the address is on a tunnel, or on a bridge without a physical port."""
        return self.rank == _UNREACHABLE

    @property
    def secondary(self) -> bool:
        """Return whether the address is link-local, or a further one in its subnet."""
        return self.rank > _UNREACHABLE

    def __str__(self) -> str:
        return f"{self.address} on {self.device}"


def rank(device: Device, devices: Sequence[Device]) -> int:
    """Return the rank of a device's addresses; see Address."""
    if device.kind == "bridge":
        ports = (port for port in devices if port.master == device.number and port.number != device.number)
        return 0 if any(rank(port, devices) == 0 for port in ports) else 2
    if device.kind in _TUNNELS:
        return 2
    return 1 if device.kind in _CONTAINER_UPLINKS else 0


def choose(addresses: Sequence[Address], command: str = "swarm init") -> str:
    """Return the address to advertise. An error tells the user to type `command`.

    Raises:
        InvalidArgument: there is none, or none stands out; the message lists them.
    """
    if not addresses:
        raise InvalidArgument(
            "could not find the system's IP address: the nodes of a cluster reach each other by IPv4; give "
            "this machine an address, or say with --advertise-addr where the others reach it"
        )
    best = min(each.rank for each in addresses)
    real = [each for each in addresses if each.rank == best]
    if len(real) == 1:
        return real[0].address
    outward = [each for each in real if each.default_route]
    if len(outward) == 1 and not (_public(outward[0]) and not all(map(_public, real))):
        return outward[0].address
    # A private address on the public device, such as DigitalOcean's anchor, is rarely the private network.
    public_devices = {each.device for each in real if _public(each)}
    advised = min(real, key=lambda each: (_public(each), each.device in public_devices))
    by_device = Counter(each.device for each in addresses)[advised.device] == 1
    raise InvalidArgument(
        "could not choose an IP address to advertise since this system has multiple addresses "
        f"({', '.join(map(str, real))}): say which one the other nodes reach it at, as in "
        f"`docker {command} --advertise-addr {advised.device if by_device else advised.address}`"
    )


def _public(each: Address) -> bool:
    return ipaddress.ip_address(each.address).is_global


def system_addresses(*, loopback: bool = False) -> list[Address]:
    """Return this machine's IPv4 addresses; those of the loopback device only with `loopback`. A floating
    address is not the machine's own."""
    devices = {
        link.index: Device(link.index, link.name, link.kind, link.master)
        for link in links.list_links().values()
        if link.up and (loopback or link.index != _LOOPBACK)
    }
    outward = _default_device(routing.destinations(4))
    addresses = []
    for entry in host_addresses():
        device, address = devices.get(entry.link), entry.address
        if device is None or address.version != 4 or entry.leased:
            continue
        further = entry.secondary or address.ip.is_link_local
        how_real = 3 if further else rank(device, list(devices.values()))
        is_outward = device.number == outward
        addresses.append(
            Address(device.name, str(address.ip), how_real, is_outward, address.network.prefixlen)
        )
    return addresses


def _default_device(routes: Sequence[routing.Destination]) -> int:
    """The device of the default route with the lowest metric; 0 if there is none, or several."""
    defaults = [
        (route.metric, route.link)
        for route in routes
        if route.table == routing.MAIN and not route.subnet.prefixlen
    ]
    best = {device for metric, device in defaults if metric == min(defaults)[0]}
    return best.pop() if len(best) == 1 else 0


def own_addresses() -> set[str]:
    """Return every address that this machine may be reached at."""
    return {each.address for each in system_addresses()}


def is_here(address: str) -> bool:
    """Return whether an address is this machine's at this moment. This does not block."""
    with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as probe:
        try:
            probe.bind((address, 0))
        except OSError as error:
            return error.errno != errno.EADDRNOTAVAIL
    return True


def source_towards(targets: Sequence[str]) -> str:
    """Return the local address that routes to the first reachable of these ("host[:port]"), or ""."""
    for target in targets:
        host, port = host_and_port(target)
        try:
            with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as probe:
                probe.connect((host, port or 1))  # UDP: sends nothing, asks for the route
                source = str(probe.getsockname()[0])
        except OSError:
            continue
        if not ipaddress.ip_address(source).is_loopback:  # else a tunnel's end here
            return source
    return ""


def resolve(text: str, flag: str, *, any_address: bool = False, present: str = "") -> str:
    """Resolve an IPv4 address or the name of a network interface to an address.

    Args:
        flag: where it was given, for the message.
        any_address: 0.0.0.0 is one.
        present: the address to keep if it is among those of the interface.

    Raises:
        InvalidArgument: it is none that other nodes could use.
    """
    if named := [each for each in system_addresses(loopback=True) if each.device == text]:
        if any(each.address == present for each in named):
            return present
        first = [each.address for each in named if each.rank == min(named, key=lambda one: one.rank).rank]
        if len(first) == 1:
            return first[0]
        listed = " and ".join(first)
        raise InvalidArgument(f"{flag}: interface {text} has more than one IPv4 address ({listed}): give one")
    try:
        address = ipaddress.ip_address(text)
    except ValueError:
        raise InvalidArgument(
            f"{flag}: invalid address {text!r}: use an IP address or the name of a network interface with one"
        ) from None
    if address.version == 6:
        raise InvalidArgument(
            f"{flag}: {text} is an IPv6 address, and the nodes of a cluster reach each other by IPv4: give "
            "an IPv4 address, or an interface that has one"
        )
    if address.is_unspecified and not any_address:
        raise InvalidArgument(
            f"{flag}: other nodes can't reach {text}: give an address of this machine, or an interface's name"
        )
    if address.is_multicast or text == "255.255.255.255":
        raise InvalidArgument(f"{flag}: {text} is no machine's address")
    return str(address)
