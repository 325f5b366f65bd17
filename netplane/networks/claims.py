"""What the host uses outside Shoal's networks, read from its routes, its resolvers and its connections."""

import contextlib
import re
import struct
from collections.abc import Collection, Iterator, Mapping, Sequence
from ipaddress import ip_address
from pathlib import Path
from typing import NamedTuple

from cluster.objects.claims import Claim, Use, at, site
from netplane.kernel import links, routing
from netplane.kernel.netlink.wire import ROUTE, NetlinkSocket
from netplane.kernel.routing import IPAddress, Route
from netplane.networks.overlay import is_overlay

RESOLVER_FILES = (
    "/etc/resolv.conf",
    # The servers behind a stub on loopback:
    "/run/systemd/resolve/resolv.conf",
    "/run/NetworkManager/no-stub-resolv.conf",
    "/run/dnsmasq/resolv.conf",
)
_NAME_SERVER = re.compile(r"^[ \t]*nameserver[ \t]+([^\s#;]+)", re.MULTILINE)
_BRIDGES = re.compile(r"shoal0|sh[bo][0-9a-f]{10}")
_DEFAULT_PREFIX = 8
"""Wider routes stand for the default route, as a VPN's 0.0.0.0/1 does."""
_CONNECTION = re.compile(r"^ *\d+: ([0-9A-F]+):(?:(0016)|[0-9A-F]+) ([0-9A-F]+):", re.MULTILINE)
"""A socket's own address, its port if that is ssh's, and its peer's address."""
_MAX_PEERS, _MAX_PEER_SITES = 16, 64


class Surroundings(NamedTuple):
    """This is a snapshot of the host's routing. `bridges` names Shoal's bridges by index; `neighbours` has
    the addresses of the containers behind each."""

    routes: Sequence[Route]
    bridges: Mapping[int, str]
    neighbours: Mapping[int, Collection[IPAddress]]
    name_servers: Sequence[str]

    def foreign_routes(self) -> list[Route]:
        """Return the routes that the host has without Shoal, in any table."""
        return [
            each
            for each in self.routes
            if each.kind == routing.UNICAST
            and each.table not in (routing.LOCAL, routing.NETWORKS, routing.UNDERLAY)
            and each.link not in self.bridges
        ]

    def claims(self) -> list[Claim]:
        """Return the claims of the host's links, routes and name servers."""
        foreign = [each for each in self.foreign_routes() if not each.subnet.is_link_local]
        main = [each for each in foreign if each.table == routing.MAIN]
        uplinks = {each.link for each in main if each.subnet.prefixlen < _DEFAULT_PREFIX}
        claims = []
        for each in main:
            if each.subnet.prefixlen >= _DEFAULT_PREFIX:
                claims.append(Claim(each.subnet, Use.ROUTE if each.via else Use.LINK))
                claims += site(each.subnet) if each.link in uplinks and not each.via else ()
        known = {each.subnet for each in main}
        claims += (
            Claim(each.subnet, Use.ROUTE)
            for each in foreign
            if each.subnet.prefixlen >= _DEFAULT_PREFIX and each.subnet not in known
        )
        contained = self._in_local_networks()
        for server in self.name_servers:
            own = at(server, Use.NAME_SERVER)
            if own and server not in contained and any(own[0].overlaps(each.subnet) for each in foreign):
                claims += own
        return list(dict.fromkeys(claims))

    def peers(self) -> list[Claim]:
        """Return the claims of the private addresses beyond its links that the host is connected to."""
        own = [each for each in self.routes if each.kind == routing.OWN_ADDRESS]
        gateways = {each.subnet.network_address for each in own if each.link in self.bridges}
        near = [each.subnet for each in own] + [
            each.subnet
            for each in self.routes
            if each.table == routing.MAIN and not each.via and each.subnet.prefixlen >= _DEFAULT_PREFIX
            if each.kind == routing.UNICAST
        ]
        far = {
            (use is Use.PEER, str(peer), use)
            for local, peer, use in _connections()
            if local not in gateways and not peer.is_global and not any(peer in each for each in near)
        }
        claims = dict.fromkeys(claim for _, peer, use in sorted(far) for claim in at(peer, use))
        singles = [each for each in claims if each.subnet.num_addresses == 1]
        sites = [each for each in claims if each.subnet.num_addresses > 1]
        return [*singles[:_MAX_PEERS], *sites[:_MAX_PEER_SITES]]

    def _in_local_networks(self) -> set[str]:
        """A host may use a name server in a container of its own, or one that listens on a bridge."""
        local = {index for index, name in self.bridges.items() if not is_overlay(name)}
        own = {each.source for each in self.routes if each.link in local}
        return own | {str(address) for index in local for address in self.neighbours.get(index, ())}


def surroundings(host: NetlinkSocket | None = None, bridges: Collection[int] = ()) -> Surroundings:
    """Read the host's routing. `bridges` are links of Shoal's that may have no routes yet. Needs root."""
    if host is None:
        with contextlib.closing(NetlinkSocket(ROUTE)) as opened:
            return surroundings(opened, bridges)
    routes = routing.routes(host)
    own = {*bridges, *(each.link for each in routes if each.table == routing.NETWORKS)}
    names = {index: links.name_of(index) for index in own | {each.link for each in routes}}
    named = {index: name for index, name in names.items() if index in own or _BRIDGES.fullmatch(name)}
    return Surroundings(routes, named, routing.neighbours(host), list(_name_servers()))


def read_claims() -> list[Claim]:
    """Return all that a new subnet should avoid. Needs root."""
    seen = surroundings()
    return [*seen.claims(), *seen.peers()]


def _name_servers() -> Iterator[str]:
    for path in RESOLVER_FILES:
        with contextlib.suppress(OSError):
            yield from _NAME_SERVER.findall(Path(path).read_text("utf-8", "replace"))


def _connections() -> Iterator[tuple[IPAddress, IPAddress, Use]]:
    """Yield both ends of the host's sockets. Those in TIME-WAIT count: they show short connections."""
    for name in ("tcp", "tcp6", "udp", "udp6"):
        with contextlib.suppress(OSError):
            for local, ssh, peer in set(_CONNECTION.findall(Path("/proc/thread-self/net", name).read_text())):
                yield _address(local), _address(peer), Use.SSH_CLIENT if ssh else Use.PEER


def _address(digits: str) -> IPAddress:
    """The kernel prints an address as 32-bit numbers in the host's byte order."""
    numbers = [int(digits[start : start + 8], 16) for start in range(0, len(digits), 8)]
    address = ip_address(struct.pack(f"={len(numbers)}I", *numbers))
    return getattr(address, "ipv4_mapped", None) or address
