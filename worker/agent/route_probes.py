"""A node sends a GET request to a routed task when the leader asks, so that a quiet site can be judged.

The request goes straight to the task. It needs no password or certificate, and is in no metric of the proxy.
"""

import asyncio
import re
import socket
from collections.abc import Mapping
from urllib.parse import quote

from cluster.errors import ShoalError
from cluster.protocol.usage import NO_ANSWER, Probe
from netplane.kernel import netns
from netplane.plane import NetPlane
from worker.model.task_ids import container_id

_TIMEOUT_SECONDS = 2.0
_STATUS_LINE = re.compile(rb"HTTP/1\.[01] ([1-5][0-9][0-9])")


async def probe_all(network: NetPlane, probes: Mapping[str, Probe]) -> dict[str, int]:
    """Return the HTTP status that each probe gets, under the probe's key."""
    statuses = await asyncio.gather(*(_probe(network, probe) for probe in probes.values()))
    return dict(zip(probes, statuses, strict=True))


async def _probe(network: NetPlane, probe: Probe) -> int:
    sandbox = network.sandboxes().get(container_id(probe.task_id))
    if sandbox is None or sandbox.netns is None:
        return NO_ANSWER
    try:
        with await netns.inside(sandbox.netns, socket.socket) as connection:
            return await status_of(connection, probe)
    except (ShoalError, OSError):
        return NO_ANSWER


async def status_of(connection: socket.socket, probe: Probe) -> int:
    """Send the request by a new socket of the task's namespace, and return its status. Raises OSError."""
    request = (
        f"GET {quote(probe.path, safe='/%')} HTTP/1.1\r\nHost: {probe.host}\r\n"
        f"X-Forwarded-Proto: {probe.scheme}\r\nUser-Agent: shoal\r\nConnection: close\r\n\r\n"
    )
    loop, start = asyncio.get_running_loop(), b""
    connection.setblocking(False)
    try:
        async with asyncio.timeout(_TIMEOUT_SECONDS):
            await loop.sock_connect(connection, ("127.0.0.1", probe.port))
            await loop.sock_sendall(connection, request.encode())
            # Read to the end, as servers log an error if their client leaves early.
            while data := await loop.sock_recv(connection, 65536):
                start = (start + data)[:32]
                await asyncio.sleep(0)  # an endless answer must not hold the event loop
    except (TimeoutError, ConnectionError):
        pass  # the status may have arrived before
    status = _STATUS_LINE.match(start)
    return int(status[1]) if status else NO_ANSWER
