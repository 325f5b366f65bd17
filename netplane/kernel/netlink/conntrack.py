"""Reads and deletes the conntrack entries of one namespace, through ctnetlink.

The kernel keeps the entries of all namespaces in one hash table, so that each dump walks the whole host's:
about 10 ms where the table has 262,144 buckets, however few entries match. Addresses may be of both families.
"""

import socket
import struct
from collections.abc import Collection, Iterable, Sequence
from dataclasses import dataclass
from ipaddress import IPv4Address, IPv6Address, ip_address

from netplane.kernel.netlink.wire import NetlinkSocket, attribute, attributes, message, nested, u32

_SUBSYSTEM = 1
_GET, _DELETE, _GET_STATS = 1, 2, 5
_TUPLE_ORIGINAL, _TUPLE_REPLY, _STATUS, _ID, _ZONE, _FILTER, _STATUS_MASK = 1, 2, 3, 12, 18, 25, 26
_SEEN_REPLY = 1 << 1  # IPS_SEEN_REPLY
_TUPLE_IP, _TUPLE_PROTO = 1, 2
_PROTO_NUMBER, _SOURCE_PORT, _DESTINATION_PORT = 1, 2, 3
_SOURCES: dict[int, int] = {socket.AF_INET: 1, socket.AF_INET6: 3}
_BY_SOURCE, _BY_PROTOCOL, _BY_DESTINATION_PORT = 1 << 0, 1 << 3, 1 << 5
_PROTOCOL_STATE, _OF_TCP, _TCP_STATE, _ESTABLISHED = 4, 1, 1, b"\x03"
_ENOENT = 2
_STATS_ENTRIES = 1


@dataclass(frozen=True)
class Flow:
    """A flow's `client` sends to `asked` and `port`, which are translated to `server` and `server_port`."""

    client: IPv4Address | IPv6Address
    asked: IPv4Address | IPv6Address
    port: int
    server: IPv4Address | IPv6Address
    server_port: int
    entry: bytes


def count(sock: NetlinkSocket) -> int:
    """Return how many connections the namespace tracks."""
    bodies = sock.request(message((_SUBSYSTEM << 8) | _GET_STATS, 0, struct.pack(">BBH", 0, 0, 0)))
    for body in bodies:
        entries = attributes(body[4:]).get(_STATS_ENTRIES)
        if entries is not None:
            return int(struct.unpack(">I", entries)[0])
    return 0


def forget_udp(sock: NetlinkSocket, servers: Collection[str]) -> int:
    """Delete the entries of UDP flows to these servers, so that their next packet is balanced again."""
    if not servers or count(sock) == 0:
        return 0
    return sum(
        _delete(sock, sock.dump(_request(family, group, socket.IPPROTO_UDP)), group, socket.IPPROTO_UDP)
        for family, group in _by_family(servers)
    )


def udp_flows(sock: NetlinkSocket, families: Collection[int], port: int = 0) -> list[Flow]:
    """Return the UDP flows of these families, with one scan for each; with a `port`, only those to it."""
    if not families or count(sock) == 0:
        return []
    flags, wanted = _BY_PROTOCOL, attribute(_PROTO_NUMBER, bytes([socket.IPPROTO_UDP]))
    if port:
        flags |= _BY_DESTINATION_PORT
        wanted += attribute(_DESTINATION_PORT, struct.pack(">H", port))
    only = nested(_TUPLE_ORIGINAL, nested(_TUPLE_PROTO, wanted)) + nested(_FILTER, u32(1, flags), u32(2, 0))
    flows = (
        _udp_flow(body)
        for family in families
        for body in sock.dump(message((_SUBSYSTEM << 8) | _GET, 0, _header(family) + only))
    )
    return [each for each in flows if each is not None and port in (0, each.port)]


def delete(sock: NetlinkSocket, flows: Iterable[Flow]) -> None:
    """Delete the entries of these flows, so that their next packet meets the rules again."""
    _delete_entries(sock, [each.entry for each in flows])


def forget_udp_from(sock: NetlinkSocket, clients: Collection[str]) -> None:
    """Delete the entries of UDP flows that these clients began."""
    addresses = {ip_address(each) for each in clients}
    flows = udp_flows(sock, {_family(each) for each in clients})
    delete(sock, [each for each in flows if each.client in addresses])


def forget_misled_udp(sock: NetlinkSocket, address: str, *, local: bool) -> None:
    """Delete the entries of UDP flows to an address that came or went: if it is `local`, those that pass by
    the published ports; otherwise those that still lead to them."""
    wanted = ip_address(address)
    flows = udp_flows(sock, [_family(address)])
    delete(sock, [each for each in flows if each.asked == wanted and (each.server == wanted) == local])


def flush(sock: NetlinkSocket) -> None:
    """Delete all entries of the namespace."""
    request = message((_SUBSYSTEM << 8) | _DELETE, 0, _header(socket.AF_UNSPEC))
    sock.execute([request], "deleting conntrack entries")


def forget(sock: NetlinkSocket, servers: Collection[str]) -> int:
    """Delete the conntrack entries of all flows to these servers."""
    if not servers or count(sock) == 0:
        return 0
    return sum(
        _delete(sock, sock.dump(_request(family, group)), group, 0) for family, group in _by_family(servers)
    )


def forget_unanswered(sock: NetlinkSocket, servers: Collection[str]) -> int:
    """Delete the conntrack entries of connections to these servers that were never answered.

    Their next attempt, which TCP makes by itself after a second, is balanced anew.
    """
    if not servers or count(sock) == 0:
        return 0
    # The kernel filters since Linux 5.18; older ones give every flow.
    unanswered = attribute(_STATUS, struct.pack(">I", 0)) + attribute(
        _STATUS_MASK, struct.pack(">I", _SEEN_REPLY)
    )
    entries = [
        body
        for body in sock.dump(message((_SUBSYSTEM << 8) | _GET, 0, _header(socket.AF_UNSPEC) + unanswered))
        if not int.from_bytes(attributes(body[4:]).get(_STATUS, b"\0"), "big") & _SEEN_REPLY
    ]
    return _delete(sock, entries, servers, socket.IPPROTO_TCP)


def taken(sock: NetlinkSocket, addresses: Collection[str]) -> dict[bytes, bool]:
    """Return the inbound connections to these addresses of the namespace, by id, and whether each is open. A
    closed connection stays listed for a while."""
    if count(sock) == 0:
        return {}
    packed = {socket.inet_pton(_family(address), address) for address in addresses}
    flows = {}
    for body in sock.dump(message((_SUBSYSTEM << 8) | _GET, 0, _header(socket.AF_UNSPEC))):
        entry = attributes(body[4:])
        sides = attributes(attributes(entry.get(_TUPLE_ORIGINAL, b"")).get(_TUPLE_IP, b""))
        source = _SOURCES.get(body[0], 0)
        if sides.get(source + 1) in packed and sides.get(source) not in packed:
            tcp = attributes(attributes(entry.get(_PROTOCOL_STATE, b"")).get(_OF_TCP, b""))
            flows[entry[_ID]] = tcp.get(_TCP_STATE, _ESTABLISHED) == _ESTABLISHED
    return flows


def _udp_flow(body: bytes) -> Flow | None:
    """An entry as a flow; None if it is of another protocol, which kernels before 5.8 don't filter."""
    entry, source = attributes(body[4:]), _SOURCES[body[0]]
    original, reply = attributes(entry[_TUPLE_ORIGINAL]), attributes(entry[_TUPLE_REPLY])
    ports, addresses = attributes(original[_TUPLE_PROTO]), attributes(original[_TUPLE_IP])
    if ports[_PROTO_NUMBER][0] != socket.IPPROTO_UDP:
        return None
    return Flow(
        client=ip_address(addresses[source]),
        asked=ip_address(addresses[source + 1]),
        port=int.from_bytes(ports[_DESTINATION_PORT], "big"),
        server=ip_address(attributes(reply[_TUPLE_IP])[source]),
        server_port=int.from_bytes(attributes(reply[_TUPLE_PROTO])[_SOURCE_PORT], "big"),
        entry=body,
    )


def _header(family: int) -> bytes:
    return struct.pack(">BBH", family, 0, 0)


def _by_family(servers: Collection[str]) -> list[tuple[int, list[str]]]:
    """The addresses by family, but for those families of which there is none."""
    groups = {family: [each for each in servers if _family(each) == family] for family in _SOURCES}
    return [(family, group) for family, group in groups.items() if group]


def _family(server: str) -> int:
    return socket.AF_INET6 if ":" in server else socket.AF_INET


def _request(family: int, servers: Sequence[str], protocol: int = 0) -> bytes:
    """A dump of the flows of a family that a server answers, of one protocol; the kernel filters (since Linux
    5.8), by address if there is one. It finds nothing for an IPv6 address (as of 6.18)."""
    flags, reply = 0, b""
    if len(servers) == 1 and family == socket.AF_INET:
        flags |= _BY_SOURCE
        reply += nested(_TUPLE_IP, attribute(_SOURCES[family], socket.inet_pton(family, servers[0])))
    if protocol:
        flags |= _BY_PROTOCOL
        reply += nested(_TUPLE_PROTO, attribute(_PROTO_NUMBER, bytes([protocol])))
    if not flags:
        return message((_SUBSYSTEM << 8) | _GET, 0, _header(family))
    return message(
        (_SUBSYSTEM << 8) | _GET,
        0,
        _header(family) + nested(_TUPLE_REPLY, reply) + nested(_FILTER, u32(1, 0), u32(2, flags)),
    )


def _delete(sock: NetlinkSocket, entries: Sequence[bytes], servers: Collection[str], protocol: int) -> int:
    """Delete those entries that really match: an older kernel gives them all."""
    packed = {socket.inet_pton(_family(server), server) for server in servers}
    matching: list[bytes] = []
    for body in entries:
        entry = attributes(body[4:])
        reply = attributes(entry.get(_TUPLE_REPLY, b""))
        addresses = attributes(reply.get(_TUPLE_IP, b""))
        if addresses.get(_SOURCES[body[0]]) not in packed:
            continue
        number = attributes(reply.get(_TUPLE_PROTO, b"")).get(_PROTO_NUMBER, b"\0")[0]
        if protocol in (0, number):
            matching.append(body)
    _delete_entries(sock, matching)
    return len(matching)


def _delete_entries(sock: NetlinkSocket, entries: Iterable[bytes]) -> None:
    deletions: list[bytes] = []
    for body in entries:
        entry = attributes(body[4:])
        request = _header(body[0]) + nested(_TUPLE_ORIGINAL, entry[_TUPLE_ORIGINAL])
        for kind in (_ZONE, _ID):
            if kind in entry:
                request += attribute(kind, entry[kind])
        deletions.append(message((_SUBSYSTEM << 8) | _DELETE, 0, request))
    if deletions:
        sock.execute(deletions, "deleting conntrack entries", ignore=(_ENOENT,))
