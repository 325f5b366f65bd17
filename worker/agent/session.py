"""The agent keeps a session with the leader: hello, heartbeats, messages. It reconnects when the session
breaks, and tries other managers when the leader is silent."""

import asyncio
import logging
from collections.abc import Iterable, Sequence
from contextlib import suppress
from typing import Any, Protocol

from cluster.protocol.messages import (
    Heartbeat,
    HeartbeatAck,
    Hello,
    IdentityTaken,
    LeaderChanged,
    Leaving,
    ManagerAddress,
    ManagerMessage,
    ManagersChanged,
    Removed,
    RestartAck,
    SessionRedirect,
)
from cluster.seams import MILLISECOND, SECOND, Clock, Random
from worker.agent.find_leader import (
    PERIOD_DIVISOR,
    Channel,
    Connector,
    LeaderConnection,
    LeaderFinder,
    SessionChannel,
    SessionClosed,
)

log = logging.getLogger("shoal.agent.session")

RETRY_MIN = 100 * MILLISECOND
RETRY_MAX = SECOND
"""This caps the pause between two searches, unless the heartbeat period is longer. A new leader waits one
extra heartbeat period for agents, so that none is marked down."""
JITTER_PER_NODE = 2 * MILLISECOND
"""Reconnects are jittered by this much for each node of the cluster, so that the agents of a lost manager do
not all start their handshakes at once."""
HEARTBEAT_TIMEOUT = 500 * MILLISECOND
"""After a heartbeat is unanswered this long, the agent asks the other managers who leads. A large cluster
allows a tenth of the period or half the jitter: handshakes slow a busy manager more."""
CHECKS_PER_TIMEOUT = 5
"""The agent checks for silence at most this often within that timeout."""
MAX_MISSED, HANG_TIMEOUT = 3, 7 * SECOND
"""The agent leaves a manager that is silent for this many periods and this long, even if no other leads."""
LEAVE_SECONDS = 1.0
LEAVE_TIMEOUT = 2 * SECOND
"""A leaving node waits this long for a session that is being opened, as after its demotion."""
RESTART_ACK_TIMEOUT = 5 * SECOND
"""A restarting daemon waits this long for the leader to store its announcement."""
POLL = 20 * MILLISECOND
"""The agent polls at this interval while it waits for a session."""
FORMER_MANAGERS = 16
"""A node remembers this many former managers."""
MAX_GUESSES = 64
"""One search asks this many other nodes at most: without a leader, thousands would each ask all."""


class SessionHandler(Protocol):
    """A handler receives a session's events; the agent implements it."""

    def hello(self) -> Hello:
        """Return the Hello message that introduces this node."""

    async def opened(self, channel: Channel) -> None:
        """Handle a new session: report again everything that was not acknowledged."""

    async def received(self, message: ManagerMessage) -> None:
        """Handle a message from the leader."""

    def managers_changed(self, managers: Sequence[ManagerAddress]) -> None:
        """Remember these managers for the next start."""

    def peers(self) -> int:
        """Return how many peer nodes this node knows."""

    def other_places(self, ports: Iterable[str]) -> Sequence[str]:
        """Return more addresses where an unknown manager may listen, former managers first."""


class Session:
    """A Session stays connected to whichever manager leads."""

    def __init__(
        self,
        connector: Connector,
        handler: SessionHandler,
        managers: Sequence[ManagerAddress],
        clock: Clock,
        rng: Random,
        advice: str = "",
    ) -> None:
        """`advice` is added to the error when the only manager is not found."""
        self._advice = advice
        self._handler = handler
        self._seeker = LeaderFinder(connector, handler.hello, self._hear_of, clock)
        self._managers = tuple(managers)
        self._clock = clock
        self._rng = rng
        self._left: Sequence[str] = ()
        self.leader = ""
        self.error = ""
        self._channel: Channel | None = None
        self._opened: LeaderConnection | None = None  # the next session, already open
        self._kept: LeaderConnection | None = (
            None  # the last one's connection, whose manager finds the next leader
        )
        self._longest_pause = RETRY_MAX
        self._heard = 0  # monotonic, ns
        self._period = 0  # of the heartbeat that is waited for, ns
        self._next_period = 0
        self._handling = False
        self._restart_acknowledged = False

    @property
    def connected(self) -> bool:
        """Return whether a session is open at present."""
        return self._channel is not None

    @property
    def answered(self) -> bool:
        """Return whether a session is open, and its manager has spoken within two heartbeat periods."""
        is_recent = self._clock.monotonic() - self._heard <= 2 * self._period
        return self.connected and (self._handling or is_recent)

    def reconnect(self, managers: Sequence[ManagerAddress] = ()) -> None:
        """End the present session, so that a new one opens (the certificate was renewed). From now on these
        managers are asked, too."""
        self._hear_of(managers)
        if self._channel is not None:
            self._seeker.close_soon(self._channel)
            self._channel = None  # from now on there is none

    def follow(self, managers: Sequence[ManagerAddress], left: Sequence[str]) -> None:
        """Know only these managers, and never guess at the `left` addresses: a stale one may return there."""
        self._managers, self._left = tuple(managers), left

    async def connected_within(self, timeout: int) -> None:
        """Return when a session is open, or after the timeout (ns), because there may be no leader."""
        deadline = self._clock.monotonic() + timeout
        while not self.connected and self._clock.monotonic() < deadline:
            await self._clock.sleep(POLL)

    async def take_leave(self) -> None:
        """Tell the leader that this node leaves. If no session opens soon, it finds out by itself, later."""
        await self.connected_within(LEAVE_TIMEOUT)
        if self._channel is not None:
            with suppress(SessionClosed, TimeoutError):
                async with asyncio.timeout(LEAVE_SECONDS):
                    await self._channel.send(Leaving())

    async def restart_acknowledged(self) -> bool:
        """Wait briefly for the leader to acknowledge this node's restart, and return whether it did."""
        deadline = self._clock.monotonic() + RESTART_ACK_TIMEOUT
        while self.connected and not self._restart_acknowledged and self._clock.monotonic() < deadline:
            await self._clock.sleep(POLL)
        return self._restart_acknowledged

    async def run(self) -> None:
        """Keep a session until cancelled."""
        delay = RETRY_MIN
        try:
            while True:
                begun = self._clock.monotonic()
                try:
                    leader = self._opened or await self._next()
                    delay = RETRY_MIN
                    await self._session(leader)
                except SessionClosed as error:
                    self.error = str(error)
                    log.info("session ended", extra={"reason": str(error)})
                if self.leader or self._opened or self._kept:
                    continue
                # The search counts as part of the pause, so that the node is back soon after its network.
                left = max(0, delay // 2 - (self._clock.monotonic() - begun))
                await self._clock.sleep(left + self._rng.randrange(max(left, self._spread(), RETRY_MIN)))
                delay = min(2 * delay, self._longest_pause)
        finally:
            for leader in filter(None, (self._opened, self._kept)):
                self._seeker.close_soon(leader.channel)
            await self._seeker.stop()

    def _spread(self) -> int:
        return min(JITTER_PER_NODE * self._handler.peers(), self._longest_pause)

    async def _next(self) -> LeaderConnection:
        if self._kept is not None:
            kept, self._kept = self._kept, None
            try:
                return await self._seeker.again(kept, self._period)
            except SessionClosed as error:
                log.info("looking for the leader", extra={"reason": str(error)})
        try:
            return await self._seeker.seek(*self._addresses(), period=self._period)
        except SessionClosed as error:
            if self._advice and len({each.node_id for each in self._managers}) == 1:
                raise SessionClosed(f"{error}; {self._advice}") from error
            raise

    def _addresses(self) -> tuple[list[str], list[str]]:
        """Where to ask: at the leader if it is known, then at all managers, beginning anywhere; and at last.

        While this node was away, all managers that it knows may have been demoted, or be gone. So other nodes
        are asked after them, where managers listen.
        """
        known = [manager.address for manager in self._managers]
        leader, self.leader = self.leader, ""
        others = self._handler.other_places({address.rpartition(":")[2] for address in known})
        others = [address for address in others if address not in self._left]
        if len(others) > FORMER_MANAGERS + MAX_GUESSES:
            others = [*others[:FORMER_MANAGERS], *self._turned(others[FORMER_MANAGERS:])[:MAX_GUESSES]]
        return [*filter(None, (leader,)), *self._turned(known)], self._turned(others)

    def _turned(self, addresses: Sequence[str]) -> list[str]:
        start = self._rng.randrange(len(addresses)) if addresses else 0
        return [*addresses[start:], *addresses[:start]]

    async def _session(self, leader: LeaderConnection) -> None:
        self._opened = None
        self._channel = leader.channel
        try:
            if isinstance(leader.first, Removed):
                await self._handler.received(leader.first)
                raise SessionClosed(leader.first.message)
            if isinstance(leader.first, IdentityTaken):
                await self._handler.received(leader.first)
                raise SessionClosed(f"the machine at {leader.first.holder} is connected as this node")
            self._learn(leader.first.managers)
            log.info("session opened", extra={"manager": leader.address, "session": leader.first.session_id})
            self.error = ""
            await self._converse(leader, leader.first.heartbeat_period)
        finally:
            self._channel = None
            if self._kept is None:
                self._seeker.close_soon(leader.channel)

    async def _converse(self, leader: LeaderConnection, period: int) -> None:
        channel = leader.channel
        self._longest_pause = max(RETRY_MAX, period)
        self._period = self._next_period = period
        session = SessionChannel(channel)
        await self._handler.opened(session)
        self._heard = self._clock.monotonic()
        beating = asyncio.ensure_future(self._beat(channel))
        looking = asyncio.ensure_future(self._look_elsewhere(leader.address))
        try:
            while True:
                receiving = asyncio.ensure_future(channel.receive())
                try:
                    await asyncio.wait((receiving, beating, looking), return_when=asyncio.FIRST_COMPLETED)
                    if looking.done():
                        looking.result()
                        raise SessionClosed(f"manager {leader.address} fell silent, and another one answers")
                    if beating.done():
                        beating.result()
                    if not receiving.done():
                        continue
                    message = receiving.result()
                finally:
                    receiving.cancel()
                    await _ended(receiving)
                self._heard = self._clock.monotonic()
                if isinstance(message, HeartbeatAck):
                    self._next_period = message.period or self._next_period
                    continue
                if isinstance(message, RestartAck):
                    self._restart_acknowledged = True
                    continue
                if isinstance(message, SessionRedirect):
                    self.leader = message.leader
                    self._hear_of(message.managers)
                    return
                if isinstance(message, LeaderChanged):
                    log.info("the leader changed: opening a new session", extra={"manager": leader.address})
                    self._kept = leader
                    return
                if isinstance(message, ManagersChanged):
                    self._learn(message.managers)
                self._handling = True
                await self._handler.received(message)
                self._handling, self._heard = False, self._clock.monotonic()
        finally:
            self._handling = False
            session.over = True
            for task in (beating, looking):
                task.cancel()
            await _ended(beating, looking)

    async def _beat(self, channel: Channel) -> None:
        while True:
            self._period = self._next_period
            self._longest_pause = max(RETRY_MAX, self._period)
            await self._clock.sleep(self._period)
            await channel.send(Heartbeat(time=self._clock.now()))

    async def _look_elsewhere(self, address: str) -> None:
        """Return when the manager at `address` is silent and another one leads or relays: see `_opened`.

        A leader that lost power closes nothing. One that is only slow keeps its session: the others name it.
        Raises SessionClosed when it seems to hang.
        """
        while True:
            timeout = max(HEARTBEAT_TIMEOUT, self._period // PERIOD_DIVISOR, self._spread() // 2)
            max_silence = self._period + timeout
            silent = self._clock.monotonic() - self._heard
            await self._clock.sleep(max(timeout // CHECKS_PER_TIMEOUT, max_silence - silent))
            silent = self._clock.monotonic() - self._heard
            if self._handling or silent <= max_silence:
                self._seeker.leader_answered()
                continue
            try:
                self._opened = await self._seeker.seek(*self._addresses(), but=address, period=self._period)
            except SessionClosed as error:
                log.debug("the leader is silent", extra={"manager": address, "elsewhere": str(error)})
            else:
                return
            silent = self._clock.monotonic() - self._heard
            if not self._handling and silent > max(HANG_TIMEOUT, MAX_MISSED * self._period):
                raise SessionClosed(f"manager {address} has not answered for {silent // SECOND} s")

    def _hear_of(self, managers: Sequence[ManagerAddress]) -> None:
        """From a manager that does not lead. It may be far behind, so nobody is forgotten by its word: those
        that it names may all be gone, and then this node would never find the ones that are left."""
        news = [manager for manager in managers if manager not in self._managers]
        self._learn((*self._managers, *news))

    def _learn(self, managers: Sequence[ManagerAddress]) -> None:
        if managers and tuple(managers) != self._managers:
            self._managers = tuple(managers)
            self._handler.managers_changed(self._managers)


def former_managers(
    former: Sequence[str], before: Sequence[ManagerAddress], now: Sequence[ManagerAddress]
) -> tuple[str, ...]:
    """Return the addresses of former managers, latest first; one of them may be promoted again."""
    present = {manager.address for manager in now}
    left = dict.fromkeys((*(manager.address for manager in before), *former))
    return tuple(address for address in left if address and address not in present)[:FORMER_MANAGERS]


async def _ended(*tasks: "asyncio.Future[Any]") -> None:
    """Wait for the end of what was cancelled. Each may have failed first; the session ends for one reason."""
    if pending := [task for task in tasks if not task.done()]:
        await asyncio.wait(pending)
    for task in tasks:
        if not task.cancelled():
            task.exception()  # looked at, so that the loop doesn't report it
