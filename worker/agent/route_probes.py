"""A node sends a GET request to a routed task when the leader asks, so that a quiet site can be judged.

The request goes straight to the task. It needs no password or certificate, and is in no metric of the proxy.
A node only reports a redirect. The leader decides whether to follow it.
"""

import asyncio
import re
import socket
from collections.abc import Awaitable, Callable, Mapping
from typing import NamedTuple
from urllib.parse import quote

from cluster.cancellation import cancel_and_wait
from cluster.errors import ShoalError
from cluster.protocol.usage import NO_ANSWER, NOT_SENT, Probe, ProbeResult
from cluster.seams import Clock
from cluster.values.container_ids import container_id
from netplane.kernel import netns
from netplane.plane import NetPlane

_TIMEOUT_SECONDS = 15.0
"""This is long, so that a page on an overloaded machine is not taken for one that hangs."""
_ABANDON_SECONDS = 45.0
"""An overdue request stays open this long. Then it may be lost, and a release has time for one more."""
_BODY_SECONDS = 1.0
_SAMPLE_DELAY_SECONDS = 0.5
_MAX_HEAD = 32 * 1024
_STATUS_LINE = re.compile(rb"HTTP/1\.[01] ([1-5][0-9][0-9])")
_END_OF_HEAD = re.compile(rb"(?<=\n)\r?\n")
_LOCATION = re.compile(rb"\nlocation:([^\r\n]{1,4096})\r?\n", re.IGNORECASE)
_REDIRECTS = (301, 302, 303, 307, 308)
_IN_URLS = "/%:;=@,+!$&'()*[]"
"""Browsers send these characters unquoted."""


class Response(NamedTuple):
    """A task's HTTP status, and the Location header if the status is a redirect."""

    status: int
    location: str = ""


class Prober:
    """Probes run in the background, one for each service, so that a slow page holds up no usage sample."""

    def __init__(self, clock: Clock, send: Callable[[Probe], Awaitable[Response]]) -> None:
        self._clock, self._send = clock, send
        self._running: dict[str, asyncio.Task[ProbeResult]] = {}
        self._open_requests: dict[tuple[str, Probe], asyncio.Task[Response]] = {}

    async def results(self, probes: Mapping[str, Probe]) -> dict[str, ProbeResult]:
        """Begin these probes, and return the results that are new since the last call, by service id."""
        results = self._take_results()
        idle = probes.keys() - self._running.keys()
        if begun := {id: asyncio.create_task(self._run(id, probes[id]), name="route probe") for id in idle}:
            self._running |= begun
            await asyncio.wait(begun.values(), timeout=_SAMPLE_DELAY_SECONDS)
        return results | self._take_results()

    async def stop(self) -> None:
        """Cancel the probes that are under way."""
        running, self._running = self._running, {}
        await cancel_and_wait(*running.values(), *self._open_requests.values())

    async def _run(self, id: str, probe: Probe) -> ProbeResult:
        """A server works on even if its client leaves, so further requests would pile up on a slow page.
        While an overdue request is open, a probe therefore only waits for that one."""
        sent_at, is_overdue = self._clock.monotonic(), (id, probe) in self._open_requests
        if not is_overdue:
            self._open_requests[id, probe] = asyncio.create_task(
                self._request(id, probe), name="route request"
            )
        request = self._open_requests[id, probe]
        await asyncio.wait([request], timeout=_TIMEOUT_SECONDS)
        if request.done() and not is_overdue:
            status, location = request.result()
            return ProbeResult(status, sent_at, location=location, request=probe if location else None)
        timed_out = not request.done() or request.result().status == NO_ANSWER
        return ProbeResult(NO_ANSWER, sent_at, timed_out=timed_out)

    async def _request(self, id: str, probe: Probe) -> Response:
        try:
            return await self._send(probe)
        finally:
            del self._open_requests[id, probe]

    def _take_results(self) -> dict[str, ProbeResult]:
        ended = [id for id, task in self._running.items() if task.done()]
        return {id: self._running.pop(id).result() for id in ended}


async def send_probe(network: NetPlane, probe: Probe) -> Response:
    """Return the response that a probe gets from a task of this node."""
    sandbox = network.sandboxes().get(container_id(probe.task_id))
    if sandbox is None or sandbox.netns is None:
        return Response(NOT_SENT)
    try:
        with await netns.inside(sandbox.netns, socket.socket) as connection:
            return await response_of(connection, probe)
    except (ShoalError, OSError):
        return Response(NOT_SENT)


async def response_of(connection: socket.socket, probe: Probe) -> Response:
    """Send the request by a new socket of the task's namespace, and read the response. Raises OSError."""
    target = quote(probe.path, _IN_URLS) + (f"?{quote(probe.query, _IN_URLS + '?')}" if probe.query else "")
    prefix = f"X-Forwarded-Prefix: {probe.prefix}\r\n" if probe.prefix else ""
    request = (
        f"GET {target} HTTP/1.1\r\nHost: {probe.host}\r\n"
        f"X-Forwarded-Proto: {probe.scheme}\r\n{prefix}User-Agent: shoal\r\nConnection: close\r\n\r\n"
    )
    loop, start = asyncio.get_running_loop(), b""
    connection.setblocking(False)
    try:
        async with asyncio.timeout(_ABANDON_SECONDS) as timeout:
            await loop.sock_connect(connection, ("127.0.0.1", probe.port))
            await loop.sock_sendall(connection, request.encode())
            # Read to the end, as servers log an error if their client leaves early.
            while data := await loop.sock_recv(connection, 65536):
                if not start:
                    timeout.reschedule(loop.time() + _BODY_SECONDS)
                start += data[: _MAX_HEAD - len(start)]
                await asyncio.sleep(0)  # an endless answer must not hold the event loop
    except ConnectionRefusedError:
        return Response(NOT_SENT)  # the program may listen only at the task's own address
    except (TimeoutError, ConnectionError):
        pass  # the status may have arrived before
    return _parsed(start)


def _parsed(start: bytes) -> Response:
    """Read the start of a response. Interim responses, such as 103 Early Hints, may precede the final one."""
    response = Response(NO_ANSWER)
    for head in _END_OF_HEAD.split(start):
        if response.status >= 200 or not (line := _STATUS_LINE.match(head)):
            break
        status = int(line[1])
        header = _LOCATION.search(head) if status in _REDIRECTS else None
        response = Response(status, quote(header[1].strip(), _IN_URLS + "?#") if header else "")
    return response
