"""Reads the TCP sockets of the calling thread's namespace, and aborts connections, through sock_diag(7).

The layouts are those of linux/inet_diag.h, and of `tcp_info` in linux/tcp.h.
"""

import errno
import socket
import struct
from collections.abc import Collection
from contextlib import closing
from typing import NamedTuple

from cluster.seams import MILLISECOND
from netplane.kernel.netlink.wire import NetlinkError, NetlinkSocket, attributes, message

_SOCK_DIAG, _BY_FAMILY, _DESTROY, _INFO = 4, 20, 21, 2
_SYN_SENT, _LISTEN = 2, 10
_V6_ONLY = 11  # INET_DIAG_SKV6ONLY
_ESTABLISHED, _SYN_RECV, _FIN_WAIT1, _CLOSE_WAIT, _LAST_ACK, _CLOSING = 1, 3, 4, 8, 9, 11
_OPEN = sum(1 << state for state in (_ESTABLISHED, _SYN_RECV, _FIN_WAIT1, _CLOSE_WAIT, _LAST_ACK, _CLOSING))
_REQUEST = struct.Struct("=BBBxI48x")
_REPLY = struct.Struct("=4x2s2x16s32xII8x")
_LISTENER = struct.Struct("=4x2s2x16s32xI8xI")
_PEER_AND_INODE = struct.Struct("=6x2s16x4s40xI")
_REQUEST_FOR_ONE = struct.Struct("=BB2xI48s")
_STATE, _SOCKET_ID = 1, slice(4, 52)  # in a reply
_TCP_INFO = struct.Struct("=44xI4xI64xQQ20xI")


class Connection(NamedTuple):
    """A connection has this local port. Times say how long ago data last went each way, in ns, or else how
    old it is."""

    port: int
    queued: int = 0  # bytes that the program has not read, or that the peer has not acknowledged
    since_received: int = 0
    since_sent: int = 0
    has_sent: bool = False
    bytes_sent: int = 0  # and acknowledged
    bytes_received: int = 0
    address: str = ""  # the local one


class Listener(NamedTuple):
    """A socket listens at a packed address of 4 or 16 bytes, and has yet to accept `waiting` connections."""

    address: bytes
    port: int
    inode: int
    waiting: int
    ipv6_only: bool


def listeners() -> list[Listener]:
    """Return all listeners. Raises OSError or NetlinkError, also if the kernel lacks tcp_diag."""
    found = []
    with closing(NetlinkSocket(_SOCK_DIAG)) as diag:
        for family, size in ((socket.AF_INET, 4), (socket.AF_INET6, 16)):
            request = _REQUEST.pack(family, socket.IPPROTO_TCP, 0, 1 << _LISTEN)
            for reply in diag.dump(message(_BY_FAMILY, 0, request), strict=True):
                port, address, waiting, inode = _LISTENER.unpack_from(reply)
                ipv6_only = any(attributes(reply[_LISTENER.size :]).get(_V6_ONLY, b""))
                found.append(Listener(address[:size], int.from_bytes(port, "big"), inode, waiting, ipv6_only))
    return found


def connections(address: str) -> list[Connection]:
    """Return the open connections at a local address. Raises OSError or NetlinkError."""
    if ":" in address:
        local = {socket.AF_INET6: socket.inet_pton(socket.AF_INET6, address)}
    else:
        packed = socket.inet_aton(address)
        local = {socket.AF_INET: packed + bytes(12), socket.AF_INET6: bytes(10) + b"\xff\xff" + packed}
    at_address = []
    with closing(NetlinkSocket(_SOCK_DIAG)) as diag:
        for family, wanted in local.items():
            request = _REQUEST.pack(family, socket.IPPROTO_TCP, 1 << (_INFO - 1), _OPEN)
            for reply in diag.dump(message(_BY_FAMILY, 0, request)):
                port, source, unread, unacknowledged = _REPLY.unpack_from(reply)
                if source != wanted:
                    continue
                info = attributes(reply[_REPLY.size :]).get(_INFO, b"")  # a handshake has none
                sent, received, bytes_sent, bytes_received, segments = _TCP_INFO.unpack_from(
                    info.ljust(_TCP_INFO.size, b"\0")
                )
                at_address.append(
                    Connection(
                        int.from_bytes(port, "big"),
                        unread + unacknowledged,
                        received * MILLISECOND,
                        sent * MILLISECOND,
                        segments > 0,
                        bytes_sent,
                        bytes_received,
                        address,
                    )
                )
    return at_address


def abort_attempts(peers: Collection[tuple[str, int]], inodes: Collection[int]) -> None:
    """Make those of these sockets fail that are still connecting to one of the IPv4 `peers`.

    Raises OSError or NetlinkError, also if the kernel lacks CONFIG_INET_DIAG_DESTROY.
    """
    with closing(NetlinkSocket(_SOCK_DIAG)) as diag:
        connecting = _REQUEST.pack(socket.AF_INET, socket.IPPROTO_TCP, 0, 1 << _SYN_SENT)
        for reply in diag.dump(message(_BY_FAMILY, 0, connecting)):
            port, address, inode = _PEER_AND_INODE.unpack_from(reply)
            if inode not in inodes or (socket.inet_ntoa(address), int.from_bytes(port, "big")) not in peers:
                continue
            one = _REQUEST_FOR_ONE.pack(socket.AF_INET, socket.IPPROTO_TCP, 1 << _SYN_SENT, reply[_SOCKET_ID])
            try:
                # It may have connected since the dump, and carry a request by now.
                if any(now[_STATE] == _SYN_SENT for now in diag.request(message(_BY_FAMILY, 0, one))):
                    diag.execute([message(_DESTROY, 0, one)], "aborting an attempt to connect")
            except NetlinkError as error:
                if error.errno not in (errno.ENOENT, errno.ESTALE):  # it was closed meanwhile
                    raise
