"""Manages bridges and VXLAN devices through pyroute2, in worker threads and off the hot path."""

import hashlib
import ipaddress
import os
import re
import socket
import struct
import sys
from collections.abc import Iterable, Iterator, Sequence
from contextlib import closing, contextmanager
from dataclasses import dataclass
from typing import Any, NamedTuple

from pyroute2.netlink.exceptions import NetlinkError as RouteError

from cluster.extensions.publish import is_interface
from netplane.errors import NetworkError
from netplane.kernel import routing, sysctl
from netplane.kernel.netlink.routes import open_routes
from netplane.kernel.netlink.wire import ROUTE, NetlinkSocket, attributes, message

_NO_DETECTION = 0x02  # IFA_F_NODAD
_NO_ROUTE = 0x200  # IFA_F_NOPREFIXROUTE
_UP = 0x01  # IFF_UP
_SCOPE_LINK = 253
_ETHERNET = 1  # ARPHRD_ETHER
_PERMANENT = 0x80  # NUD_PERMANENT
_KERNEL = 2  # RTPROT_KERNEL
_LOCAL_TABLE, _LOOPBACK = 255, 1
# <linux/rtnetlink.h>, <linux/if_link.h>
_GETLINK = 18
_ADDRESS, _IFNAME, _MTU, _MASTER, _LINKINFO, _IFALIAS, _INFO_KIND = 1, 3, 4, 10, 18, 20, 1
_LINK_HEADER = struct.Struct("=4xiI4x")


@dataclass(frozen=True)
class Link:
    """This describes a link of the current network namespace."""

    index: int
    name: str
    kind: str
    mtu: int
    mac: str = ""
    alias: str = ""
    up: bool = True
    master: int = 0  # the bridge that it is a port of
    under: int = 0  # the device that it is on


class KernelRefused(NetworkError):
    """The kernel refused a change of links; `errno` is its reason."""

    def __init__(self, message: str, errno: int) -> None:
        super().__init__(message)
        self.errno = errno


@contextmanager
def rtnetlink(what: str) -> Iterator[Any]:
    """Give pyroute2's socket, and turn its errors into KernelRefused, which begins with `what`."""
    try:
        with open_routes() as route:
            yield route
    except RouteError as error:
        reason = error.args[1] if len(error.args) > 1 else error
        raise KernelRefused(f"{what}: {reason}", int(error.code)) from error


OVERLAY_PREFIX, LOCAL_PREFIX = "sho", "shb"
"""The names of the bridges of overlay networks, and of a user's local networks, begin with these."""
NO_SOURCE = "0.0.0.0"
"""A VXLAN device with this local address sends from the one that the route gives."""


def own_mac(*parts: str) -> str:
    """Return a MAC address for a link on this host, the same on every run.

    udev would change an address that the kernel chose (MACAddressPolicy= in systemd.link(5)), and the kernel
    would then flush all neighbours on the link.
    """
    digest = hashlib.blake2b(" ".join(parts).encode(), digest_size=4).hexdigest()
    return "02:53:" + ":".join(digest[at : at + 2] for at in range(0, 8, 2))


def list_links() -> dict[str, Link]:
    """Return all links by name. Raises NetworkError.

    pyroute2 would decode some hundred attributes of each link, at every change of a network.
    """
    with closing(NetlinkSocket(ROUTE)) as kernel:
        replies = kernel.dump(message(_GETLINK, 0, bytes(_LINK_HEADER.size)), strict=True)
    return {link.name: link for link in map(_parsed_link, replies)}


def _parsed_link(reply: bytes) -> Link:
    index, flags = _LINK_HEADER.unpack_from(reply)
    has = attributes(reply[_LINK_HEADER.size :])
    return Link(
        index,
        _text(has[_IFNAME]),
        _text(attributes(has.get(_LINKINFO, b"")).get(_INFO_KIND, b"")),
        int.from_bytes(has.get(_MTU, b""), sys.byteorder),
        has.get(_ADDRESS, b"").hex(":"),
        _text(has.get(_IFALIAS, b"")),
        up=bool(flags & _UP),
        master=int.from_bytes(has.get(_MASTER, b""), sys.byteorder),
    )


def _text(value: bytes) -> str:
    return os.fsdecode(value.rstrip(b"\0"))


def is_generated(name: str, *prefixes: str) -> bool:
    """Return whether Shoal made up a link's name, from one of these prefixes and a digest.

    A prefix alone proves nothing: an administrator's bridge may be called `shbr0`.
    """
    return any(re.fullmatch(f"{prefix}[0-9a-f]{{10}}[0-9a-fp]*", name) for prefix in prefixes)


def delete_links(names: list[str]) -> None:
    """Delete links; those that are gone already are no error."""
    with rtnetlink("deleting links") as route:
        for name in names:
            for index in route.link_lookup(ifname=name):
                try:
                    route.link("del", index=index)
                except RouteError as error:
                    if error.code != 19:  # ENODEV: gone meanwhile
                        raise


def add_link(name: str, kind: str, **settings: object) -> None:
    """Create a link that is down; `settings` have pyroute2's names. Raises KernelRefused."""
    with rtnetlink(f"making {kind} device {name}") as route:
        route.link("add", ifname=name, kind=kind, **settings)


def rename(name: str, final: str, *, alias: str) -> None:
    """Give a link that is down its name and its alias, both or none. Raises KernelRefused."""
    with rtnetlink(f"naming {final}") as route:
        for index in route.link_lookup(ifname=name):
            route.link("set", index=index, ifname=final, ifalias=alias)


def set_up(name: str) -> None:
    """Bring up a parent link that has no addresses of its own. Raises KernelRefused."""
    sysctl.write(f"ipv6/conf/{name}/disable_ipv6", "1", optional=True)
    with rtnetlink(f"setting {name} up") as route:
        for index in route.link_lookup(ifname=name):
            route.link("set", index=index, state="up")


def set_local_route(subnet: str, there: bool) -> None:
    """Add a local route, by which this host accepts all packets to an IPv6 subnet, or remove it."""
    local = {
        "family": socket.AF_INET6,
        "dst": subnet,
        "table": _LOCAL_TABLE,
        "type": "local",
        "oif": _LOOPBACK,
    }
    with rtnetlink(f"setting the local route for {subnet}") as route:
        try:
            route.route("replace" if there else "del", **local)
        except RouteError:
            if there:  # else there is no such route, or no IPv6 at all
                raise


def clear_addresses(name: str) -> None:
    """Remove every address from a link, if the link exists."""
    with rtnetlink(f"taking the addresses of {name}") as route:
        for index in route.link_lookup(ifname=name):
            route.flush_addr(index=index, family=2)
            route.flush_addr(index=index, family=10)


def ensure_bridge(
    name: str,
    *,
    mac: str,
    mtu: int,
    address: str,
    address6: str = "",
    more: Sequence[str] = (),
    routed: bool = True,
) -> int:
    """Create or update a bridge that is up, with a fixed MAC and these addresses ("a.b.c.d/prefix", or "" for
    none; `more` are additional).

    Returns its index. An existing bridge keeps its ports. Unless `routed`, the routes to the subnets are
    the caller's to make, and an address that the bridge holds as a /32, as 0.5.0 leaves some, stays so.
    """
    flags = 0 if routed else _NO_ROUTE
    with rtnetlink(f"making bridge {name}") as route:
        indexes = route.link_lookup(ifname=name)
        new = not indexes
        if new:
            route.link(
                "add",
                ifname=name,
                kind="bridge",
                address=mac,
                br_forward_delay=0,
                br_mcast_snooping=0,
            )
            indexes = route.link_lookup(ifname=name)
        else:
            _bring_in_line(route, indexes[0], mac=mac)
        index: int = indexes[0]
        # Given when it is made, the MTU would follow the ports'. It comes first: below 1280 a link has no
        # IPv6, nor its sysctls.
        route.link("set", index=index, mtu=mtu)
        sysctl.prepare_bridge(name, ipv6=bool(address6))
        has = {
            f"{each.get_attr('IFA_ADDRESS')}/{each['prefixlen']}"
            for each in route.get_addr(index=index, family=2)
        }
        wanted = [each for each in (address, *more) if each]
        if not routed:
            wanted = [single if (single := _single(each)) in has else each for each in wanted]
        for stale in has.difference(wanted):
            ip, _, prefix = stale.partition("/")
            route.addr("del", index=index, address=ip, prefixlen=int(prefix))
        for each in wanted:
            if each not in has:
                ip, _, prefix = each.partition("/")
                route.addr(
                    "add",
                    index=index,
                    address=ip,
                    prefixlen=int(prefix),
                    broadcast=_broadcast(each),
                    flags=flags,
                )
        has6 = _global_addresses6(route, index)
        for stale6 in has6 - {address6}:
            ip, _, prefix = stale6.partition("/")
            route.addr("del", index=index, family=10, address=ip, prefixlen=int(prefix))
        if address6 and address6 not in has6:
            ip, _, prefix = address6.partition("/")
            # Told to do without duplicate detection: nobody else is on this link, and no one should wait.
            route.addr(
                "replace",
                index=index,
                family=10,
                address=ip,
                prefixlen=int(prefix),
                flags=flags | _NO_DETECTION,
            )
        route.link("set", index=index, state="up")
        if routed and not new:
            for each in _unrouted(route, index, [*wanted, *([address6] if address6 else [])]):
                _connect(route, index, each)
    return index


def _single(address: str) -> str:
    return f"{address.partition('/')[0]}/32"


def held_addresses(index: int, wanted: Iterable[str]) -> set[str]:
    """Return those of the `wanted` addresses that a link has, with that prefix or as a /32."""
    with rtnetlink("listing addresses") as route:
        held = {f"{each.get_attr('IFA_ADDRESS')}/{each['prefixlen']}" for each in route.get_addr(index=index)}
    return {each for each in wanted if each in held or _single(each) in held}


def _unrouted(route: Any, index: int, addresses: Iterable[str]) -> list[str]:
    """Those of a link's addresses ("address/prefix") whose subnet the host has no route to by the link."""
    addresses = list(addresses)
    reached = {
        f"{each.get_attr('RTA_DST')}/{each['dst_len']}"
        for family in {_family(each) for each in addresses}
        for each in route.get_routes(family=family, table=254, oif=index)
    }
    return [each for each in addresses if str(ipaddress.ip_interface(each).network) not in reached]


def _connect(route: Any, index: int, address: str) -> None:
    """The route that the kernel makes when a link gets an address."""
    own = ipaddress.ip_interface(address)
    more = {"prefsrc": str(own.ip), "scope": _SCOPE_LINK} if own.version == 4 else {"priority": 256}
    route.route("replace", family=_family(address), dst=str(own.network), oif=index, proto=_KERNEL, **more)


def _family(address: str) -> int:
    return socket.AF_INET6 if ":" in address else socket.AF_INET


def connected_addresses(index: int) -> set[str]:
    """Return those of a link's addresses, with prefixes, whose subnets are routed over the link."""
    with rtnetlink("listing addresses") as route:
        held = {f"{each.get_attr('IFA_ADDRESS')}/{each['prefixlen']}" for each in route.get_addr(index=index)}
        return held.difference(_unrouted(route, index, held))


def _global_addresses6(route: Any, index: int) -> set[str]:
    """A link's IPv6 addresses but the link-local ones, with prefixes."""
    return {
        f"{each.get_attr('IFA_ADDRESS')}/{each['prefixlen']}"
        for each in route.get_addr(index=index, family=10)
        if not ipaddress.IPv6Address(each.get_attr("IFA_ADDRESS")).is_link_local
    }


def _bring_in_line(route: Any, index: int, *, mac: str, **others: int) -> None:
    """Only what differs: the kernel forgets the neighbours of a link whose MAC is set, even to what it is."""
    (link,) = route.get_links(index)
    if link.get_attr("IFLA_ADDRESS") != mac:
        route.link("set", index=index, address=mac)
    changes = {
        name: value for name, value in others.items() if link.get_attr(f"IFLA_{name.upper()}") != value
    }
    if changes:
        route.link("set", index=index, **changes)


def isolate_ports(names: Sequence[str]) -> None:
    """Let these ports of a bridge reach the bridge itself only, not each other."""
    with rtnetlink("isolating ports") as route:
        for name in names:
            for index in route.link_lookup(ifname=name):
                route.brport("set", index=index, isolated=1)


def ensure_vxlan(
    name: str, *, bridge: int, vni: int, local: str, port: int, mtu: int, ipv6: bool = False
) -> int:
    """Create or update a VXLAN device on a bridge, without learning or flooding, and return its index.

    A device with another VNI, local address or port is replaced; any other is updated and may lose its
    neighbours. With `ipv6` it can have IPv6 neighbours and answers for them; it has no address of its own.
    """
    with rtnetlink(f"making VXLAN device {name}") as route:
        for index in route.link_lookup(ifname=name):
            info = route.get_links(index)[0].get_attr("IFLA_LINKINFO")
            data = info.get_attr("IFLA_INFO_DATA")
            same = (
                data.get_attr("IFLA_VXLAN_ID") == vni
                and data.get_attr("IFLA_VXLAN_LOCAL6" if ":" in local else "IFLA_VXLAN_LOCAL")
                == (None if local == NO_SOURCE else local)
                and data.get_attr("IFLA_VXLAN_PORT") == port
            )
            if same:
                _bring_in_line(route, index, mac=own_mac(name, local), mtu=mtu, master=bridge)
                _set_ipv6(name, on=ipv6)  # after the MTU, which may have been too small for IPv6
                route.link("set", index=index, state="up")
                return int(index)
            route.link("del", index=index)
        route.link(
            "add",
            ifname=name,
            kind="vxlan",
            address=own_mac(name, local),
            mtu=mtu,
            vxlan_id=vni,
            vxlan_port=port,
            **_vxlan_end(local),
            vxlan_learning=0,
            vxlan_proxy=1,
            vxlan_l2miss=0,
            vxlan_l3miss=0,
        )
        index = route.link_lookup(ifname=name)[0]
        _set_ipv6(name, on=ipv6)
        route.link("set", index=index, master=bridge, state="up")
    return int(index)


def add_vxlan_elsewhere(name: str, namespace: int, *, vni: int, local: str, port: int) -> None:
    """Create a VXLAN device, down, in another namespace (a descriptor), with its UDP socket in this one.

    Raises KernelRefused, also when the port is taken by anything but VXLAN of the same kind.
    """
    with rtnetlink(f"taking VXLAN on UDP port {port}") as route:
        settings = {"vxlan_id": vni, "vxlan_port": port, "vxlan_learning": 0, **_vxlan_end(local)}
        route.link("add", ifname=name, kind="vxlan", net_ns_fd=namespace, **settings)


def _set_ipv6(name: str, *, on: bool) -> None:
    if on:
        sysctl.write(f"ipv6/conf/{name}/addr_gen_mode", "1")
        sysctl.write(f"ipv6/conf/{name}/accept_ra", "0")
    sysctl.write(f"ipv6/conf/{name}/disable_ipv6", "0" if on else "1", optional=not on)


def _vxlan_end(local: str) -> dict[str, Any]:
    """Over IPv6 only inside WireGuard, which authenticates every byte: a checksum would be wasted work."""
    if ":" not in local:
        return {"vxlan_local": local}
    return {"vxlan_local6": local, "vxlan_udp_zero_csum6_tx": 1, "vxlan_udp_zero_csum6_rx": 1}


def mtu_of_address(address: str) -> int:
    """Return the MTU of the link that holds an address. If none does, as behind NAT, return that of the
    link towards it, but at most the Internet's 1500."""
    if (link := _holder(address)) is not None:
        return int(link.get_attr("IFLA_MTU"))
    link = _holder(_source_towards(address))
    return 1500 if link is None else min(1500, int(link.get_attr("IFLA_MTU")))


def is_own(address: str) -> bool:
    """Return whether a link of this host holds an IPv4 address."""
    return _holder(address) is not None


def _source_towards(address: str) -> str:
    with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as asking:
        try:
            asking.connect((address, 1))  # sends nothing
        except OSError:
            return ""
        return str(asking.getsockname()[0])


def ethernet_link_of(address: str) -> int:
    """Return the index of the Ethernet link that holds an IPv4 address. Raises NetworkError if none does."""
    link = _holder(address)
    if link is None or link["ifi_type"] != _ETHERNET:
        raise NetworkError(f"{address} is no IPv4 address of an Ethernet link")
    return int(link["index"])


def _holder(address: str) -> Any:
    with rtnetlink("looking for an address") as route:
        for each in route.get_addr(family=2):
            if each.get_attr("IFA_LOCAL") == address or each.get_attr("IFA_ADDRESS") == address:
                return route.get_links(each["index"])[0]
    return None


def address_at(places: Sequence[str]) -> str:
    """Return the host's first IPv4 address that matches a place (address, subnet, interface), or ""."""
    return next((each for each in addresses_at(places) if ":" not in each), "")


def addresses_at(places: Sequence[str]) -> list[str]:
    """Return the host's addresses that match the places (addresses, subnets, interfaces), in their order.
    IPv6 link-local addresses are left out, and a subnet does not match the gateway of a user's network."""
    with rtnetlink("looking for an address") as route:
        held = [
            (ipaddress.ip_address(each.get_attr("IFA_LOCAL") or each.get_attr("IFA_ADDRESS")), each["index"])
            for each in route.get_addr()
        ]
    addresses: dict[str, None] = {}
    for place in places:
        subnet = None if is_interface(place) else ipaddress.ip_network(place, strict=False)
        for address, index in held:
            if address.version == 6 and address.is_link_local:
                continue
            name = name_of(index)
            is_meant = "/" not in place or not is_generated(name, OVERLAY_PREFIX, LOCAL_PREFIX)
            if place == name or (subnet is not None and address in subnet and is_meant):
                addresses[str(address)] = None
    return list(addresses)


def own_addresses() -> set[str]:
    """Return all IPv4 and IPv6 addresses of this host."""
    with rtnetlink("listing addresses") as route:
        return {str(each.get_attr("IFA_LOCAL") or each.get_attr("IFA_ADDRESS")) for each in route.get_addr()}


class SubnetRoute(NamedTuple):
    """A route to a subnet. `link` is "" for a route without a single link, such as a blackhole."""

    subnet: routing.IPNetwork
    link: str
    connected: bool


def subnet_routes(version: int) -> list[SubnetRoute]:
    """Return the host's routes of an IP version from one listing, except default and link-local ones."""
    routes = []
    for each in routing.destinations(version):
        if not each.subnet.prefixlen or (version == 6 and each.subnet.is_link_local):
            continue
        link = name_of(each.link)
        if each.link and not link:
            continue  # the link was deleted after the listing, and its routes with it
        routes.append(SubnetRoute(each.subnet, link, each.connected))
    return routes


def routed_subnets(ignore: set[str]) -> list[routing.IPNetwork]:
    """Return the IPv4 subnets that the host has routes to, except through the links named in `ignore`."""
    return [each.subnet for each in subnet_routes(4) if each.link not in ignore]


def connected_subnets(version: int) -> list[tuple[str, routing.IPNetwork]]:
    """Return the host's directly connected subnets of an IP version, with their links' names."""
    return list(dict.fromkeys((each.link, each.subnet) for each in subnet_routes(version) if each.connected))


def name_of(index: int | None) -> str:
    """Return a link's name, or "" if there is none. Listing all links is slow with many containers."""
    try:
        return socket.if_indextoname(index or 0)
    except OSError:
        return ""


def _broadcast(address: str) -> str:
    subnet = ipaddress.IPv4Interface(address).network
    return str(subnet.broadcast_address) if subnet.prefixlen < 31 else "0.0.0.0"  # a /31 has none


def tunnel_entries(index: int) -> dict[str, str]:
    """Return a VXLAN device's existing forwarding entries: address in the network → node's address."""
    entries: dict[str, str] = {}
    with rtnetlink("listing tunnel entries") as route:
        for each in route.get_neighbours(family=7, ifindex=index):
            mac, node = each.get_attr("NDA_LLADDR"), each.get_attr("NDA_DST")
            if node and mac and mac.startswith("02:42:"):
                octets = bytes.fromhex(mac.replace(":", ""))[2:]
                entries[str(ipaddress.IPv4Address(octets))] = str(node)
    return entries


def neighbours(index: int) -> dict[str, str]:
    """Return the permanent neighbours on a link: address → MAC."""
    with rtnetlink("listing neighbours") as route:
        return {
            str(each.get_attr("NDA_DST")): str(each.get_attr("NDA_LLADDR"))
            for family in (socket.AF_INET, socket.AF_INET6)
            for each in route.get_neighbours(family=family, ifindex=index)
            if each["state"] & _PERMANENT
        }
