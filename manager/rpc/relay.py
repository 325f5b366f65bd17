"""Carries relayed sessions to the leader's cluster port, on a WebSocket with mutual TLS."""

import logging
from typing import Protocol

import aiohttp
from aiohttp import web

from cluster.errors import ShoalError
from cluster.objects import Node
from cluster.pki.identity import peer_of_der
from cluster.seams import Clock
from cluster.states import Role
from manager.dispatcher.channel import Channel, Sessions
from manager.dispatcher.relay.relays import Relays
from manager.dispatcher.relay.streams import Opening, StreamClosed, Wire
from manager.rpc.peers import check_peer, identity
from manager.store import Store

log = logging.getLogger("shoal.rpc")

PATH = "/sessions"
PING_SECONDS = 5.0
"""The relay pings at this interval, as agents do. After a change of leader the connection ends sooner."""
MAX_MESSAGE = 80 << 20
"""This limit fits the largest message to an agent (64 MiB) plus a batch."""


class Port(Protocol):
    """This is the part of the manager that relayed sessions need."""

    cluster_id: str
    relays: Relays
    clock: Clock
    store: Store

    def sessions(self) -> Sessions:
        """Return the dispatcher."""


async def take_sessions(port: Port, manager_id: str, wire: Wire) -> None:
    """Serve the agents whose sessions another manager passes on, until its connection ends.

    It speaks only for nodes whose certificates it shows, and only as long as it is a manager.
    """

    async def begin(opening: Opening, channel: Channel) -> None:
        try:
            manager = port.store.view().get(Node, manager_id)
            if manager is not None and manager.role is not Role.MANAGER:
                raise StreamClosed(f"node {manager_id} was demoted: it is no manager any more")
            peer = check_peer(peer_of_der(opening.certificate), port.cluster_id, None, port.clock.now())
        except (ShoalError, ValueError) as error:
            log.warning("refused a session", extra={"manager": manager_id, "reason": str(error)})
            await channel.close()
            return
        who = identity(peer, opening.address, opening.certificate, relayed=True)
        await port.sessions().serve(who, channel)

    await port.relays.serve(manager_id, wire, begin)


class SocketWire:
    """This class implements manager.dispatcher.relay.streams.Wire on a WebSocket, at either end."""

    def __init__(self, socket: web.WebSocketResponse | aiohttp.ClientWebSocketResponse) -> None:
        self._socket = socket

    async def send(self, data: bytes) -> None:
        """Send one message."""
        try:
            await self._socket.send_bytes(data)
        except (ConnectionError, RuntimeError, aiohttp.ClientError) as error:
            raise StreamClosed(f"the other manager can't be reached: {error}") from error

    async def receive(self) -> bytes:
        """Return the next message."""
        message = await self._socket.receive()
        if message.type is not aiohttp.WSMsgType.BINARY:
            raise StreamClosed(f"the other manager closed the connection ({message.type.name.lower()})")
        data: bytes = message.data
        return data

    async def close(self) -> None:
        """Close the WebSocket; safe to repeat."""
        await self._socket.close()
