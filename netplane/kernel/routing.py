"""Routes, routing rules and permanent neighbours of the host, read and written by rtnetlink.

pyroute2 takes a hundred times as long to read them, and they are read whenever a container starts.
"""

import contextlib
import errno
import socket
import struct
from collections import defaultdict
from collections.abc import Iterator
from ipaddress import IPv4Address, IPv4Network, IPv6Address, IPv6Network, ip_address, ip_network
from typing import NamedTuple

from netplane.kernel.netlink.wire import (
    CREATE,
    EXCL,
    ROUTE,
    NetlinkError,
    NetlinkSocket,
    attribute,
    attributes,
    message,
    text,
    u32,
)

IPNetwork = IPv4Network | IPv6Network
IPAddress = IPv4Address | IPv6Address

MAIN, LOCAL = 254, 255
NETWORKS = 21320
"""This table has the subnets of all of Shoal's bridges."""
UNDERLAY = 21321
"""This table has copies of the host's own routes that overlap those subnets."""
KERNEL, SHOAL = 2, 83
"""These are the protocols of routes: a link's subnet and addresses, and Shoal's other routes."""
UNICAST, OWN_ADDRESS = 1, 2
"""These are the types of routes RTN_UNICAST and RTN_LOCAL."""

# <linux/rtnetlink.h>, <linux/fib_rules.h>, <linux/neighbour.h>
_NEWROUTE, _DELROUTE, _GETROUTE, _GETNEIGH, _NEWRULE, _DELRULE, _GETRULE = 24, 25, 26, 30, 32, 33, 34
_DST, _OIF, _GATEWAY, _METRIC, _SOURCE, _MULTIPATH, _TABLE, _VIA = 1, 4, 5, 6, 7, 9, 15, 18
_FROM, _IIFNAME, _PRIORITY, _MARK, _MASK, _UIDS, _PROTOCOL = 2, 3, 6, 10, 16, 20, 21
_RULE_GROUPS = 1 << 7 | 1 << 18  # RTNLGRP_IPV4_RULE, RTNLGRP_IPV6_RULE
_NDA_IFINDEX, _PERMANENT = 8, 0x80
_APPEND, _ONLINK, _CLONED, _TO_TABLE = 0x800, 4, 0x200, 1
_SCOPE_LINK, _SCOPE_HOST, _SCOPE_ANY = 253, 254, 255
_HEADER = struct.Struct("=BBBBBBBBI")
_NEXTHOP = struct.Struct("=HBBi")
_FAMILIES = {4: socket.AF_INET, 6: socket.AF_INET6}


class Route(NamedTuple):
    """A route leads to `subnet` by the link with the index `link`. `source` is the preferred source address.
    `via` has the encoded attributes that name its gateways; a route without any is on the link."""

    table: int
    subnet: IPNetwork
    link: int
    protocol: int = KERNEL
    kind: int = UNICAST
    source: str = ""
    metric: int = 0
    via: bytes = b""
    onlink: bool = False


class Rule(NamedTuple):
    """A routing rule looks up `table` for the packets that match all of its fields that are set."""

    version: int
    priority: int
    table: int
    mark: int = 0
    mask: int = 0
    source: IPNetwork | None = None
    destination: IPNetwork | None = None
    incoming: str = ""
    user: int | None = None


class Destination(NamedTuple):
    """This is where one of the host's routes leads. `link` is 0 for a route with several links or none.
    `connected`: the subnet is on that link."""

    table: int
    subnet: IPNetwork
    link: int
    connected: bool
    metric: int


def destinations(version: int) -> list[Destination]:
    """Return the routes of the main table and to Shoal's bridges, from one listing. Routes to single
    containers and to the host's own addresses are left out. Raises NetlinkError."""
    with contextlib.closing(NetlinkSocket(ROUTE)) as host:
        replies = host.dump(message(_GETROUTE, 0, _HEADER.pack(_FAMILIES[version], *[0] * 8)))
    listed = []
    for body in replies:
        family, length, _, _, _, protocol, scope, kind, _ = _HEADER.unpack_from(body)
        # A kernel without IPv6 answers a question about it with the routes of all families.
        if family != _FAMILIES[version] or protocol == SHOAL or kind == OWN_ADDRESS:
            continue
        has = attributes(body[_HEADER.size :])
        if (table := _number(has, _TABLE)) in (MAIN, NETWORKS):
            subnet = ip_network((has.get(_DST, bytes(4 if version == 4 else 16)), length), strict=False)
            connected = scope == _SCOPE_LINK if version == 4 else _GATEWAY not in has
            listed.append(Destination(table, subnet, _number(has, _OIF), connected, _number(has, _METRIC)))
    return listed


def routes(host: NetlinkSocket) -> list[Route]:
    """Return the routes of all tables."""
    listed = []
    for body in host.dump(message(_GETROUTE, 0, bytes(_HEADER.size))):
        family, length, _, _, _, protocol, _, kind, flags = _HEADER.unpack_from(body)
        if family not in _FAMILIES.values() or flags & _CLONED:
            continue
        has = attributes(body[_HEADER.size :])
        table = _number(has, _TABLE)
        destination = has.get(_DST, bytes(4 if family == socket.AF_INET else 16))
        link = _number(has, _OIF) or (_NEXTHOP.unpack_from(has[_MULTIPATH])[3] if _MULTIPATH in has else 0)
        source = str(ip_address(has[_SOURCE])) if _SOURCE in has else ""
        subnet = ip_network((destination, length))
        # IPv6 turns the metric 0 into 1024 for all but the kernel, and yet it is the same address.
        metric = 0 if kind == OWN_ADDRESS else _number(has, _METRIC)
        onlink = bool(flags & _ONLINK)
        listed.append(Route(table, subnet, link, protocol, kind, source, metric, _via(has), onlink))
    return listed


def _via(has: dict[int, bytes]) -> bytes:
    if _MULTIPATH in has:
        hops, offset = bytearray(has[_MULTIPATH]), 0
        while offset < len(hops):
            hops[offset + 2] &= _ONLINK  # the other flags are states, which the kernel refuses to be told
            offset += (_NEXTHOP.unpack_from(hops, offset)[0] + 3) & ~3
        return attribute(_MULTIPATH, bytes(hops))
    return b"".join(attribute(kind, has[kind]) for kind in (_GATEWAY, _VIA) if kind in has)


def _number(has: dict[int, bytes], kind: int) -> int:
    return int(struct.unpack("=I", has[kind])[0]) if kind in has else 0


def route_message(route: Route, *, add: bool) -> bytes:
    """Build the message that adds a route behind those to the same subnet, or deletes it."""
    subnet = route.subnet
    scope = _SCOPE_HOST if route.kind == OWN_ADDRESS else 0 if route.via else _SCOPE_LINK
    body = _HEADER.pack(
        *(_FAMILIES[subnet.version], subnet.prefixlen, 0, 0, 0, route.protocol),
        *(scope if add else _SCOPE_ANY, route.kind, _ONLINK * route.onlink),
    )
    body += u32(_TABLE, route.table) + attribute(_DST, subnet.network_address.packed) + route.via
    if _MULTIPATH not in attributes(route.via):
        body += u32(_OIF, route.link)
    if route.source:
        body += attribute(_SOURCE, ip_address(route.source).packed)
    if route.metric:
        body += u32(_METRIC, route.metric)
    return message(_NEWROUTE, CREATE | _APPEND, body) if add else message(_DELROUTE, 0, body)


def rules(host: NetlinkSocket) -> set[Rule]:
    """Return the rules that lead to Shoal's tables."""
    return {each for each in all_rules(host) if each.table in (NETWORKS, UNDERLAY)}


def all_rules(host: NetlinkSocket) -> Iterator[Rule]:
    """Yield everybody's rules, without the selectors that Shoal does not use."""
    for body in host.dump(message(_GETRULE, 0, bytes(_HEADER.size))):
        family, to_length, from_length = body[:3]
        has = attributes(body[_HEADER.size :])
        if family in _FAMILIES.values():
            yield Rule(
                4 if family == socket.AF_INET else 6,
                _number(has, _PRIORITY),
                _number(has, _TABLE),
                _number(has, _MARK),
                _number(has, _MASK),
                ip_network((has[_FROM], from_length), strict=False) if _FROM in has else None,
                ip_network((has[_DST], to_length), strict=False) if _DST in has else None,
                has.get(_IIFNAME, b"").rstrip(b"\0").decode(errors="replace"),
                struct.unpack("=II", has[_UIDS])[0] if _UIDS in has else None,
            )


def rule_events() -> socket.socket:
    """Return a non-blocking socket that gets a message whenever a rule is added or deleted."""
    events = socket.socket(socket.AF_NETLINK, socket.SOCK_RAW | socket.SOCK_NONBLOCK, ROUTE)
    events.bind((0, _RULE_GROUPS))
    return events


def discard_events(events: socket.socket) -> None:
    """Read all waiting messages of `rule_events`."""
    with contextlib.suppress(OSError):  # none is left, or some were lost
        while events.recv(1):
            pass


def rule_message(rule: Rule, *, add: bool) -> bytes:
    """Build the message that adds or deletes a rule.

    It has the kernel's protocol: systemd-networkd deletes all others (ManageForeignRoutingPolicyRules=).
    """
    ends = {_DST: rule.destination, _FROM: rule.source}
    lengths = (each.prefixlen if each is not None else 0 for each in ends.values())
    body = _HEADER.pack(_FAMILIES[rule.version], *lengths, 0, 0, 0, 0, _TO_TABLE, 0)
    body += u32(_TABLE, rule.table) + u32(_PRIORITY, rule.priority)
    body += b"".join(attribute(kind, each.network_address.packed) for kind, each in ends.items() if each)
    if rule.mask:
        body += u32(_MARK, rule.mark) + u32(_MASK, rule.mask)
    if rule.incoming:
        body += text(_IIFNAME, rule.incoming)
    if rule.user is not None:
        body += attribute(_UIDS, struct.pack("=II", rule.user, rule.user))
    if not add:
        return message(_DELRULE, 0, body)
    return message(_NEWRULE, CREATE | EXCL, body + attribute(_PROTOCOL, bytes([KERNEL])))


def neighbours(host: NetlinkSocket, link: int = 0) -> defaultdict[int, set[IPAddress]]:
    """Return the permanent neighbours by the index of their link: those of `link`, or of all."""
    listed: defaultdict[int, set[IPAddress]] = defaultdict(set)
    for body in host.dump(message(_GETNEIGH, 0, bytes(12) + u32(_NDA_IFINDEX, link))):
        family, index, state = struct.unpack_from("=BxxxiH", body)
        if family in _FAMILIES.values() and state & _PERMANENT:
            listed[index].add(ip_address(attributes(body[12:])[_DST]))
    return listed


def is_neighbour(host: NetlinkSocket, link: int, address: IPAddress) -> bool:
    """Return whether a link has this permanent neighbour."""
    header = struct.pack("=Bxxxi4x", _FAMILIES[address.version], link)
    try:
        (body,) = host.request(message(_GETNEIGH, 0, header + attribute(_DST, address.packed)))
    except NetlinkError as error:
        if error.errno in (errno.ENOENT, errno.ENODEV, errno.EAFNOSUPPORT):
            return False
        raise
    return bool(struct.unpack_from("=8xH", body)[0] & _PERMANENT)


def remove_all() -> None:
    """Delete Shoal's rules, and the routes that do not go with its bridges. Raises NetlinkError."""
    with contextlib.closing(NetlinkSocket(ROUTE)) as host:
        messages = [rule_message(each, add=False) for each in rules(host)]
        messages += [route_message(each, add=False) for each in routes(host) if each.table == UNDERLAY]
        host.execute(messages, "deleting routing rules", ignore=(errno.ENOENT, errno.ESRCH))
