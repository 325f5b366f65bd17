"""A tunnel ends soon when its manager's machine is gone, although it waits long for a slow reader.

TCP_USER_TIMEOUT can't tell the two apart (tcp(7)). A slow reader's kernel still answers every probe.
"""

import asyncio
import socket
import struct
from asyncio.trsock import TransportSocket
from contextlib import suppress

LOST_AFTER_SECONDS = 10
_UNANSWERED = 2
_TCP_INFO = struct.Struct("2xBB52xI")  # <linux/tcp.h>: retransmits, probes, last_ack_recv in ms


def is_lost(tcp_info: bytes) -> bool:
    """Return whether a connection's peer has long been silent, although it was asked again and again."""
    retransmits, probes, silent_ms = _TCP_INFO.unpack_from(tcp_info)
    return bool(max(retransmits, probes) >= _UNANSWERED and silent_ms >= LOST_AFTER_SECONDS * 1000)


async def end_when_lost(sock: TransportSocket | None) -> None:
    """Shut down a connection with keepalive once its peer is lost."""
    with suppress(OSError):  # it has ended otherwise
        while sock is not None:
            if is_lost(sock.getsockopt(socket.IPPROTO_TCP, socket.TCP_INFO, _TCP_INFO.size)):
                return sock.shutdown(socket.SHUT_RDWR)
            await asyncio.sleep(1)
