"""The dispatcher serves the agents' sessions with the leader."""

import asyncio
import logging
from collections import deque
from collections.abc import AsyncIterator, Awaitable, Callable, Collection, Mapping, Sequence
from functools import partial

from msgspec.structs import replace

from cluster.errors import Unavailable
from cluster.ids import new_id
from cluster.objects import Node, Task
from cluster.protocol.clones import Claim, Verdict
from cluster.protocol.csi import Order, Outcome
from cluster.protocol.diagnosis import ClusterDiagnosis, DataPath, NodeReport, TraceQuery
from cluster.protocol.messages import (
    Hello,
    IdentityTaken,
    LeaderChanged,
    LogChunk,
    LogRequest,
    ManagerMessage,
    Removed,
    RoleChanged,
    SessionRedirect,
    Welcome,
)
from cluster.protocol.registries import RegistryAnswer, RegistryQuestion
from cluster.protocol.usage import NodeUsage, Probe, Trial
from cluster.seams import SECOND, Clock, Random
from cluster.states import NodeState
from cluster.system.turns import Pace
from manager.addresses import manager_addresses
from manager.controller.loop import ControlLoop
from manager.dispatcher.activation import ServiceActivity
from manager.dispatcher.channel import Channel, ChannelClosed, PeerIdentity
from manager.dispatcher.liveness import SLOWEST, heartbeat_period
from manager.dispatcher.queries.answers import Heard
from manager.dispatcher.queries.observed import Observed
from manager.dispatcher.queries.usages import Used
from manager.dispatcher.registration import advertised_address, is_valid_hello, mark_refused, register
from manager.dispatcher.relay.passing import Relay
from manager.dispatcher.relay.relays import ELECTED_WITHIN, Relays, many
from manager.dispatcher.session import Session
from manager.dispatcher.term import Term, why_not_listed
from manager.health import ClusterHealth
from manager.raft import RaftStatus
from manager.store import OVERTAKEN, Store
from manager.store.format import refusal_of

log = logging.getLogger("shoal.dispatcher")

HELLO_WITHIN_SECONDS = 5.0
"""A new connection must send its hello within this many seconds."""
HELLO_AGAIN_WITHIN_SECONDS = 10.0
"""After a change of leader, an agent must repeat its hello within this many seconds: it may be busy."""
LEADER_WITHIN = 4 * SECOND
"""A session waits this long for the next leader, more than an election takes, or one heartbeat if longer."""
RATE_WINDOW = 8 * SECOND
RATE_LIMIT = 5
"""A node that opens more sessions than this within the window is made to wait a second for each."""


class Dispatcher(ControlLoop):
    """The dispatcher serves agents. It lives as long as the manager, but only the leader calls `run`.

    `node_id`: this manager's own node. `leader_address` returns the leader's "ip:port", or "" if unknown.
    `relay` forwards sessions to the leader, and `relays` accepts those that others forward. `confirm` returns
    when the store has all that any leader acknowledged, and raises Unavailable if that is unsure.
    `predecessor` returns the node that transferred its leadership to this one, or "".
    """

    name = "dispatcher"

    def __init__(
        self,
        store: Store,
        clock: Clock,
        rng: Random,
        node_id: str,
        leader_address: Callable[[], str],
        relay: Relay | None = None,
        relays: Relays | None = None,
        *,
        confirm: Callable[[], Awaitable[object]],
        predecessor: Callable[[], str] = str,
        raft_status: Callable[[], RaftStatus | None] = lambda: None,
        managers: Callable[[], ClusterHealth | None] = lambda: None,
    ) -> None:
        super().__init__(store, clock)
        self._rng = rng
        self._node_id = node_id
        self._leader_address = leader_address
        self._confirm = confirm
        self._predecessor = predecessor
        self._raft_status = raft_status
        self._managers = managers
        self._relay = relay
        self._relays = relays or Relays(clock)
        self._term: Term | None = None
        self.visits = ServiceActivity(clock)
        self._registrations: dict[str, deque[int]] = {}
        self._in_line: set[str] = set()

    @property
    def connected(self) -> frozenset[str]:
        """Return the nodes that have an open session here."""
        return frozenset(self._term.sessions) if self._term is not None else frozenset()

    def has_left(self, node_id: str) -> bool:
        """Return whether the node announced that it was leaving, in this term of leadership."""
        return self._term is not None and node_id in self._term.left

    async def session(self) -> None:
        """Serve the agents' sessions until cancelled."""
        term = await Term.begin(self.store, self.clock, self._rng, self._node_id, self.visits, self.retries)
        term.succeed(self._predecessor())
        self._term = term
        self._relays.open()
        try:
            with term.continuing(self.board.carried[self.name]):
                await term.run()
        finally:
            self._term = None
            self._relays.close()

    def renew(self, node_id: str) -> bool:
        """Let a node renew its certificate; False when it has no session here."""
        session = self._term.sessions.get(node_id) if self._term is not None else None
        return session is not None and self.tell(node_id, RoleChanged(role=session.peer.role.value))

    def tell(self, node_id: str, message: ManagerMessage) -> bool:
        """Send a node a message; False when it has no session here."""
        session = self._term.sessions.get(node_id) if self._term is not None else None
        if session is not None:
            session.send(message)
        return session is not None

    async def serve(self, peer: PeerIdentity, channel: Channel) -> None:
        """Serve one agent's connection until it ends, then close it. The agent's faults raise nothing."""
        try:
            async with asyncio.timeout(HELLO_WITHIN_SECONDS):
                hello = await channel.receive()
            again = False
            while True:
                if not isinstance(hello, Hello):
                    log.warning("a session must begin with hello", extra={"node": peer.node_id})
                    return
                if not is_valid_hello(hello):
                    log.warning("a node sent an invalid hello", extra={"node": peer.node_id})
                    return
                if not await self._admit(peer, hello, channel, again=again):
                    return
                await channel.send(LeaderChanged())
                async with asyncio.timeout(HELLO_AGAIN_WITHIN_SECONDS):
                    while not isinstance(hello := await channel.receive(), Hello):
                        pass  # it was for the last leader
                again = True
        except (ChannelClosed, TimeoutError, *OVERTAKEN) as error:
            log.info("session not opened", extra={"node": peer.node_id, "reason": str(error)})
        finally:
            await channel.close()

    async def logs(self, query: LogRequest) -> AsyncIterator[LogChunk]:
        """Yield the logs of the tasks in `query.task_ids`, from the nodes where they run or ran.

        Raises Unavailable if this manager does not lead. It also does so, after all available logs, if a node
        is not connected or was lost meanwhile, and names that node.
        """
        term = self._term
        if term is None:
            raise Unavailable("this manager does not lead; ask again")
        view = self.store.view()
        nodes: dict[str, tuple[str, list[str]]] = {}
        for task_id in query.task_ids:
            task = view.get(Task, task_id)
            if task is None or not task.node_id:
                continue
            node = view.get(Node, task.node_id)
            name = node.display_name if node else task.node_id
            nodes.setdefault(task.node_id, (name, []))[1].append(task_id)
        searching = []
        for each in view.all(Node) if query.search else ():
            if each.id in nodes or each.status.state is NodeState.READY:
                nodes.setdefault(each.id, (each.description.hostname, []))
                searching.append(each.id)
        pace = Pace(self.store.turns, self.clock)
        async for chunk in term.inquiries.logs.read(query, nodes, term.sessions.get, searching):
            yield chunk
            await pace.rest()

    async def diagnose(self, asker: str = "", *, brief: bool = False) -> ClusterDiagnosis:
        """Ask the nodes for their health and connectivity; for a worker `asker`, only its own paths.

        Raises Unavailable when this manager does not lead.
        """
        until = self.clock.monotonic() + ELECTED_WITHIN
        while (term := self._term) is None:
            if self.clock.monotonic() >= until:
                raise Unavailable("this manager does not lead; ask again")
            await self.clock.sleep(SECOND // 10)
        return await term.inquiries.diagnoses.ask(self.store, term.sessions, asker, brief=brief)

    async def trace(self, node_id: str, query: TraceQuery) -> NodeReport | None:
        """Have a node trace a packet; return None if it does not answer or this manager does not lead."""
        term = self._term
        session = term.sessions.get(node_id) if term is not None else None
        if term is None or session is None:
            return None
        return await term.inquiries.diagnoses.trace(session, query)

    async def absent_images(self, names: Sequence[str]) -> frozenset[str]:
        """Return the images that all connected nodes say they lack; only the leader gets answers."""
        term = self._term
        return await term.inquiries.diagnoses.absent_images(term.sessions, names) if term else frozenset()

    async def ask_registries(
        self, node_id: str, questions: Sequence[RegistryQuestion]
    ) -> Sequence[RegistryAnswer]:
        """Have a node ask registries; return no answers if it is silent or this manager does not lead."""
        term = self._term
        session = term.sessions.get(node_id) if term is not None else None
        if term is None or session is None:
            return ()
        return await term.inquiries.diagnoses.ask_registries(session, questions)

    async def access_logs(self, node_ids: Sequence[str], tail: int) -> Mapping[str, NodeReport | None]:
        """Have nodes send the last lines of their access logs; those without a session are left out."""
        term = self._term
        if term is None:
            return {}
        sessions = [term.sessions[id] for id in node_ids if id in term.sessions]
        return await term.inquiries.diagnoses.access_logs(sessions, tail)

    async def vacant(self, paths: Collection[DataPath]) -> frozenset[DataPath]:
        """Ask the nodes which of these paths hold no data; only the leader gets answers."""
        term = self._term
        return await term.inquiries.diagnoses.vacant(term.sessions, paths) if term else frozenset()

    async def host_paths(self, paths: Sequence[str], images: Sequence[str]) -> Mapping[str, NodeReport]:
        """Ask the nodes which of these paths and images they have; only the leader gets answers."""
        term = self._term
        return await term.inquiries.diagnoses.host_paths(term.sessions, paths, images) if term else {}

    async def postgres_data(
        self, paths: Sequence[DataPath], images: Sequence[str]
    ) -> Mapping[str, NodeReport]:
        """Ask the nodes for PostgreSQL's version in these paths and images; only the leader gets answers."""
        term = self._term
        return await term.inquiries.diagnoses.postgres_data(term.sessions, paths, images) if term else {}

    def last_used(self) -> Mapping[str, int]:
        """Return when each user made the latest request to any node (Unix time, ns)."""
        return self._term.inquiries.users.last_used if self._term is not None else {}

    def observed(self) -> Observed:
        """Return what the leader knows of the nodes beyond the store; empty on a follower."""
        if self._term is None:
            return Observed()
        observed = self._term.inquiries.observed(self._term.left)
        return observed._replace(
            clones=self._term.clones.look(), raft=self._raft_status(), managers=self._managers()
        )

    def usage(self, tasks: Mapping[str, tuple[str, ...]]) -> Mapping[str, Used]:
        """Return these nodes' resource usage by node id, with the connection counts of the given tasks. The
        call requests new values, which a later call returns. The result is empty on a follower."""
        return self._term.inquiries.usage(tasks) if self._term is not None else {}

    def answers(self, node_ids: Collection[str], probes: Mapping[str, Probe]) -> Heard:
        """Return the routes' recent answers, and request new ones; empty on a follower."""
        return self._term.inquiries.answers(node_ids, probes) if self._term is not None else Heard()

    def counters(self) -> Mapping[str, NodeUsage]:
        """Return all nodes' recent usage counters by node id, and request new ones; empty on a follower."""
        return self._term.inquiries.counters() if self._term is not None else {}

    def requests(self, node_ids: Collection[str], trials: Mapping[str, Trial]) -> Mapping[str, Used]:
        """Return these nodes' usage as `usage` does, for their HTTP requests and without tasks. From now on,
        the requests of `trials` are counted apart."""
        return self._term.inquiries.requests(node_ids, trials) if self._term is not None else {}

    async def order(self, node_id: str, order: Order) -> Outcome | None:
        """Send an order to a node's CSI driver and return the outcome; None if the node is not connected."""
        term = self._term
        session = term.sessions.get(node_id) if term is not None else None
        if term is None or session is None:
            return None
        return await term.inquiries.volume_orders.give(session, order)

    def clock_read(self, node_id: str, time: int) -> None:
        """Record what the clock of a node without a session shows."""
        if self._term is not None:
            self._term.inquiries.skews.note(node_id, time)

    def refused(self, node_id: str, reason: str) -> None:
        """Record that a node's certificate was refused, or could not be renewed."""
        if self._term is not None:
            self._term.inquiries.refusals.note(node_id, reason)

    async def judge(self, node_id: str, claim: Claim) -> Verdict:
        """Say whether another machine is connected as this node. Raises Unavailable on a follower."""
        if (term := self._term) is None:
            raise Unavailable("this manager does not lead; ask again")
        managers = manager_addresses(self.store.view())
        if claim.refused:
            term.clones.note(node_id, claim.address)
        elif [each.node_id for each in managers] == [node_id]:
            term.clones.give_way(node_id, claim)
        holder = "" if claim.refused else await term.holder(node_id, claim)
        choice = session.choice if (session := term.sessions.get(node_id)) else 0
        return Verdict(holder, managers, choice, followed=any(id != node_id for id in term.sessions))

    async def _refuse_clone(self, term: Term, peer: PeerIdentity, hello: Hello, channel: Channel) -> bool:
        """Refuse a hello if another machine is connected as its node; return whether it was refused."""
        claim = Claim(hello.instance, advertised_address(peer, hello))
        if holder := await term.holder(peer.node_id, claim):
            await channel.send(IdentityTaken(holder=holder))
        return bool(holder)

    async def _refuse_older(self, node_id: str, hello: Hello, why: str) -> None:
        """Store why a node gets no session. No message that its version knows could tell it."""
        await self._slow_down(node_id)
        await self.store.update_retrying(
            lambda tx: mark_refused(tx, node_id, hello.description.engine, why, self.clock.now())
        )

    async def _admit(self, peer: PeerIdentity, hello: Hello, channel: Channel, *, again: bool) -> bool:
        """Serve a session; True when the agent is to say hello once more, as another manager leads.

        again: it has done so before on this connection.
        """
        if again:
            await self._await_leader()
        view = self.store.view()
        managers = manager_addresses(view)
        if self._term is None:
            if self._relay is not None and not peer.relayed and self._relay.takes(hello):
                return await self._relay.carry(peer, hello, channel)
            await channel.send(SessionRedirect(leader=self._leader_address(), managers=managers))
            return False
        if why := refusal_of(view, hello.description):
            await self._refuse_older(peer.node_id, hello, str(why))
            return False
        if not again and not peer.relayed and many(view):
            chosen = self._relays.elsewhere(peer.node_id, len(self._term.sessions))
            address = next((each.address for each in managers if each.node_id == chosen), "")
            if address:
                await channel.send(SessionRedirect(leader=address, managers=managers))
                return False
        if await self._refuse_clone(self._term, peer, hello, channel):
            return False
        if peer.node_id in self._in_line:
            # It waits already, by way of another manager. A second session would end the one that it takes.
            await channel.send(SessionRedirect(leader="", managers=managers))
            return False
        try:
            node = await self._register(peer, hello, in_turn=many(view))
        except OVERTAKEN:
            await channel.send(SessionRedirect(leader="", managers=managers))
            raise
        term = self._term
        if term is None:
            await channel.send(SessionRedirect(leader=self._leader_address(), managers=managers))
            return False
        if node is None:
            await channel.send(Removed(message=why_not_listed(self.store.view(), peer.node_id)))
            return False
        session = Session(new_id(self._rng), peer, channel, hello)
        welcome = Welcome(session_id=session.id, heartbeat_period=term.period(), managers=managers)
        session.send(replace(welcome, bounded_logs=True))
        if node.spec.role != peer.role:
            session.send(RoleChanged(role=node.spec.role.value))
        term.opened(session)
        self._relays.arrived(peer.node_id)
        log.info("session opened", extra={"node": peer.node_id, "session": session.id})

        try:
            await session.run(partial(term.received, session), partial(term.drained, session))
        finally:
            term.closed(session)
        return False

    async def _register(self, peer: PeerIdentity, hello: Hello, *, in_turn: bool) -> Node | None:
        """All that a hello waits for; None for a node that was removed."""
        self._in_line.add(peer.node_id)
        try:
            # Another may lead by now. By an old state, a new node would leave, and others drop new tasks.
            await self._confirm()
            if in_turn:
                await self.store.turns.take()
            await self._slow_down(peer.node_id)
            return await self.store.update_retrying(lambda tx: register(tx, peer, hello, self.clock.now()))
        finally:
            self._in_line.remove(peer.node_id)

    async def _await_leader(self) -> None:
        """Wait, but not for ever, until a session can go on here."""
        view = self.store.view()
        period = heartbeat_period(view.cluster(), view.count(Node))
        until = self.clock.monotonic() + max(LEADER_WITHIN, period)
        while self._term is None and not (self._relay is not None and self._relay.ready):
            if self.clock.monotonic() >= until:
                return
            await self.clock.sleep(min(period, SLOWEST) // 10)

    async def _slow_down(self, node_id: str) -> None:
        now = self.clock.monotonic()
        times = self._registrations.setdefault(node_id, deque(maxlen=RATE_LIMIT))
        while times and times[0] <= now - RATE_WINDOW:
            times.popleft()
        crowded = len(times) == RATE_LIMIT
        times.append(now)
        if crowded:
            log.warning("a node opens sessions too often", extra={"node": node_id})
            await self.clock.sleep(SECOND)
