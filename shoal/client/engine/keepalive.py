"""Has the system end a TCP connection whose other end has vanished, as in a power loss.

Keepalive probes watch an idle connection. They pause while sent data waits for its acknowledgement, so that
wait needs a timeout of its own, which each system names differently.
"""

import socket
import sys
from contextlib import suppress

TIMEOUT_SECONDS = 20
UPLOAD_TIMEOUT_SECONDS = 40
"""An upload gets longer, because Linux also counts the time in which a busy engine reads nothing."""
_PROBE_SECONDS = 5
_OPTIONS = {
    "linux": (4, 5, 6, 18, 1000),  # TCP_KEEPIDLE, TCP_KEEPINTVL, TCP_KEEPCNT, TCP_USER_TIMEOUT
    "darwin": (0x10, 0x101, 0x102, 0x80, 1),  # TCP_KEEPALIVE, the same two, TCP_RXT_CONNDROPTIME
    "win32": (3, 17, 16, 5, 1),  # TCP_KEEPIDLE, TCP_KEEPINTVL, TCP_KEEPCNT, TCP_MAXRT
}
"""These are the options' numbers, not all of which Python names, and the last one's units in a second."""


def keep_alive(connection: socket.socket, seconds: int = TIMEOUT_SECONDS) -> None:
    """Make a TCP connection fail after `seconds` without a sign of life. Other sockets stay as they are."""
    if connection.family not in (socket.AF_INET, socket.AF_INET6) or sys.platform not in _OPTIONS:
        return
    idle, interval, count, unacknowledged, units = _OPTIONS[sys.platform]
    for level, option, value in (
        (socket.SOL_SOCKET, socket.SO_KEEPALIVE, 1),
        (socket.IPPROTO_TCP, idle, _PROBE_SECONDS),
        (socket.IPPROTO_TCP, interval, _PROBE_SECONDS),
        (socket.IPPROTO_TCP, count, seconds // _PROBE_SECONDS - 1),
        (socket.IPPROTO_TCP, unacknowledged, seconds * units),
    ):
        with suppress(OSError):  # an older system lacks some
            connection.setsockopt(level, option, value)
