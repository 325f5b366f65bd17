"""Defines the dispatcher's channel to an agent, which a WebSocket or the simulator provides."""

import logging
from abc import ABC, abstractmethod
from typing import NamedTuple, Protocol

from cluster.errors import ShoalError
from cluster.protocol.codec import UNREADABLE
from cluster.protocol.messages import AgentMessage, ManagerMessage, UnknownMessage, agent_messages
from cluster.states import Role
from manager.dispatcher.encoding import frame_of

log = logging.getLogger("shoal.rpc")

_received = agent_messages()


class ChannelClosed(ShoalError):
    """The connection to the agent is gone."""


class PeerIdentity(NamedTuple):
    """This is a peer's identity from its certificate; `address` is the connection's source."""

    node_id: str
    role: Role
    address: str = ""
    certificate: bytes = b""  # DER
    expires: int = 0  # when the certificate does; Unix time in ns, 0 when that is not known
    overdue: int = 0  # when the node should have renewed it long ago
    relayed: bool = False  # another manager has its connection


class Channel(Protocol):
    """A channel is one connection to an agent."""

    async def send(self, message: ManagerMessage) -> None:
        """Send one message; returns when it is on its way. Raises ChannelClosed."""

    async def receive(self) -> AgentMessage:
        """Return the next message. Raises ChannelClosed."""

    async def send_frame(self, frame: bytes) -> None:
        """Send a message that another manager has encoded. Raises ChannelClosed."""

    async def receive_frame(self) -> bytes:
        """Return the next message without decoding it. Raises ChannelClosed."""

    async def close(self) -> None:
        """Close the channel; safe to repeat."""


class FrameChannel(ABC):
    """This base class encodes and decodes messages on any transport of frames."""

    async def send(self, message: ManagerMessage) -> None:
        """Send one message; waits while the agent is slow to read. Raises ChannelClosed."""
        await self.send_frame(frame_of(message))

    async def receive(self) -> AgentMessage:
        """Return the next message, skipping a newer agent's kinds that this version does not know. Raises
        ChannelClosed."""
        while True:
            try:
                return _received.decode(await self.receive_frame())
            except UnknownMessage as error:
                log.info("skipping a message of an unknown kind", extra={"kind": str(error)})
            except (*UNREADABLE, ValueError) as error:
                raise ChannelClosed(f"the agent sent a frame that can't be read: {error}") from error

    @abstractmethod
    async def send_frame(self, frame: bytes) -> None:
        """Send one frame. Raises ChannelClosed."""

    @abstractmethod
    async def receive_frame(self) -> bytes:
        """Return the next frame. Raises ChannelClosed."""


class Sessions(Protocol):
    """This is the dispatcher's interface to the cluster port."""

    async def serve(self, peer: PeerIdentity, channel: Channel) -> None:
        """Run one agent's session to its end."""

    def tell(self, node_id: str, message: ManagerMessage) -> bool:
        """Send a node a message; False when it has no session here."""

    def clock_read(self, node_id: str, time: int) -> None:
        """Remember what the clock of a node without a session shows."""

    def refused(self, node_id: str, reason: str) -> None:
        """Remember why a node's certificate was refused, or could not be renewed."""
