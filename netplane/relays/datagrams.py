"""Relays UDP from IPv6 clients to ports that are published on IPv4, through 127.0.0.1.

A redirected datagram does not reveal its original destination, as a connection does. So rules DNAT each
published port to its own address (`redirect_address`), and one local route (`set_local_route`) delivers all
of these to the host. As with dockerd's proxy, each client has its own socket towards the container, until it
has been idle for a while.
"""

import asyncio
import contextlib
import socket
from collections import OrderedDict
from collections.abc import Callable
from dataclasses import dataclass
from ipaddress import IPv6Address, IPv6Network
from typing import Any

REDIRECT_SUBNET = IPv6Network("fd53:686f:616c:1::/112")
"""This unique local prefix ("Shoal") has an address for each port."""
DATAGRAMS = "datagrams"
"""This is the name of the port on which the relay receives datagrams."""
IDLE_SECONDS = 90.0
MAX_CLIENTS = 2048
"""The relay tracks at most this many clients, and evicts those that were idle longest."""

_FREEBIND, _RECVPKTINFO, _PKTINFO = 78, 49, 50  # linux/in6.h
_MAX_DATAGRAM = 1 << 16
_BURST = 64  # datagrams that are read before others have their turn


def redirect_address(port: int) -> str:
    """Return the address to which datagrams for a published port are redirected."""
    return str(REDIRECT_SUBNET.network_address + port)


@dataclass
class _Flow:
    """A client's socket towards a port. `at`: the address that it asked."""

    sock: socket.socket
    client: tuple[Any, ...]
    at: bytes
    used: float


class UdpRelay:
    """The UDP relay serves from its creation, in a running event loop, until it is closed."""

    def __init__(self, upstream: str = "127.0.0.1") -> None:
        self._upstream = upstream
        self._loop = asyncio.get_running_loop()
        self._flows: OrderedDict[tuple[Any, ...], _Flow] = OrderedDict()
        """The most recently used flow comes last."""
        self._sock = socket.socket(socket.AF_INET6, socket.SOCK_DGRAM | socket.SOCK_NONBLOCK)
        for option in (socket.IPV6_V6ONLY, _RECVPKTINFO, _FREEBIND):  # the last: to answer from a way
            self._sock.setsockopt(socket.IPPROTO_IPV6, option, 1)
        self._sock.bind(("::", 0))
        self.port = int(self._sock.getsockname()[1])
        self._loop.add_reader(self._sock, self._take)
        self._timer = self._loop.call_later(IDLE_SECONDS, self._forget_idle)

    def close(self) -> None:
        """Close the socket and all clients' flows."""
        self._timer.cancel()
        self._loop.remove_reader(self._sock)
        self._sock.close()
        while self._flows:
            self._forget_oldest()

    def _take(self) -> None:
        for _ in range(_BURST):
            try:
                data, told, _, client = self._sock.recvmsg(_MAX_DATAGRAM, 64)
            except OSError:  # nothing is there, or an earlier answer was refused
                return
            at = next((value[:16] for _, kind, value in told if kind == _PKTINFO), b"")
            if at and IPv6Address(at) in REDIRECT_SUBNET:
                with contextlib.suppress(OSError):  # datagrams may get lost
                    self._flow(client, at).sock.send(data)

    def _flow(self, client: tuple[Any, ...], at: bytes) -> _Flow:
        key = (client, at)
        flow = self._flows.get(key)
        if flow is None:
            if len(self._flows) >= MAX_CLIENTS:
                self._forget_oldest()
            sock = socket.socket(socket.AF_INET, socket.SOCK_DGRAM | socket.SOCK_NONBLOCK)
            try:
                sock.connect((self._upstream, int.from_bytes(at[-2:], "big")))
            except OSError:
                sock.close()
                raise
            flow = self._flows[key] = _Flow(sock, client, at, 0.0)
            self._loop.add_reader(sock, self._answering(key))
        self._use(key)
        return flow

    def _answering(self, key: tuple[Any, ...]) -> Callable[[], None]:
        def answer() -> None:
            flow = self._flows[key]
            source = [(socket.IPPROTO_IPV6, _PKTINFO, flow.at + bytes(4))]
            for _ in range(_BURST):
                try:
                    data = flow.sock.recv(_MAX_DATAGRAM)
                except OSError:  # nothing is there, or nobody listens in the container
                    return
                self._use(key)
                with contextlib.suppress(OSError):
                    self._sock.sendmsg([data], source, 0, flow.client)

        return answer

    def _use(self, key: tuple[Any, ...]) -> None:
        self._flows[key].used = self._loop.time()
        self._flows.move_to_end(key)

    def _forget_idle(self) -> None:
        until = self._loop.time() - IDLE_SECONDS
        while self._flows and next(iter(self._flows.values())).used <= until:
            self._forget_oldest()
        self._timer = self._loop.call_later(IDLE_SECONDS / 2, self._forget_idle)

    def _forget_oldest(self) -> None:
        _, flow = self._flows.popitem(last=False)
        self._loop.remove_reader(flow.sock)
        flow.sock.close()
