"""Builds the nf_tables messages for a sandbox's rules; one batch serves many namespaces.

The host's own table is written as text through libnftables (`kernel.libnftables`). Constants are those
of linux/netfilter/nf_tables.h. What rules are made of is in `nft_expressions`.
"""

import errno
import socket
import struct
from collections.abc import Iterable, Mapping, Sequence

from netplane.kernel.netlink.wire import (
    APPEND,
    CREATE,
    NetlinkError,
    NetlinkSocket,
    attribute,
    attributes,
    message,
    n32,
    nested,
    text,
)

IP, NETDEV, IP6 = 2, 5, 10
PREROUTING, INPUT, OUTPUT = 0, 1, 3
EGRESS = 1

_NEWTABLE, _DELTABLE, _NEWCHAIN, _NEWRULE = 0, 2, 3, 6
_NEWSET, _NEWSETELEM, _GETSETELEM, _DELSETELEM = 9, 12, 13, 14
_SUBSYSTEM = 10
_GOTO = -4
_VERDICT_TYPE = 0xFFFFFF00
_MAP, _DYNAMIC = 8, 0x20
_MAX_ELEMENTS = 600  # of one message: an attribute is at most 64 KiB
# Types of keys and values, which the kernel only hands on to nft(8), with their lengths in bytes.
_TYPES = {"ipv4_addr": (7, 4), "ipv6_addr": (8, 16), "mark": (19, 4)}


def nft_message(kind: int, flags: int, family: int, *body: bytes) -> bytes:
    """Encode one message of a transaction."""
    return message((_SUBSYSTEM << 8) | kind, flags, struct.pack(">BBH", family, 0, 0) + b"".join(body))


_BEGIN = message(16, 0, struct.pack(">BBH", 0, 0, _SUBSYSTEM))
_END = message(17, 0, struct.pack(">BBH", 0, 0, _SUBSYSTEM))


def commit(sock: NetlinkSocket, messages: Sequence[bytes]) -> None:
    """Carry out all messages as one transaction in the socket's namespace."""
    sock.transaction(_BEGIN, messages, _END, "nf_tables")


# --- tables, chains, rules ----------------------------------------------------------------------------


def table(name: str, family: int = IP) -> bytes:
    """Make a table, or keep the one there is."""
    return nft_message(_NEWTABLE, CREATE, family, text(1, name))


def delete_table(name: str, family: int = IP) -> bytes:
    """Delete a table with all it holds."""
    return nft_message(_DELTABLE, 0, family, text(1, name))


def chain(table_name: str, name: str, family: int = IP) -> bytes:
    """Build the message that creates a regular chain, a target for jumps."""
    return nft_message(_NEWCHAIN, CREATE, family, text(1, table_name), text(3, name))


def base_chain(
    table_name: str, name: str, kind: str, hook: int, priority: int, *, family: int = IP, device: str = ""
) -> bytes:
    """Build the message that creates a base chain at a hook."""
    at = [n32(1, hook), n32(2, priority)]
    if device:
        at.append(text(3, device))
    return nft_message(
        _NEWCHAIN, CREATE, family, text(1, table_name), text(3, name), nested(4, *at), text(7, kind)
    )


def rule(table_name: str, chain_name: str, *expressions: bytes, family: int = IP) -> bytes:
    """Append a rule."""
    return nft_message(
        _NEWRULE, CREATE | APPEND, family, text(1, table_name), text(2, chain_name), nested(4, *expressions)
    )


# --- maps and sets ------------------------------------------------------------------------------------


def _kind(types: Sequence[str]) -> tuple[int, int]:
    """The type of a key of several fields, and its length."""
    number = length = 0
    for name in types:
        number = number << 6 | _TYPES[name][0]
        length += _TYPES[name][1]
    return number, length


def _set(table_name: str, name: str, flags: int, number: int, family: int, *more: bytes) -> bytes:
    return nft_message(
        _NEWSET, CREATE, family, text(1, table_name), text(2, name), n32(3, flags), n32(10, number), *more
    )


def value_map(
    table_name: str, name: str, key: Sequence[str], value: str, number: int, family: int = IP
) -> bytes:
    """Build the message that creates a named map to values. `number` is the set's unique id in the batch."""
    kind, length = _kind(key)
    to, width = _TYPES[value]
    return _set(
        table_name, name, _MAP, number, family, n32(4, kind), n32(5, length), n32(6, to), n32(7, width)
    )


def verdict_map(table_name: str, name: str, key: str, number: int, family: int = IP) -> bytes:
    """Build the message that creates a named verdict map. `number` is the set's unique id in the batch."""
    kind, length = _TYPES[key]
    return _set(
        table_name,
        name,
        _MAP,
        number,
        family,
        n32(4, kind),
        n32(5, length),
        n32(6, _VERDICT_TYPE),
        n32(7, 0),
    )


def address_set(table_name: str, name: str, size: int, number: int, family: int = IP) -> bytes:
    """Build the message that creates a named address set, to which rules may add until it is full."""
    kind, length = _TYPES["ipv4_addr" if family == IP else "ipv6_addr"]
    return _set(
        table_name,
        name,
        _DYNAMIC,
        number,
        family,
        n32(4, kind),
        n32(5, length),
        nested(9, n32(1, size)),
    )


def plain_set(table_name: str, name: str, number: int, family: int = IP, *, holds: int = 0) -> bytes:
    """Build the message that creates an unbounded set for addresses of the table's family, or of the family
    `holds`. `number` is its unique id in the batch."""
    kind, length = _TYPES["ipv4_addr" if (holds or family) == IP else "ipv6_addr"]
    return _set(table_name, name, 0, number, family, n32(4, kind), n32(5, length))


def members(sock: NetlinkSocket, table_name: str, name: str, family: int = IP) -> set[str]:
    """Return the addresses in a set."""
    kind = socket.AF_INET if family == IP else socket.AF_INET6
    return {socket.inet_ntop(kind, key) for key in keys(sock, table_name, name, family)}


def keys(sock: NetlinkSocket, table_name: str, name: str, family: int = IP) -> list[bytes]:
    """Return a set's keys as raw bytes."""
    listed = []
    for body in sock.dump(nft_message(_GETSETELEM, 0, family, text(1, table_name), text(2, name))):
        elements = attributes(body[4:]).get(3, b"")
        while len(elements) >= 4:
            length = struct.unpack_from("=H", elements)[0]
            listed.append(attributes(attributes(elements[4:length])[1])[1])
            elements = elements[(length + 3) & ~3 :]
    return listed


def drain(sock: NetlinkSocket, table_name: str, name: str, family: int = IP) -> list[bytes]:
    """Empty a set and return its keys; return none if the set does not exist."""
    try:
        elements = keys(sock, table_name, name, family)
        commit(sock, take(table_name, name, elements, family))
    except NetlinkError as error:
        if error.errno != errno.ENOENT:
            raise
        return []
    return elements


def note(table_name: str, set_name: str, keys: Iterable[bytes], family: int = IP) -> list[bytes]:
    """Add elements to a set."""
    elements = [nested(1, nested(1, attribute(1, key))) for key in keys]
    return _elements(_NEWSETELEM, CREATE, table_name, set_name, family, elements)


def put(table_name: str, map_name: str, values: Mapping[bytes, bytes], family: int = IP) -> list[bytes]:
    """Build the messages that add elements to a map of values."""
    return _elements(
        _NEWSETELEM,
        CREATE,
        table_name,
        map_name,
        family,
        [
            nested(1, nested(1, attribute(1, key)), nested(2, attribute(1, value)))
            for key, value in values.items()
        ],
    )


def put_goto(table_name: str, map_name: str, targets: Mapping[bytes, str], family: int = IP) -> list[bytes]:
    """Build the messages that add goto elements to a verdict map."""
    return _elements(
        _NEWSETELEM,
        CREATE,
        table_name,
        map_name,
        family,
        [
            nested(1, nested(1, attribute(1, key)), nested(2, nested(2, n32(1, _GOTO), text(2, target))))
            for key, target in targets.items()
        ],
    )


def take(table_name: str, map_name: str, keys: Iterable[bytes], family: int = IP) -> list[bytes]:
    """Take elements out of a map."""
    elements = [nested(1, nested(1, attribute(1, key))) for key in keys]
    return _elements(_DELSETELEM, 0, table_name, map_name, family, elements)


def _elements(
    kind: int, flags: int, table_name: str, map_name: str, family: int, elements: Sequence[bytes]
) -> list[bytes]:
    return [
        nft_message(
            kind,
            flags,
            family,
            text(1, table_name),
            text(2, map_name),
            nested(3, *elements[start : start + _MAX_ELEMENTS]),
        )
        for start in range(0, len(elements), _MAX_ELEMENTS)
    ]
