"""This is the resolver's program. Standard input is its connection to shoald, which logs standard error.

    python -m netplane.names.resolver.process SOCKET

SOCKET is where the next shoald finds it; `relays.supervisor.end_all` recognizes the process by it.
"""

import asyncio
import contextlib
import logging
import os
import signal
import socket
import sys

from cluster.cancellation import race
from netplane.kernel.privileges import SYS_ADMIN, become_nobody, renounce
from netplane.names.resolver import channel
from netplane.names.resolver.messages import Counts, Update
from netplane.names.resolver.replica import Replica

_FINISH_SECONDS = 10.0  # for the queries that it has read when it is replaced


class _Process:
    def __init__(self, replica: Replica) -> None:
        self._replica = replica
        self._listener: socket.socket | None = None

    async def run(self, daemon: socket.socket) -> None:
        """Serve until SIGTERM, or until shoald is gone and no later one could take over."""
        replaced = asyncio.Event()
        asyncio.get_running_loop().add_signal_handler(signal.SIGTERM, replaced.set)
        await race(replaced.wait(), self._serve(daemon))
        if self._listener is not None:
            self._listener.close()
        await self._replica.servers.finish(_FINISH_SECONDS)

    async def _serve(self, daemon: socket.socket) -> None:
        servers = self._replica.servers
        with daemon, contextlib.suppress(ConnectionError):
            while True:
                self._apply(*await channel.receive(daemon, Update))
                await channel.send(daemon, Counts(servers.answered, servers.forwarded))
        if self._replica.sockets and self._listener is not None:
            await self._hand_over(self._listener)

    def _apply(self, update: Update, descriptors: list[int]) -> None:
        sockets = map(channel.as_socket, descriptors)
        self._replica.apply(update, {each: (next(sockets), next(sockets)) for each in update.opened})
        if update.listener:
            self._listener = next(sockets)
            self._listener.listen()  # which makes this process the peer that the next shoald sees

    async def _hand_over(self, listener: socket.socket) -> None:
        """Serve any number of daemons, since one may die before its own resolver answers."""
        while True:
            connection, _ = await asyncio.get_running_loop().sock_accept(listener)
            with connection, contextlib.suppress(OSError):
                await channel.send(connection, *self._replica.handover())


def _main() -> None:
    os.set_blocking(sys.stderr.fileno(), False)  # a shoald that hangs must not stop the answers
    logging.basicConfig(format="%(message)s")
    renounce()
    become_nobody(SYS_ADMIN)  # for name servers that only a sandbox reaches
    asyncio.run(_Process(Replica()).run(channel.as_socket(os.dup(0))))


if __name__ == "__main__":
    _main()
