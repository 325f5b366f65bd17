"""Derives the addresses and the port of the tunnels in which sync volumes are replicated.

Each copy has an IPv6 address of its own, made of the node's id and the volume's minor. So nothing is
allocated, and one TCP port serves all volumes.
"""

import hashlib
from ipaddress import IPv6Address, IPv6Network

TUNNELS = IPv6Network("fd53:686f:616c:1::/64")
"""This unique local prefix follows that of the encrypted networks' tunnels."""
NODE_PREFIX = 104
"""A node's addresses share this many bits. The rest is the minor."""
_MINORS = 1 << 128 - NODE_PREFIX


def address(node_id: str, minor: int) -> str:
    """Return the address of a node's copy of a volume. Raises ValueError if the minor does not fit."""
    if not 0 <= minor < _MINORS:
        raise ValueError(f"minor {minor} is not between 0 and {_MINORS - 1}")
    node = hashlib.blake2b(node_id.encode(), digest_size=(NODE_PREFIX - TUNNELS.prefixlen) // 8).digest()
    return str(TUNNELS[int.from_bytes(node, "big") * _MINORS + minor])


def minor_of(copy: str) -> int:
    """Return the minor in a copy's address."""
    return int(IPv6Address(copy)) % _MINORS


def node_of(copy: str) -> str:
    """Return the first address of the node that has a copy's address."""
    return str(IPv6Address(copy) - minor_of(copy))


def port(data_path_port: int) -> int:
    """Return WireGuard's UDP port, which is also DRBD's TCP port inside: the third below VXLAN's."""
    return data_path_port - 3
