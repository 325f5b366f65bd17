"""The cluster port runs a limited number of TLS handshakes at a time, and queues the others.

When a leader ends, all its nodes come to the next one at once. Answered all at the same time, none of them
would be through before it times out, hangs up and comes again.
"""

import asyncio
import socket
from collections import deque
from collections.abc import Callable, Coroutine
from contextlib import suppress
from typing import Any

from cluster.cancellation import owning

AT_ONCE = 64
"""Some 0.1 s of computing."""
STALLED_SECONDS = 0.5
"""Who has taken so long gives its place to the next in line, and goes on without one until its time is up.
Were it ended, slow nodes would never get through while there is a line."""
MAX_LINE = 8192
"""Connections; beyond that, the first is closed."""
_ESTABLISHED = 1
"""The state of a connection that neither side has closed: tcp(7), TCP_INFO."""


class Handshakes:
    """This queue calls `shake` for each new connection in turn. It owns the socket from then on, and must end
    in time."""

    def __init__(self, shake: Callable[[socket.socket], Coroutine[Any, Any, None]]) -> None:
        self._shake = shake
        self._line: deque[socket.socket] = deque()
        self._begun: dict[asyncio.Task[None], float] = {}
        self._stalled: set[asyncio.Task[None]] = set()
        self._look: asyncio.TimerHandle | None = None

    def take(self, sock: socket.socket) -> None:
        """Queue a new connection."""
        self._line.append(sock)
        if len(self._line) > MAX_LINE:
            self._line.popleft().close()
        self._admit_next()

    def close(self) -> None:
        """End all that is not through."""
        while self._line:
            self._line.popleft().close()
        for task in (*self._begun, *self._stalled):
            task.cancel()
        if self._look is not None:
            self._look.cancel()

    def _admit_next(self) -> None:
        while self._line and self._has_room():
            sock = self._line.popleft()
            if _hung_up(sock):
                sock.close()
            else:
                self._begin(sock)

    def _begin(self, sock: socket.socket) -> None:
        def done(task: asyncio.Task[None]) -> None:
            self._begun.pop(task, None)
            self._stalled.discard(task)
            self._admit_next()

        task = owning(sock, self._shake)
        self._begun[task] = asyncio.get_running_loop().time()
        task.add_done_callback(done)

    def _has_room(self) -> bool:
        """Whether the next may begin; if need be, in the place of one that has stalled."""
        if len(self._begun) < AT_ONCE:
            return True
        loop = asyncio.get_running_loop()
        oldest, begun = next(iter(self._begun.items()))
        if loop.time() >= begun + STALLED_SECONDS:
            del self._begun[oldest]
            self._stalled.add(oldest)
            return True
        if self._look is not None:
            self._look.cancel()
        self._look = loop.call_at(begun + STALLED_SECONDS, self._admit_next)
        return False


def _hung_up(sock: socket.socket) -> bool:
    """Whether the other side has closed the connection while it stood in line."""
    with suppress(OSError):  # no TCP
        return sock.getsockopt(socket.IPPROTO_TCP, socket.TCP_INFO, 1)[0] != _ESTABLISHED
    return False
