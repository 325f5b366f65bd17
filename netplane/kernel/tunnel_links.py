"""Manages the node's WireGuard links, addresses and routes. It runs in worker threads.

The tunnel endpoints of encrypted networks are in one subnet, those of sync volumes in another. The host has
a route to each peer that it has a tunnel to, and the rest is unreachable, whatever other routes it has.
"""

import errno
import ipaddress
import re
import socket

from pyroute2.netlink.exceptions import NetlinkError as RouteError

from cluster.networks.encryption import TUNNELS
from netplane.errors import NetworkError
from netplane.kernel import sysctl
from netplane.kernel.links import rtnetlink

PREFIX = "shs"
_OWN = re.compile(PREFIX + r"[0-9a-f]{6}e[0-9]{1,5}")  # netplane.encryption.tunnels.device_name
_KINDS = frozenset(("wireguard", "tun"))
_NO_DETECTION = 0x02  # IFA_F_NODAD
_LAST = 4096  # the metric of the route that refuses: any other is better
_EXISTS, _NO_ROUTE, _NO_DEVICE = errno.EEXIST, errno.ESRCH, errno.ENODEV


def add(name: str, kind: str) -> None:
    """Make a link of a kind, down. Raises NetworkError, also when the kernel has none of that kind."""
    with rtnetlink(f"making {kind} device {name}") as route:
        route.link("add", ifname=name, kind=kind)


def delete(name: str) -> None:
    """Delete a link; a missing link is no error."""
    with rtnetlink(f"deleting {name}") as route:
        for index in route.link_lookup(ifname=name):
            try:
                route.link("del", index=index)
            except RouteError as error:
                if error.code != _NO_DEVICE:
                    raise


def present(names: re.Pattern[str] = _OWN) -> dict[str, tuple[int, str]]:
    """Return Shoal's WireGuard links by name, with index and kind. A user's similar names do not match."""
    tunnels = {}
    with rtnetlink("listing links") as route:
        for each in route.get_links():
            name = each.get_attr("IFLA_IFNAME")
            info = each.get_attr("IFLA_LINKINFO") if names.fullmatch(name) else None
            if info and (kind := info.get_attr("IFLA_INFO_KIND")) in _KINDS:
                tunnels[name] = each["index"], kind
    return tunnels


def kind_of(name: str) -> str:
    """Return a link's kind; "" if it has none, or is missing."""
    with rtnetlink(f"looking for {name}") as route:
        try:
            (link,) = route.link("get", ifname=name)
        except RouteError as error:
            if error.code != _NO_DEVICE:
                raise
            return ""
    return str(link.get_nested("IFLA_LINKINFO", "IFLA_INFO_KIND") or "")


def bring_up(name: str, address: str, mtu: int) -> int:
    """Give a link its address within the tunnels and set it up; returns its index."""
    with rtnetlink(f"setting up {name}") as route:
        (index,) = route.link_lookup(ifname=name) or (0,)
        route.link("set", index=index, mtu=mtu)  # first: below 1280 a link has no IPv6, nor its sysctls
        sysctl.write(f"ipv6/conf/{name}/disable_ipv6", "0")
        sysctl.write(f"ipv6/conf/{name}/accept_ra", "0", optional=True)
        sysctl.write(f"ipv6/conf/{name}/addr_gen_mode", "1", optional=True)  # no link-local address
        route.link("set", index=index, state="up")
        route.addr("replace", index=index, family=10, address=address, prefixlen=128, flags=_NO_DETECTION)
    return int(index)


def delete_address(name: str, address: str) -> None:
    """Take an address from a link; a missing one is no error."""
    with rtnetlink(f"deleting {address} from {name}") as route:
        for index in route.link_lookup(ifname=name):
            try:
                route.addr("del", index=index, family=socket.AF_INET6, address=address, prefixlen=128)
            except RouteError as error:
                if error.code != errno.EADDRNOTAVAIL:
                    raise


def routes(subnet: ipaddress.IPv6Network = TUNNELS) -> dict[str, int]:
    """Return the host's routes to peers: tunnel address → link index."""
    by_subnet = {}
    with rtnetlink("listing the tunnels' routes") as route:
        for each in route.get_routes(family=socket.AF_INET6, table=254):
            address, link = each.get_attr("RTA_DST"), each.get_attr("RTA_OIF")
            if each["dst_len"] == 128 and link and _inside(address, subnet):
                by_subnet[str(ipaddress.IPv6Address(address))] = int(link)
    return by_subnet


def set_route(address: str, link: int) -> None:
    """Route a peer's address over this link; the replacement is atomic and loses no packet."""
    with rtnetlink(f"adding a route to {address}") as route:
        route.route("replace", family=socket.AF_INET6, dst=f"{address}/128", oif=link)


def delete_route(address: str) -> None:
    """Delete the route to a peer."""
    with rtnetlink(f"deleting the route to {address}") as route:
        try:
            route.route("del", family=socket.AF_INET6, dst=f"{address}/128")
        except RouteError as error:
            if error.code != _NO_ROUTE:
                raise


def refuse_rest(*, refuse: bool, subnet: ipaddress.IPv6Network = TUNNELS) -> None:
    """Add or delete the unreachable route that covers tunnel addresses without a route of their own."""
    with rtnetlink("setting the tunnels' unreachable route") as route:
        try:
            route.route(
                "add" if refuse else "del",
                family=socket.AF_INET6,
                dst=str(subnet),
                type="unreachable",
                priority=_LAST,
            )
        except RouteError as error:
            if error.code != (_EXISTS if refuse else _NO_ROUTE):
                raise


def refuses_rest() -> bool:
    """Return whether the unreachable route for the tunnels' subnet exists."""
    with rtnetlink("listing the tunnels' routes") as route:
        return any(
            each.get_attr("RTA_DST") == str(TUNNELS.network_address) and each["dst_len"] == TUNNELS.prefixlen
            for each in route.get_routes(family=socket.AF_INET6, table=254)
        )


def check_port(port: int) -> None:
    """Raise NetworkError if another program has a UDP port."""
    for family, any_address in ((socket.AF_INET, "0.0.0.0"), (socket.AF_INET6, "::")):
        with socket.socket(family, socket.SOCK_DGRAM) as probe:
            if family == socket.AF_INET6:
                probe.setsockopt(socket.IPPROTO_IPV6, socket.IPV6_V6ONLY, 1)
            try:
                probe.bind((any_address, port))
            except OSError as error:
                raise NetworkError(
                    f"UDP port {port}, which WireGuard needs here, is taken: {error}"
                ) from error


def _inside(address: str | None, subnet: ipaddress.IPv6Network) -> bool:
    return address is not None and ipaddress.IPv6Address(address) in subnet
