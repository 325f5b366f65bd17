"""A follower's side of the relay: it forwards agents' sessions to the leader."""

import asyncio
import logging
from collections.abc import Awaitable, Callable
from dataclasses import dataclass, field

from cluster.cancellation import cancel_and_wait
from cluster.errors import ShoalError
from cluster.protocol.codec import UNREADABLE
from cluster.protocol.messages import (
    Heartbeat,
    HeartbeatAck,
    Hello,
    agent_messages,
    kind_of,
    manager_messages,
)
from cluster.seams import MILLISECOND, SECOND, Clock
from manager.dispatcher.channel import Channel, ChannelClosed, PeerIdentity
from manager.dispatcher.relay.streams import Opening, Stream, StreamClosed, Streams, Wire

log = logging.getLogger("shoal.relay")

POLL = 250 * MILLISECOND
"""The relay checks at this interval which manager leads."""
RETRY = 2 * SECOND
"""The relay waits this long after a leader refused the connection."""
ASKED_FOR = 10 * SECOND
"""The relay seeks a connection to the leader for this long after an agent needed one."""
_HEARTBEAT = Heartbeat.__struct_config__.tag
_ANSWER = manager_messages().encode(HeartbeatAck())
_hello = agent_messages()


@dataclass(eq=False)
class Relay:
    """The relay keeps a connection to the leader while that is `wanted`, or an agent asks for it.

    leader: returns its node id and address, or None if unknown. dial: connects to it; raises ShoalError.
    """

    node_id: str
    wanted: Callable[[], bool]
    leader: Callable[[], tuple[str, str] | None]
    dial: Callable[[str], Awaitable[Wire]]
    clock: Clock
    _streams: Streams | None = field(default=None, init=False)
    _asked_until: int = field(default=0, init=False)

    @property
    def ready(self) -> bool:
        """Return whether a leader accepts sessions from this manager."""
        return self._streams is not None

    def takes(self, hello: Hello) -> bool:
        """Return whether to carry this session now. An agent that can't reach the leader has the relay
        connect, so that its next hello is taken."""
        leader = self.leader()
        is_stranded = leader is not None and hello.unreachable == leader[1]
        if is_stranded:
            self._ask()
        return self.ready and (is_stranded or self.wanted())

    def _ask(self) -> None:
        self._asked_until = self.clock.monotonic() + ASKED_FOR

    async def run(self) -> None:
        """Keep the connection until cancelled."""
        while True:
            leader = self.leader()
            is_wanted = self.wanted() or self.clock.monotonic() < self._asked_until
            if leader is None or leader[0] == self.node_id or not is_wanted:
                await self.clock.sleep(POLL)
                continue
            try:
                wire = await self.dial(leader[1])
            except ShoalError as error:
                log.debug("the leader takes no sessions from here", extra={"reason": str(error)})
                await self._pause(leader)
                continue
            log.info("relaying agents' sessions", extra={"leader": leader[0]})
            await self._keep(Streams(wire, self.clock), leader)
            await self.clock.sleep(POLL if self.leader() == leader else 0)

    async def _pause(self, leader: tuple[str, str]) -> None:
        """Wait before the same leader is asked again."""
        until = self.clock.monotonic() + RETRY
        while self.leader() in (leader, None) and self.clock.monotonic() < until:
            await self.clock.sleep(POLL)

    async def _keep(self, streams: Streams, leader: tuple[str, str]) -> None:
        """Use this connection until it breaks or another manager leads."""
        running = asyncio.create_task(streams.run(), name="relay")
        self._streams = streams
        try:
            while not running.done() and self.leader() in (leader, None):
                pause = asyncio.ensure_future(self.clock.sleep(POLL))
                await asyncio.wait((running, pause), return_when=asyncio.FIRST_COMPLETED)
                pause.cancel()
        finally:
            self._streams = None
            running.cancel()
            await asyncio.wait((running,))
        if not running.cancelled():
            running.result()

    async def carry(self, peer: PeerIdentity, hello: Hello, channel: Channel) -> bool:
        """Relay an agent's session until it ends; return True if it ended only as the leader was lost."""
        streams = self._streams
        if streams is None:
            return True
        try:
            stream = streams.open(Opening(peer.certificate, peer.address))
        except StreamClosed:
            return True
        ways = (
            asyncio.create_task(_up(hello, channel, stream), name=f"pass on {peer.node_id}"),
            asyncio.create_task(_down(stream, channel), name=f"hand over {peer.node_id}"),
        )
        try:
            await asyncio.wait(ways, return_when=asyncio.FIRST_COMPLETED)
        finally:
            results = await cancel_and_wait(*ways)
            streams.close(stream)
        for result in results:
            if isinstance(result, ChannelClosed):
                log.debug("an agent has gone", extra={"node": peer.node_id, "reason": str(result)})
                return False
            if isinstance(result, Exception) and not isinstance(result, StreamClosed):
                raise result
        self._ask()  # the agent says hello again, and waits until this manager has found the next leader
        return stream.lost


async def _up(hello: Hello, channel: Channel, stream: Stream) -> None:
    """From the agent to the leader. Heartbeats are answered here, too: the agent leaves a silent manager, and
    this one is not, while the managers elect another leader."""
    await stream.send(_hello.encode(hello))
    while True:
        frame = await channel.receive_frame()
        try:
            beats = kind_of(frame) == _HEARTBEAT
        except (*UNREADABLE, ValueError) as error:
            raise ChannelClosed(f"the agent sent a frame that can't be read: {error}") from error
        if beats:
            await channel.send_frame(_ANSWER)
        await stream.send(frame, hurry=not beats)


async def _down(stream: Stream, channel: Channel) -> None:
    while True:
        await channel.send_frame(await stream.receive())
