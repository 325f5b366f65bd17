"""A transfer passes a volume's data from node to node, through the leader's cluster port.

Both nodes connect to the leader, so that no other port has to be open. What they say to each other is
rsync's; the leader passes it on piece by piece.
"""

import asyncio
import contextlib
import socket
from asyncio.trsock import TransportSocket
from collections.abc import Iterator

from aiohttp import WSMsgType, web

from cluster.cancellation import cancel_and_wait
from cluster.errors import Unavailable
from cluster.ids import new_id
from cluster.seams import Random

CONNECTS_WITHIN_SECONDS = 10.0
_LOST_AFTER_SECONDS, _STUCK_AFTER_SECONDS = 10, 60
"""A machine is lost that answers nothing for so long; one that takes no data may have a slow disk."""


def notice_loss(sock: TransportSocket | None, seconds: int = _STUCK_AFTER_SECONDS) -> None:
    """Have the kernel end a connection to a machine that is gone. The answers to a WebSocket's pings would
    come after all data that is on its way, and so too late."""
    if sock is None:  # it has ended already
        return
    sock.setsockopt(socket.SOL_SOCKET, socket.SO_KEEPALIVE, 1)
    for option, value in (
        (socket.TCP_KEEPIDLE, _LOST_AFTER_SECONDS // 2),
        (socket.TCP_KEEPINTVL, 1),
        (socket.TCP_KEEPCNT, _LOST_AFTER_SECONDS // 2),
        (socket.TCP_USER_TIMEOUT, seconds * 1000),
    ):
        sock.setsockopt(socket.IPPROTO_TCP, option, value)


class Transfers:
    """This class holds the transfers that are under way through this manager."""

    def __init__(self, rng: Random) -> None:
        self._rng = rng
        self._waiting: dict[str, tuple[str, asyncio.Future[web.WebSocketResponse], asyncio.Event]] = {}

    @contextlib.contextmanager
    def opened(self, source: str) -> Iterator[str]:
        """Expect a node to give a content; the transfer's id."""
        transfer, done = new_id(self._rng), asyncio.Event()
        self._waiting[transfer] = source, asyncio.get_running_loop().create_future(), done
        try:
            yield transfer
        finally:
            del self._waiting[transfer]
            done.set()

    def expected(self, transfer: str, node_id: str) -> bool:
        """Return whether the node was asked for this transfer."""
        waiter = self._waiting.get(transfer)
        return waiter is not None and waiter[0] == node_id

    async def give(self, transfer: str, socket: web.WebSocketResponse) -> None:
        """Pass on the data from the node that has it, and return when all is sent."""
        waiter = self._waiting.get(transfer)
        if waiter is not None and not waiter[1].done():
            waiter[1].set_result(socket)
            await waiter[2].wait()

    async def join(self, transfer: str, taker: web.WebSocketResponse) -> None:
        """Pass on what the two say until one of them is through. Raises Unavailable."""
        _, arrived, _ = self._waiting[transfer]
        try:
            async with asyncio.timeout(CONNECTS_WITHIN_SECONDS):
                giver = await arrived
            try:
                await splice(giver, taker)
            finally:
                await giver.close()
        except TimeoutError as error:
            raise Unavailable("the node that has the volume did not connect in time") from error


async def splice(one: web.WebSocketResponse, other: web.WebSocketResponse) -> None:
    """Pass on what each of two peers sends to the other, until one of them is through."""
    ways = [asyncio.create_task(_pass_on(one, other)), asyncio.create_task(_pass_on(other, one))]
    try:
        await asyncio.wait(ways, return_when=asyncio.FIRST_COMPLETED)
    finally:
        await cancel_and_wait(*ways)


async def _pass_on(source: web.WebSocketResponse, target: web.WebSocketResponse) -> None:
    """Slow down whoever sends faster than the other reads."""
    with contextlib.suppress(ConnectionError, RuntimeError):
        async for frame in source:
            if frame.type is not WSMsgType.BINARY:
                return
            await target.send_bytes(frame.data)
