"""Builds nf_tables expressions: each function returns the bytes of one or more.

Registers are the 32-bit ones: an expression loads into them from the first on, and the next ones use what is
there. Constants are those of linux/netfilter/nf_tables.h.
"""

import socket
import struct

from netplane.kernel.netlink.nft import IP
from netplane.kernel.netlink.wire import attribute, n32, nested, text

DNS_PORT = 53
_REG = 8  # the first 32-bit register
_VERDICT = 0
_META_MARK, _META_IIF, _META_OIF, _META_L4PROTO = 3, 4, 5, 16
_CT_STATE, _CT_DIRECTION, _CT_MARK, _CT_ZONE = 0, 1, 3, 17
_LINK, _NETWORK, _TRANSPORT = 0, 1, 2
_RANDOM = 1
_SOCKET_TRANSPARENT, _SOCKET_WILDCARD = 0, 2
_DROP, _ACCEPT = 0, 1  # of linux/netfilter.h
_CMP_LTE, _CMP_GTE = 3, 5
_ESTABLISHED, _RELATED = 2, 4  # bits of a connection's state


def _expression(name: str, *data: bytes) -> bytes:
    return nested(1, text(1, name), nested(2, *data))


def _load(base: int, offset: int, length: int) -> bytes:
    return _expression("payload", n32(1, _REG), n32(2, base), n32(3, offset), n32(4, length))


def _compare(value: bytes, *, equal: bool = True) -> bytes:
    return _expression("cmp", n32(1, _REG), n32(2, 0 if equal else 1), nested(3, attribute(1, value)))


def _between(first: bytes, last: bytes) -> bytes:
    return b"".join(
        _expression("cmp", n32(1, _REG), n32(2, how), nested(3, attribute(1, value)))
        for how, value in ((_CMP_GTE, first), (_CMP_LTE, last))
    )


def _masked(mask: int) -> bytes:
    bits = nested(4, attribute(1, struct.pack("=I", mask)))
    return _expression(
        "bitwise", n32(1, _REG), n32(2, _REG), n32(3, 4), bits, nested(5, attribute(1, bytes(4)))
    )


def _source(family: int) -> bytes:
    return _load(_NETWORK, 12, 4) if family == IP else _load(_NETWORK, 8, 16)


def match_input(index: int) -> bytes:
    """Match packets that came in through link `index`."""
    return _expression("meta", n32(1, _REG), n32(2, _META_IIF)) + _compare(struct.pack("=I", index))


def match_output(index: int) -> bytes:
    """Match packets that leave through link `index`."""
    return _expression("meta", n32(1, _REG), n32(2, _META_OIF)) + _compare(struct.pack("=I", index))


def match_destination(ip: str) -> bytes:
    """Match the destination address."""
    return _load(_NETWORK, 16, 4) + _compare(socket.inet_aton(ip))


def match_packed_destination(address: bytes, family: int) -> bytes:
    """Match the destination address, which is in binary form."""
    return _destination(family)[0] + _compare(address)


def match_source(ip: str) -> bytes:
    """Match the source address."""
    return _load(_NETWORK, 12, 4) + _compare(socket.inet_aton(ip))


def match_protocol(number: int) -> bytes:
    """Match the IP protocol."""
    return _expression("meta", n32(1, _REG), n32(2, _META_L4PROTO)) + _compare(bytes([number]))


def match_destination_port(port: int) -> bytes:
    """Match the destination port; match the protocol first."""
    return _load(_TRANSPORT, 2, 2) + _compare(struct.pack(">H", port))


def match_destination_ports(first: int, last: int) -> bytes:
    """Match a range of destination ports; match the protocol, too."""
    if first == last:
        return match_destination_port(first)
    return _load(_TRANSPORT, 2, 2) + _between(struct.pack(">H", first), struct.pack(">H", last))


def match_source_in(set_name: str, family: int = IP) -> bytes:
    """Match source addresses that are in a set."""
    return _source(family) + _expression("lookup", text(1, set_name), n32(2, _REG))


def match_sender_in(set_name: str) -> bytes:
    """Match frames whose source MAC ends in an IPv4 address that is in a set."""
    return _load(_LINK, 8, 4) + _expression("lookup", text(1, set_name), n32(2, _REG))


def match_source_between(first: bytes, last: bytes, family: int = IP) -> bytes:
    """Match a range of source addresses, whose bounds are in binary form."""
    return _source(family) + _between(first, last)


def match_established() -> bytes:
    """Match packets in the conntrack state established or related."""
    bits = _masked(_ESTABLISHED | _RELATED)
    return _expression("ct", n32(1, _REG), n32(2, _CT_STATE)) + bits + _compare(bytes(4), equal=False)


def match_port_unreachable() -> bytes:
    """Match ICMP port unreachable; match the protocol first (RFC 792: type 3, code 3)."""
    return _load(_TRANSPORT, 0, 2) + _compare(b"\x03\x03")


def match_reply() -> bytes:
    """Match packets in a connection's reply direction."""
    return _expression("ct", n32(1, _REG), n32(2, _CT_DIRECTION)) + _compare(b"\x01")


def match_original() -> bytes:
    """Match packets in the direction in which their connection was opened."""
    return _expression("ct", n32(1, _REG), n32(2, _CT_DIRECTION)) + _compare(b"\x00")


def match_connection_mark(mark: bytes) -> bytes:
    """Match the connection's mark, which stays loaded."""
    return _expression("ct", n32(1, _REG), n32(2, _CT_MARK)) + _compare(mark)


def match_wildcard_socket() -> bytes:
    """Match packets for a local socket that is bound to no address. Linux can since 5.10."""
    return _expression("socket", n32(1, _SOCKET_WILDCARD), n32(2, _REG)) + _compare(b"\x01")


def match_socket() -> bytes:
    """Match packets for which a local socket exists. Loading any of its keys fails without one."""
    return _expression("socket", n32(1, _SOCKET_TRANSPARENT), n32(2, _REG))


def load_address(ip: str) -> bytes:
    """Load an IPv4 address."""
    return load_value(socket.inet_aton(ip))


def load_value(value: bytes) -> bytes:
    """Load a constant."""
    return _expression("immediate", n32(1, _REG), nested(2, attribute(1, value)))


def load_connection_mark() -> bytes:
    """Load the connection's mark, and go on only if it is set."""
    return _expression("ct", n32(1, _REG), n32(2, _CT_MARK)) + _compare(bytes(4), equal=False)


def load_packet_mark() -> bytes:
    """Load the packet's mark, and go on only if it is set."""
    return _expression("meta", n32(1, _REG), n32(2, _META_MARK)) + _compare(bytes(4), equal=False)


def match_loaded_mark(mark: int, mask: int) -> bytes:
    """Go on only if the loaded mark is `mark` under `mask`. The mark must be loaded again afterwards."""
    return _masked(mask) + _compare(struct.pack("=I", mark))


def load_frame(offset: int, length: int) -> bytes:
    """Load bytes of the Ethernet header."""
    return _load(_LINK, offset, length)


def set_connection_mark() -> bytes:
    """Set the connection's mark to the loaded value."""
    return _expression("ct", n32(2, _CT_MARK), n32(4, _REG))


def set_original_zone() -> bytes:
    """Set the conntrack zone of the original direction to the loaded value."""
    return _expression("ct", n32(2, _CT_ZONE), attribute(3, b"\x00"), n32(4, _REG))


def set_packet_mark() -> bytes:
    """Set the packet's mark to the loaded value."""
    return _expression("meta", n32(2, _META_MARK), n32(3, _REG))


def write_frame(offset: int, length: int) -> bytes:
    """Write what was loaded into the Ethernet header. nft(8) refuses this, the kernel does not."""
    return _expression(
        "payload",
        n32(2, _LINK),
        n32(3, offset),
        n32(4, length),
        n32(5, _REG),
        n32(6, 0),
        n32(7, 0),
    )


def _destination(family: int) -> tuple[bytes, int]:
    """Load the packet's destination; and the first register after it."""
    if family == IP:
        return _load(_NETWORK, 16, 4), _REG + 1
    return _load(_NETWORK, 24, 16), _REG + 4


def destination_value(map_name: str, family: int = IP) -> bytes:
    """Load what a map has for the packet's destination, and go on only if it has something."""
    return _destination(family)[0] + _find(map_name, _REG)


def match_destination_in(set_name: str, family: int = IP) -> bytes:
    """Match destination addresses that are in a set."""
    return _destination(family)[0] + _expression("lookup", text(1, set_name), n32(2, _REG))


def go_by_value(map_name: str) -> bytes:
    """Look up the loaded value in a verdict map, and go to that chain."""
    return _find(map_name, _VERDICT)


def pick(modulus: int, map_name: str, family: int = IP) -> bytes:
    """Load what a map has for the packet's destination with a random number below `modulus`."""
    load, after = _destination(family)
    number = _expression("numgen", n32(1, after), n32(2, modulus), n32(3, _RANDOM), n32(4, 0))
    return load + number + _find(map_name, _REG)


def pick_first(map_name: str, family: int = IP) -> bytes:
    """Load what a map has for the packet's destination with the number 0."""
    load, after = _destination(family)
    zero = _expression("immediate", n32(1, after), nested(2, attribute(1, bytes(4))))
    return load + zero + _find(map_name, _REG)


def _find(map_name: str, to: int) -> bytes:
    return _expression("lookup", text(1, map_name), n32(2, _REG), n32(3, to))


def nat_to_loaded(family: int = IP) -> bytes:
    """DNAT the connection to the loaded address, at the same port."""
    return _expression("nat", n32(1, 1), n32(2, family), n32(3, _REG))


def note_destination(set_name: str, family: int = IP) -> bytes:
    """Add the packet's destination to a set."""
    return _destination(family)[0] + _expression("dynset", text(1, set_name), n32(3, 0), n32(4, _REG))


def drop() -> bytes:
    """Drop the packet."""
    return _expression("immediate", n32(1, _VERDICT), nested(2, nested(2, n32(1, _DROP))))


def accept() -> bytes:
    """Accept the packet in this hook's chain."""
    return _expression("immediate", n32(1, _VERDICT), nested(2, nested(2, n32(1, _ACCEPT))))


def go_to(chain_name: str) -> bytes:
    """Go to a chain."""
    goto = -4
    verdict = nested(2, nested(2, n32(1, goto), text(2, chain_name)))
    return _expression("immediate", n32(1, _VERDICT), verdict)


def destination_nat(ip: str, port: int) -> bytes:
    """DNAT the connection to an address and port."""
    port_register = _REG + 1
    return (
        load_address(ip)
        + _expression("immediate", n32(1, port_register), nested(2, attribute(1, struct.pack(">H", port))))
        + _expression("nat", n32(1, 1), n32(2, IP), n32(3, _REG), n32(5, port_register))
    )


def reject_reset() -> bytes:
    """Answer with a TCP reset."""
    return _expression("reject", n32(1, 1), attribute(2, b"\x00"))


def reject_unreachable(family: int = IP) -> bytes:
    """Answer with ICMP port unreachable."""
    return _expression("reject", n32(1, 0), attribute(2, b"\x03" if family == IP else b"\x04"))
