"""Builds nf_tables messages that replace only the backends in a published port's chain.

nft(8)'s library reads all chains and sets of a table before each change, which takes milliseconds where there
are thousands; these few messages do not. They write what it would write, so that it can read it.
"""

import ipaddress
import socket
import struct
from collections.abc import Sequence

from netplane.kernel.netlink import nft_expressions as ex
from netplane.kernel.netlink.nft import IP, IP6, nft_message, rule
from netplane.kernel.netlink.wire import CREATE, attribute, n32, nested, text

FAMILIES = {"ip": IP, "ip6": IP6}

_DELRULE, _NEWSET, _NEWSETELEM = 8, 9, 12
_ANONYMOUS, _CONSTANT, _MAP = 1, 2, 8
# Types that the kernel only hands on to nft(8): whole numbers, and an address with a port.
_INTEGER, _SERVICE, _BITS = 4, 13, 6
_ADDRESS_TYPE = {IP: 7, IP6: 8}
_ADDRESS_LENGTH = {IP: 4, IP6: 16}
_REG = 8
_HOST_ORDER = struct.pack("=BBI", 0, 4, 1)  # user data of a set: its keys are in the machine's byte order
_MAX_ELEMENTS = 600  # of one message: an attribute is at most 64 KiB


def rebalance(
    table: str, chain: str, family: int, protocol: int, backends: Sequence[tuple[str, int]], set_id: int
) -> list[bytes]:
    """Build the messages that DNAT the chain's new connections round-robin, or reject them without backends.

    Args: protocol: the IP protocol number; set_id: the set's unique id in the batch.
    """
    head = text(1, table)
    messages = [nft_message(_DELRULE, 0, family, head, text(2, chain))]
    if not backends:
        if protocol == socket.IPPROTO_TCP:
            refusal = ex.match_protocol(protocol) + ex.reject_reset()
        else:
            refusal = ex.reject_unreachable(family)
        return [*messages, rule(table, chain, refusal, family=family)]
    ways = [_way(address, port) for address, port in backends]
    name = text(2, "__map%d")
    messages.append(
        nft_message(
            _NEWSET,
            CREATE,
            family,
            head,
            name,
            n32(3, _ANONYMOUS | _CONSTANT | _MAP),
            n32(4, _INTEGER),
            n32(5, 4),
            n32(6, _ADDRESS_TYPE[family] << _BITS | _SERVICE),
            n32(7, _ADDRESS_LENGTH[family] + 4),
            nested(9, n32(1, len(ways))),
            n32(10, set_id),
            attribute(13, _HOST_ORDER),
        )
    )
    for start in range(0, len(ways), _MAX_ELEMENTS):
        elements = [
            nested(1, nested(1, attribute(1, struct.pack("=I", start + i))), nested(2, attribute(1, way)))
            for i, way in enumerate(ways[start : start + _MAX_ELEMENTS])
        ]
        messages.append(
            nft_message(_NEWSETELEM, CREATE, family, head, name, n32(4, set_id), nested(3, *elements))
        )
    only = ex.match_protocol(protocol)
    draw = _expression("numgen", n32(1, _REG), n32(2, len(ways)), n32(3, 0), n32(4, 0))
    find = _expression("lookup", text(1, "__map%d"), n32(2, _REG), n32(3, _REG), n32(4, set_id))
    # For a packet that meets the rule above while its map is not in force.
    address, port = ways[0][:-4], ways[0][-4:-2]
    first = _immediate(_REG, address) + _immediate(_port_register(family), port)
    return [
        *messages,
        rule(table, chain, only, draw, find, _nat(family), family=family),
        rule(table, chain, only, first, _nat(family), family=family),
    ]


def _way(address: str, port: int) -> bytes:
    return ipaddress.ip_address(address).packed + struct.pack(">HH", port, 0)


def _port_register(family: int) -> int:
    return _REG + _ADDRESS_LENGTH[family] // 4


def _nat(family: int) -> bytes:
    destination = 1
    return _expression(
        "nat", n32(1, destination), n32(2, family), n32(3, _REG), n32(5, _port_register(family))
    )


def _immediate(register: int, value: bytes) -> bytes:
    return _expression("immediate", n32(1, register), nested(2, attribute(1, value)))


def _expression(name: str, *data: bytes) -> bytes:
    return nested(1, text(1, name), nested(2, *data))
