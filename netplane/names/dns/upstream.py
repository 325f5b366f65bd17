"""Forwards encoded DNS queries to upstream servers."""

import asyncio
import secrets
import socket
from collections.abc import Awaitable, Callable, Sequence
from contextlib import closing
from dataclasses import dataclass

from netplane.names.dns import wire
from netplane.names.dns.cache import Cache

# Seconds for one server to answer; each is asked twice. Most programs give up after 5.
TIMEOUT = 2.0
ROUNDS = 2
# Seconds for which a server that was silent is asked after the others.
SHUNNED = 30.0
PORT = 53
_FAILURES = frozenset((wire.SERVFAIL, wire.NOTIMP, wire.REFUSED))

# Makes a socket of a kind (SOCK_DGRAM, SOCK_STREAM) and address family from which a server can be reached.
SocketFactory = Callable[[str, int, int], Awaitable[socket.socket]]


async def host_socket(server: str, family: int, kind: int) -> socket.socket:
    """Create a socket in the host's own namespace."""
    del server
    return socket.socket(family, kind | socket.SOCK_NONBLOCK | socket.SOCK_CLOEXEC)


@dataclass(frozen=True)
class Servers:
    """These upstream servers are asked in order."""

    addresses: tuple[str, ...] = ()
    inside: bool = False  # some are in the sandbox's own networks, and nobody else's

    @property
    def local(self) -> bool:
        """Return whether a server is a stub resolver on this host (systemd-resolved, dnsmasq, unbound). A
        stub has its own cache, and knows when that is stale, as after a change of networks."""
        return any(address.startswith("127.") or address == "::1" for address in self.addresses)


class Upstreams:
    """This class queries a set of upstream servers in order, and caches their answers."""

    def __init__(self, servers: Sequence[str], *, keep: bool = True) -> None:
        """Args: keep: whether to cache answers for their TTL."""
        self.servers = tuple(servers)
        self._keep = keep
        self._cache = Cache()
        self._shunned: dict[str, float] = {}

    async def ask(self, data: bytes, end: int, make_socket: SocketFactory, *, tcp: bool) -> bytes | None:
        """Return the cached or the first upstream answer to the query in `data`, whose question ends at
        `end`. A refusal counts only if no other server does better; None means that none answered."""
        now = asyncio.get_running_loop().time()
        kept = self._cache.get(data, end, now, tcp=tcp)
        if kept is not None:
            return kept
        refusal: bytes | None = None
        waiting = sorted(self.servers, key=lambda server: self._shunned.get(server, 0.0) > now)
        exchange = _over_tcp if tcp else _over_udp
        for _ in range(ROUNDS):
            for server in list(waiting):
                try:
                    async with asyncio.timeout(TIMEOUT):
                        answer = await exchange(data, end, server, make_socket)
                except (OSError, EOFError):  # no answer from this one: TimeoutError is an OSError
                    self._shunned[server] = asyncio.get_running_loop().time() + SHUNNED
                    continue
                self._shunned.pop(server, None)
                if answer[3] & 0x0F in _FAILURES:
                    refusal = answer
                    waiting.remove(server)
                    continue
                if self._keep:
                    self._cache.put(data, end, answer, asyncio.get_running_loop().time(), tcp=tcp)
                return answer
        return refusal


async def _over_udp(data: bytes, end: int, server: str, make_socket: SocketFactory) -> bytes:
    loop = asyncio.get_running_loop()
    family = socket.AF_INET6 if ":" in server else socket.AF_INET
    with closing(await make_socket(server, family, socket.SOCK_DGRAM)) as sock:
        await loop.sock_connect(sock, (server, PORT))
        identifier = secrets.token_bytes(2)
        await loop.sock_sendall(sock, identifier + data[2:])
        while True:
            answer = await loop.sock_recv(sock, 65535)
            if _answers(answer, identifier, data, end):
                return data[:2] + answer[2:]


async def _over_tcp(data: bytes, end: int, server: str, make_socket: SocketFactory) -> bytes:
    loop = asyncio.get_running_loop()
    family = socket.AF_INET6 if ":" in server else socket.AF_INET
    with closing(await make_socket(server, family, socket.SOCK_STREAM)) as sock:
        await loop.sock_connect(sock, (server, PORT))
        identifier = secrets.token_bytes(2)
        await loop.sock_sendall(sock, len(data).to_bytes(2, "big") + identifier + data[2:])
        length = int.from_bytes(await _receive(sock, 2), "big")
        answer = await _receive(sock, length)
        if not _answers(answer, identifier, data, end):
            raise EOFError("answer to another question")
        return data[:2] + answer[2:]


async def _receive(sock: socket.socket, length: int) -> bytes:
    """Exactly `length` bytes; raises EOFError when the peer closes before."""
    loop = asyncio.get_running_loop()
    received = b""
    while len(received) < length:
        part = await loop.sock_recv(sock, length - len(received))
        if not part:
            raise EOFError("closed by peer")
        received += part
    return received


def _answers(answer: bytes, identifier: bytes, data: bytes, end: int) -> bool:
    return (
        len(answer) >= 12
        and answer[:2] == identifier
        and bool(answer[2] & 0x80)
        and (answer[4:6] != b"\0\1" or answer[12:end].lower() == data[12:end].lower())
    )
