"""Clients attach to a container's standard streams through its monitor's socket.

conmon serves one SEQPACKET socket for each container: every message that it sends is a byte (2 stdout,
3 stderr) and output; what it is sent is the container's input. Who attaches before the container runs
misses nothing, because he is connected between its creation and its start.
"""

import asyncio
import os
import socket
from collections import defaultdict
from collections.abc import AsyncGenerator
from pathlib import Path

from cluster.files import closing_fd
from worker.logs.format import STDERR, STDOUT
from worker.runtime.oci import OCIRuntime

_MAX_PACKET = 64 << 10
_INPUT = 8 << 10
"""conmon cuts longer messages off."""
_STREAMS = {2: STDOUT, 3: STDERR}
_DELIVERY_SECONDS = 3.0
"""So long an ended container's last words may take to reach a client, as in dockerd."""


class Attached:
    """This is one client's connection to a container's streams; it is pending until the container starts."""

    def __init__(self) -> None:
        loop = asyncio.get_running_loop()
        self.connected: asyncio.Future[socket.socket] = loop.create_future()
        self.left: asyncio.Future[None] = loop.create_future()
        """This future is done when all output was delivered, or the client has left."""

    async def output(self) -> AsyncGenerator[tuple[int, bytes], None]:
        """Yield the container's output from now on, as stream number and data, until it exits."""
        sock = await asyncio.shield(self.connected)
        loop = asyncio.get_running_loop()
        while message := await _receive(loop, sock):
            yield _STREAMS.get(message[0], STDOUT), message[1:]

    async def write(self, data: bytes) -> None:
        """Write data to the container's stdin."""
        sock = await asyncio.shield(self.connected)
        loop = asyncio.get_running_loop()
        for start in range(0, len(data), _INPUT):
            await loop.sock_sendall(sock, data[start : start + _INPUT])

    async def close_input(self) -> None:
        """Close the container's stdin."""
        sock = await asyncio.shield(self.connected)
        try:
            sock.shutdown(socket.SHUT_WR)
        except OSError:
            return  # its monitor has gone already

    def close(self) -> None:
        """Close the connection, or cancel it if it is pending."""
        if self.connected.done() and not self.connected.cancelled():
            self.connected.result().close()
        else:
            self.connected.cancel()


async def _receive(loop: asyncio.AbstractEventLoop, sock: socket.socket) -> bytes:
    try:
        return await loop.sock_recv(sock, _MAX_PACKET)
    except ConnectionError:
        return b""


class Attachments:
    """This registry holds all attached clients, and connects waiting ones just before a container starts."""

    def __init__(self, runtime: OCIRuntime) -> None:
        self._runtime = runtime
        self._waiting: dict[str, list[Attached]] = {}
        self._present: defaultdict[str, set[Attached]] = defaultdict(set)

    def attach(self, id: str, *, running: bool) -> Attached:
        """Attach to a running container now, or to any other as soon as it starts."""
        attached = Attached()
        self._present[id].add(attached)
        if running:
            attached.connected.set_result(_connect(self._runtime.attach_path(id)))
        else:
            self._waiting.setdefault(id, []).append(attached)
        return attached

    async def delivered(self, id: str) -> None:
        """Wait until all attached clients have the exited container's output, or the timeout passes."""
        if present := self._present.get(id):
            await asyncio.wait([attached.left for attached in present], timeout=_DELIVERY_SECONDS)

    def forget(self, id: str, attached: Attached) -> None:
        """Close and forget a client's attachment."""
        self._present[id].discard(attached)
        if not self._present[id]:
            del self._present[id]
        if not attached.left.done():
            attached.left.set_result(None)
        waiting = self._waiting.get(id, [])
        if attached in waiting:
            waiting.remove(attached)
        if not waiting:
            self._waiting.pop(id, None)
        attached.close()

    def created(self, id: str, loop: asyncio.AbstractEventLoop) -> None:
        """Connect the waiting clients to a created container that has not started. This is thread-safe."""
        for attached in self._waiting.pop(id, ()):
            sock = _connect(self._runtime.attach_path(id))
            loop.call_soon_threadsafe(_hand_over, attached, sock)

    def removed(self, id: str) -> None:
        """Cancel the pending attachments of a container that was removed."""
        for attached in self._waiting.pop(id, ()):
            attached.close()


def _hand_over(attached: Attached, sock: socket.socket) -> None:
    if attached.connected.done():
        sock.close()
    else:
        attached.connected.set_result(sock)


def _connect(path: Path) -> socket.socket:
    sock = socket.socket(socket.AF_UNIX, socket.SOCK_SEQPACKET | socket.SOCK_CLOEXEC)
    try:
        # A socket's path has 107 bytes at most, which a deep run directory exceeds.
        with closing_fd(os.open(path.parent, os.O_PATH | os.O_DIRECTORY | os.O_CLOEXEC)) as directory:
            sock.connect(f"/proc/self/fd/{directory}/{path.name}")
    except BaseException:
        sock.close()
        raise
    sock.setblocking(False)
    return sock
