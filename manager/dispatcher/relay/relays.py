"""Accepts relayed sessions on the leader, and chooses the manager for a new agent."""

import asyncio
from collections.abc import Callable, Coroutine, Mapping
from typing import Any

from cluster.errors import Unavailable
from cluster.objects import Node
from cluster.protocol.messages import HeartbeatAck, ManagerMessage
from cluster.seams import MILLISECOND, SECOND, Clock
from manager.dispatcher.channel import Channel, ChannelClosed, FrameChannel
from manager.dispatcher.encoding import frame_of
from manager.dispatcher.relay.streams import Opening, Stream, StreamClosed, Streams, Wire
from manager.store import View

MANY = 300
"""From this many nodes on, the managers share the sessions. Fewer cost a leader next to nothing."""
MAX_IMBALANCE = 1.1
"""The leader keeps new agents until it has this many times the sessions of another manager, because a
redirect costs one more connection."""
ELECTED_WITHIN = 2 * SECOND
"""A manager that was just elected serves agents within this time."""
POLL = 50 * MILLISECOND


def many(view: View) -> bool:
    """Return whether the cluster is so large that all managers take agents' sessions."""
    return view.count(Node) >= MANY


class Relays:
    """This class tracks the managers that relay sessions to this one while it leads, by node id."""

    def __init__(self, clock: Clock) -> None:
        self._clock = clock
        self._leading = False
        self._links: dict[str, Streams] = {}
        self._sent: dict[str, str] = {}
        """This maps redirected nodes that have no session yet to their manager."""

    def open(self) -> None:
        """Start accepting relays, as this manager now leads."""
        self._leading = True

    def close(self) -> None:
        """Drop all relays on losing leadership; they keep their agents and find the next leader."""
        self._leading = False
        self._sent.clear()
        for link in self._links.values():
            link.lose()

    async def expect(self) -> None:
        """Wait until this manager takes sessions, if it was just elected. Raises Unavailable."""
        until = self._clock.monotonic() + ELECTED_WITHIN
        while not self._leading:
            if self._clock.monotonic() >= until:
                raise Unavailable("this manager does not lead; ask again")
            await self._clock.sleep(POLL)

    async def serve(
        self, manager_id: str, wire: Wire, begin: Callable[[Opening, Channel], Coroutine[Any, Any, None]]
    ) -> None:
        """Accept a manager's relayed sessions until its connection ends. `begin` serves each."""

        def accept(opening: Opening, stream: Stream) -> None:
            sessions.create_task(begin(opening, _Relayed(link, stream)))

        async with asyncio.TaskGroup() as sessions:
            self._links[manager_id] = link = Streams(wire, self._clock, accept)
            try:
                if self._leading:
                    await link.run()
            finally:
                if self._links.get(manager_id) is link:
                    del self._links[manager_id]

    def elsewhere(self, node_id: str, sessions: int) -> str:
        """Return the manager to which the leader redirects a node, or "" if the node stays.

        A redirected node that comes back could not connect there, and stays. `sessions` is the total count.
        """
        if self._sent.pop(node_id, ""):
            return ""
        taken = {manager_id: len(link) for manager_id, link in self._links.items()}
        own = sessions - sum(taken.values())
        for manager_id in self._sent.values():
            if manager_id in taken:
                taken[manager_id] += 1
        chosen = fewest(own, taken)
        if chosen:
            self._sent[node_id] = chosen
        return chosen

    def arrived(self, node_id: str) -> None:
        """Forget a node's redirect, now that it has a session."""
        self._sent.pop(node_id, None)


def fewest(own: int, others: Mapping[str, int]) -> str:
    """Return the other manager with the fewest sessions, or "" if this one has hardly more."""
    chosen = min(others, key=lambda each: others[each], default="")
    return chosen if chosen and others[chosen] * MAX_IMBALANCE < own else ""


class _Relayed(FrameChannel):
    """An agent's connection that another manager has."""

    def __init__(self, link: Streams, stream: Stream) -> None:
        self._link = link
        self._stream = stream

    async def send(self, message: ManagerMessage) -> None:
        # The other manager answers heartbeats, too.
        await self._send(frame_of(message), hurry=not isinstance(message, HeartbeatAck))

    async def send_frame(self, frame: bytes) -> None:
        await self._send(frame, hurry=True)

    async def _send(self, frame: bytes, *, hurry: bool) -> None:
        try:
            await self._stream.send(frame, hurry=hurry)
        except StreamClosed as error:
            raise ChannelClosed(str(error)) from error

    async def receive_frame(self) -> bytes:
        try:
            return await self._stream.receive()
        except StreamClosed as error:
            raise ChannelClosed(str(error)) from error

    async def close(self) -> None:
        self._link.close(self._stream)
