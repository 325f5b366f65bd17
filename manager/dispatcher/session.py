"""Runs one agent's session: its send queue, its applied state, and the loops on its channel."""

import asyncio
import logging
from collections.abc import Callable

from cluster.protocol.messages import AgentMessage, Hello, ManagerMessage
from manager.dispatcher.assignments import AssignmentTracker
from manager.dispatcher.channel import Channel, ChannelClosed, PeerIdentity
from manager.dispatcher.dataplane import Delta
from manager.dispatcher.registration import advertised_address

log = logging.getLogger("shoal.dispatcher.session")

CONGESTED = 16
"""From this many queued messages on, assignments are coalesced rather than queued."""
MAX_QUEUED = 4096
"""The session ends beyond this many queued messages: the agent is not reading."""
MAX_REPORTS = 64
"""The session ends when more than this many of its status reports wait to be written."""
FAREWELL_SECONDS = 1.0
"""A closing session's last messages may take this many seconds."""


class Session:
    """A session serves one agent on a channel. Sending never blocks: messages are queued."""

    def __init__(self, id: str, peer: PeerIdentity, channel: Channel, hello: Hello) -> None:
        self.id = id
        self.peer = peer
        self.instance = hello.instance
        self.choice = hello.choice
        self.address = advertised_address(peer, hello)
        self.messages = 0
        """This counts the messages from the agent."""
        self.told = AssignmentTracker(peer.node_id, hello.peer_sums)
        self.applied = 0
        self.period = 0
        """This is the heartbeat period that the agent was last told, in ns."""
        self.touched: list[Delta] = []
        """These deltas of the node's networks have not been sent yet."""
        self.tasks_touched = True  # a new session knows nothing
        self._channel = channel
        self._outgoing: asyncio.Queue[ManagerMessage | None] = asyncio.Queue()
        self.closing = False
        self._overrun = asyncio.Event()
        self._reports = 0

    @property
    def node_id(self) -> str:
        """Return the id of the agent's node."""
        return self.peer.node_id

    @property
    def congested(self) -> bool:
        """Return whether the agent fails to keep up with its messages."""
        return self._outgoing.qsize() >= CONGESTED

    def send(self, message: ManagerMessage) -> None:
        """Queue a message; nothing after `close`."""
        if self.closing:
            return
        if self._outgoing.qsize() >= MAX_QUEUED:
            self._break_off("the agent does not read what is sent to it")
        else:
            self._outgoing.put_nowait(message)

    def reports(self, more: int) -> None:
        """Add to the count of the agent's unwritten status reports, and end the session beyond the limit."""
        self._reports += more
        if self._reports > MAX_REPORTS:
            self._break_off("the agent sends statuses faster than they can be written")

    def _break_off(self, reason: str) -> None:
        if not self.closing:
            log.error("ending a session", extra={"node": self.node_id, "reason": reason})
            self.closing = True
            while not self._outgoing.empty():
                self._outgoing.get_nowait()
            self._overrun.set()

    def close(self, farewell: ManagerMessage | None = None) -> None:
        """End the session after what is queued, and this last message, were sent."""
        if self.closing:
            return
        if farewell is not None:
            self._outgoing.put_nowait(farewell)
        self.closing = True
        self._outgoing.put_nowait(None)

    async def run(self, received: Callable[[AgentMessage], None], drained: Callable[[], None]) -> None:
        """Send and receive until the session is closed by either side.

        `received` gets each message; `drained` is called when a congested session catches up.
        """
        sender = asyncio.create_task(self._send_all(drained), name=f"send {self.node_id}")
        receiver = asyncio.create_task(self._receive_all(received), name=f"receive {self.node_id}")
        overrun = asyncio.create_task(self._overrun.wait())
        try:
            await asyncio.wait((sender, receiver, overrun), return_when=asyncio.FIRST_COMPLETED)
            if self.closing and not sender.done() and not self._overrun.is_set():
                await asyncio.wait((sender,), timeout=FAREWELL_SECONDS)
        finally:
            self.closing = True
            sender.cancel()
            receiver.cancel()
            overrun.cancel()
            results = await asyncio.gather(sender, receiver, return_exceptions=True)
        for result in results:
            if isinstance(result, ChannelClosed):
                log.info("session ended", extra={"node": self.node_id, "reason": str(result)})
            elif isinstance(result, Exception):
                raise result

    async def _send_all(self, drained: Callable[[], None]) -> None:
        while (message := await self._outgoing.get()) is not None:
            await self._channel.send(message)
            if self._outgoing.qsize() == CONGESTED // 2:
                drained()

    async def _receive_all(self, received: Callable[[AgentMessage], None]) -> None:
        while True:
            received(await self._channel.receive())
            self.messages += 1
