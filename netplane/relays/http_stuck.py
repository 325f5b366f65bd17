"""Ends a proxy's connections to withdrawn tasks that acknowledge nothing, as after a power loss.

TCP would go on for a quarter of an hour, and a server that is added at run time can't have `tcp-ut`. HAProxy
sees an ended connection, and sends a GET to another task. After an ended attempt to connect, it sends any
request to another task: so requests that have waited out a gap go on before TCP's next retry.
"""

import contextlib
import os
import socket
import sys
from collections.abc import Callable, Collection
from pathlib import Path

_ESTABLISHED, _SYN_SENT = "01", "02"
_SO_BINDTOIFINDEX, _ANY_INTERFACE, _NO_INTERFACE = 62, 0, 2**31 - 1
_MIN_RETRANSMISSIONS = 3  # that takes 1.4 s at least


def stuck(table: str, addresses: Collection[tuple[str, int]]) -> set[str]:
    """Return the unanswered connections and attempts to these addresses in /proc/net/tcp, by their links."""
    remote = {
        f"{int.from_bytes(socket.inet_aton(ip), sys.byteorder):08X}:{port:04X}" for ip, port in addresses
    }
    return {
        f"socket:[{fields[9]}]"
        for fields in map(str.split, table.splitlines()[1:])
        if fields[2] in remote
        if fields[3] == _SYN_SENT
        or (fields[3] == _ESTABLISHED and int(fields[6], 16) >= _MIN_RETRANSMISSIONS)
    }


def end_stuck(
    pid: int, duplicate: Callable[[int], socket.socket], addresses: Collection[tuple[str, int]]
) -> None:
    """Shut down the process's unanswered connections to these addresses. Raises OSError if it has ended.

    Args: duplicate: returns a socket of the process by its descriptor.
    """
    sockets = stuck(Path(f"/proc/{pid}/net/tcp").read_text(), addresses)
    for link in Path(f"/proc/{pid}/fd").iterdir() if sockets else ():
        with contextlib.suppress(OSError):  # it was closed meanwhile
            if str(link.readlink()) in sockets:
                with duplicate(int(link.name)) as each:
                    if f"socket:[{os.fstat(each.fileno()).st_ino}]" in sockets:
                        _end(each)


def _end(connection: socket.socket) -> None:
    """Shut a socket down, unless it was answered since the table was read: it may carry a request by now."""
    if _is_connecting(connection):
        # HAProxy learns an attempt's result by calling connect() again. That call must fail: HAProxy would
        # take a connection made by it for half closed, and cut the answer short.
        connection.setsockopt(socket.SOL_SOCKET, _SO_BINDTOIFINDEX, _NO_INTERFACE)
        if _is_connecting(connection):
            connection.shutdown(socket.SHUT_RDWR)
        else:
            connection.setsockopt(socket.SOL_SOCKET, _SO_BINDTOIFINDEX, _ANY_INTERFACE)
        return
    _, _, retransmissions = connection.getsockopt(socket.IPPROTO_TCP, socket.TCP_INFO, 3)
    if retransmissions >= _MIN_RETRANSMISSIONS:
        connection.shutdown(socket.SHUT_RDWR)


def _is_connecting(connection: socket.socket) -> bool:
    (state,) = connection.getsockopt(socket.IPPROTO_TCP, socket.TCP_INFO, 1)
    return state == int(_SYN_SENT, 16)
