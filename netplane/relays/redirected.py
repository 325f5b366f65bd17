"""The core of a relay process, which forwards the connections that rules redirect to it.

The daemon starts the relay as root (`relays.supervisor`). It may exit before the relay, but not before the
relay listens: the next daemon would start another. The relay needs no configuration, as the kernel knows each
original destination. Once it listens it writes its STATE, with the port for each of its names, and drops
root. On SIGTERM it stops accepting, and exits after the last connection.
"""

import asyncio
import contextlib
import json
import os
import select
import signal
import socket
import struct
from collections.abc import Awaitable, Callable, Mapping, Sequence
from ipaddress import ip_address
from pathlib import Path
from types import MappingProxyType

from netplane.kernel.privileges import become_nobody, renounce
from netplane.relays.datagrams import REDIRECT_SUBNET

_ORIGINAL_DESTINATION = 80  # SO_ORIGINAL_DST, IP6T_SO_ORIGINAL_DST
_BIND_ADDRESS_NO_PORT = 24  # connect() chooses the port, as without bind()
_CHUNK = 1 << 16
_IDLE_SECONDS, _PROBES = 10, 6

Address = tuple[str, int]


class Upstream:
    """This is a relay's upstream connection, with the bytes to send on it first."""

    def __init__(self, sock: socket.socket, greeting: bytes = b"") -> None:
        self.sock = sock
        self.greeting = greeting


Connect = Callable[[str, Address, Address], Awaitable[Upstream]]
"""This callback connects upstream, given the listener's name, the client and its target. Raises OSError.

The target is the original destination, unless rules sent the connection to a `redirect_address`: then that.
"""


async def connected(
    family: socket.AddressFamily, address: Address, mark: int = 0, source: str = ""
) -> socket.socket:
    """Open a TCP connection, with a packet mark and a source address if they are given. Raises OSError."""
    sock = socket.socket(family, socket.SOCK_STREAM | socket.SOCK_NONBLOCK)
    try:
        if mark:
            sock.setsockopt(socket.SOL_SOCKET, socket.SO_MARK, mark)
        if source:
            sock.setsockopt(socket.IPPROTO_IP, _BIND_ADDRESS_NO_PORT, 1)
            sock.bind((source, 0))
        await asyncio.get_running_loop().sock_connect(sock, address)
    except OSError:
        sock.close()
        raise
    return sock


def original_destination(sock: socket.socket) -> Address:
    """Return a redirected connection's original destination. Raises OSError if it was not redirected."""
    if sock.family == socket.AF_INET6:
        data = sock.getsockopt(socket.IPPROTO_IPV6, _ORIGINAL_DESTINATION, 28)
        return socket.inet_ntop(socket.AF_INET6, data[8:24]), int.from_bytes(data[2:4], "big")
    data = sock.getsockopt(socket.IPPROTO_IP, _ORIGINAL_DESTINATION, 16)
    return socket.inet_ntop(socket.AF_INET, data[4:8]), int.from_bytes(data[2:4], "big")


class TcpRelay:
    """This class accepts and relays the connections of one process."""

    def __init__(self, connect: Connect) -> None:
        self._connect = connect
        self._serving: set[asyncio.Task[None]] = set()
        self._servers: list[asyncio.Server] = []
        self.stopping = asyncio.Event()

    async def listen(self, names: Sequence[str]) -> dict[str, int]:
        """Listen for each name, by IPv4 and IPv6 on the same port. Returns the ports."""
        ports = {}
        for name in names:
            sockets = _listeners()
            ports[name] = int(sockets[0].getsockname()[1])
            for sock in sockets:
                self._servers.append(await asyncio.start_server(self._accepting(name), sock=sock))
        return ports

    async def drain(self) -> None:
        """Take no more connections, and wait for the last one to end."""
        for server in self._servers:
            server.close()
        while self._serving:
            await asyncio.wait(self._serving)

    def _accepting(
        self, name: str
    ) -> Callable[[asyncio.StreamReader, asyncio.StreamWriter], Awaitable[None]]:
        async def accept(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
            task = asyncio.current_task()
            assert task is not None
            self._serving.add(task)
            try:
                await self._serve(name, reader, writer)
            finally:
                self._serving.discard(task)

        return accept

    async def _serve(self, name: str, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        sock: socket.socket = writer.get_extra_info("socket")
        try:
            wanted, own = original_destination(sock), writer.get_extra_info("sockname")
            if wanted[1] == own[1]:  # it came here by itself
                raise ConnectionAbortedError
            if ip_address(own[0]) in REDIRECT_SUBNET:
                wanted = own[:2]
            onward = await self._connect(name, writer.get_extra_info("peername")[:2], wanted)
        except OSError:
            sock.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))  # as if refused
            writer.transport.abort()
            return
        _probe(sock)
        _probe(onward.sock)
        task_reader, task_writer = await asyncio.open_connection(sock=onward.sock)
        task_writer.write(onward.greeting)
        try:
            async with asyncio.TaskGroup() as both:
                both.create_task(_relay(reader, task_writer))
                both.create_task(_relay(task_reader, writer))
        except* OSError:  # one end broke off: so does the other
            for each in (writer, task_writer):
                each.transport.abort()
        for each in (writer, task_writer):
            each.close()
            with contextlib.suppress(OSError):
                await each.wait_closed()


async def _relay(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
    while data := await reader.read(_CHUNK):
        writer.write(data)
        await writer.drain()
    writer.write_eof()


def _probe(sock: socket.socket) -> None:
    """Notice that the other end has gone without a word, as a removed container does: who waits for it would
    keep this process for ever."""
    sock.setsockopt(socket.SOL_SOCKET, socket.SO_KEEPALIVE, 1)
    sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_KEEPIDLE, _IDLE_SECONDS)
    sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_KEEPINTVL, _IDLE_SECONDS)
    sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_KEEPCNT, _PROBES)


def _listeners() -> list[socket.socket]:
    """Sockets on one free port, by IPv4 and, if the host has it, IPv6."""
    first = _listener(socket.AF_INET, 0)
    port = int(first.getsockname()[1])
    try:
        return [first, _listener(socket.AF_INET6, port)]
    except OSError:
        return [first]


def _listener(family: socket.AddressFamily, port: int) -> socket.socket:
    sock = socket.socket(family, socket.SOCK_STREAM)
    try:
        if family == socket.AF_INET6:
            sock.setsockopt(socket.IPPROTO_IPV6, socket.IPV6_V6ONLY, 1)
        sock.bind(("", port))
        sock.listen(1024)
    except OSError:
        sock.close()
        raise
    return sock


def _abandoned() -> bool:
    """Whether the daemon has ended, which holds the other end of standard input until it has read STATE."""
    daemon = select.poll()
    daemon.register(0, 0)
    return any(event & select.POLLHUP for _, event in daemon.poll(0))


async def serve(
    state: Path,
    names: Sequence[str],
    connect: Connect,
    *capabilities: int,
    others: Mapping[str, int] = MappingProxyType({}),
) -> None:
    """Run until SIGTERM and the end of the last connection.

    Args:
    capabilities: what `connect` needs of root's rights.
    others: further ports to be told of, which something else in this process serves.
    """
    passing = TcpRelay(connect)
    asyncio.get_running_loop().add_signal_handler(signal.SIGTERM, passing.stopping.set)
    ports = {**await passing.listen(names), **others}
    renounce()
    if _abandoned():
        return
    written = state.with_suffix(".new")
    written.write_text(json.dumps({"pid": os.getpid(), "ports": ports}))
    written.replace(state)
    become_nobody(*capabilities)
    await passing.stopping.wait()
    await passing.drain()
