"""What the host uses outside Shoal's networks, read from its routes, its resolvers and its ssh sessions."""

import contextlib
import re
import struct
from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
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
_SSH_SESSION = re.compile(r"^ *\d+: [0-9A-F]+:0016 ([0-9A-F]+):[0-9A-F]+ 01 ", re.MULTILINE)
_MAX_SSH_CLIENTS = 8


class Surroundings(NamedTuple):
    """This is a snapshot of the host's routing. `bridges` names Shoal's bridges by index; `neighbours` has
    the addresses of the containers behind each."""

    routes: Sequence[Route]
    bridges: Mapping[int, str]
    neighbours: Mapping[int, Collection[IPAddress]]
    name_servers: Sequence[str]

    def foreign_routes(self) -> list[Route]:
        """Return the routes that the host has without Shoal."""
        return [
            each
            for each in self.routes
            if (each.table, each.kind) == (routing.MAIN, routing.UNICAST) and each.link not in self.bridges
        ]

    def claims(self) -> list[Claim]:
        """Return the claims of the host's links, routes and name servers."""
        foreign = [each for each in self.foreign_routes() if not each.subnet.is_link_local]
        uplinks = {each.link for each in foreign if each.subnet.prefixlen < _DEFAULT_PREFIX}
        claims = []
        for each in foreign:
            if each.subnet.prefixlen >= _DEFAULT_PREFIX:
                claims.append(Claim(each.subnet, Use.ROUTE if each.via else Use.LINK))
                claims += site(each.subnet) if each.link in uplinks and not each.via else ()
        contained = self._in_local_networks()
        for server in self.name_servers:
            own = at(server, Use.NAME_SERVER)
            if own and server not in contained and any(own[0].overlaps(each.subnet) for each in foreign):
                claims += own
        return list(dict.fromkeys(claims))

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
    return [*surroundings().claims(), *ssh_clients()]


def _name_servers() -> Iterator[str]:
    for path in RESOLVER_FILES:
        with contextlib.suppress(OSError):
            yield from _NAME_SERVER.findall(Path(path).read_text("utf-8", "replace"))


def ssh_clients() -> list[Claim]:
    """Return the claims of the private addresses that have a session at port 22 now."""
    tables = []
    for name in ("tcp", "tcp6"):
        with contextlib.suppress(OSError):
            tables.append(Path("/proc/thread-self/net", name).read_text())
    clients = sorted(
        {str(each) for each in _peers(_SSH_SESSION.findall("".join(tables))) if not each.is_global}
    )
    return [claim for client in clients[:_MAX_SSH_CLIENTS] for claim in at(client, Use.SSH_CLIENT)]


def _peers(listed: Iterable[str]) -> Iterator[IPAddress]:
    """The kernel prints an address as 32-bit numbers in the host's byte order."""
    for digits in listed:
        numbers = [int(digits[start : start + 8], 16) for start in range(0, len(digits), 8)]
        address = ip_address(struct.pack(f"={len(numbers)}I", *numbers))
        yield getattr(address, "ipv4_mapped", None) or address
