"""Handles the leader's requests to agents besides assignments: logs, diagnoses, usage and CSI orders."""

import asyncio
from collections.abc import Collection, Mapping
from itertools import count

from msgspec.structs import replace

from cluster.protocol.csi import Order, Outcome
from cluster.protocol.messages import (
    AgentMessage,
    Diagnosis,
    LogChunk,
    LogEnd,
    Usage,
    UsersSeen,
    VolumeOrder,
    VolumeOutcome,
)
from cluster.protocol.usage import NodeUsage, Probe, Trial
from cluster.seams import Clock, Random
from manager.dispatcher.queries.answers import Heard
from manager.dispatcher.queries.connectivity import Paths
from manager.dispatcher.queries.diagnoses import Diagnoses
from manager.dispatcher.queries.down_nodes import DownNodes
from manager.dispatcher.queries.logs import LogBroker
from manager.dispatcher.queries.observed import Certificate, Observed, Refusals
from manager.dispatcher.queries.route_probes import follow_redirects, probe_of
from manager.dispatcher.queries.skews import Skews
from manager.dispatcher.queries.stalls import STALL_PROBE
from manager.dispatcher.queries.usages import Usages, Used
from manager.dispatcher.queries.users import Users
from manager.dispatcher.session import Session
from manager.dispatcher.sessions import Sessions
from manager.store import Store

_LOST = Outcome(error="the node's session ended before its driver had answered")


class Inquiries:
    """This class holds all pending requests to agents in one term of leadership."""

    def __init__(self, store: Store, clock: Clock, rng: Random, sessions: Sessions) -> None:
        self._store = store
        self._sessions = sessions
        self.logs = LogBroker()
        self.diagnoses = Diagnoses(clock, rng)
        self.refusals = Refusals(clock)
        self.skews = Skews(clock)
        self.volume_orders = VolumeOrders()
        self.users = Users(store.view(), clock)
        self._usages = Usages(clock)
        self._lost = DownNodes(self.diagnoses, clock)
        self._paths = Paths(self.diagnoses, clock)

    def answered(self, session: Session, message: AgentMessage) -> None:
        """Pass an agent's answer to the request that it belongs to."""
        match message:
            case LogChunk():
                self.logs.chunk(session, message)
            case LogEnd():
                self.logs.ended(session, message)
            case Diagnosis():
                self.diagnoses.answered(session, message)
            case Usage():
                self._measured(session.node_id, message.usage)
            case UsersSeen():
                self.users.seen(message.times)
            case VolumeOutcome():
                self.volume_orders.answered(session, message)

    def _measured(self, node_id: str, usage: NodeUsage) -> None:
        final, following = follow_redirects(self._store.view(), usage.probed or {})
        self._usages.answered(node_id, replace(usage, probed=final) if following else usage)
        self._usages.hurry(following, self._sessions)

    def closed(self, session: Session) -> None:
        """Fail the pending requests of a session that ended."""
        self.logs.closed(session)
        self.diagnoses.closed(session)
        self.volume_orders.closed(session)

    def close(self) -> None:
        """Cancel the running diagnoses and probes at the end of the term."""
        self.diagnoses.close()
        self._lost.close()
        self._paths.close()

    def observed(self, left: Collection[str]) -> Observed:
        """Return what the leader knows beyond the store, and ask the nodes for updates. `left` are the nodes
        that announced that they were leaving."""
        sessions = self._sessions
        reached = self._lost.look(self._store.view(), sessions)  # first, as probes would hold it up
        lost = self._paths.look(self._store, sessions)
        self._probe_stalled()
        return Observed(
            connected=sessions.keys(),
            left=left,
            used=self._usages.look(sessions),
            answers=self._usages.answers(),
            awaits_counts=self._usages.awaits_counts(),
            reached=reached,
            lost_ways=lost.plain,
            lost_tunnels=lost.encrypted,
            certificates={
                node_id: Certificate(session.peer.expires, session.peer.overdue)
                for node_id, session in sessions.items()
                if session.peer.expires
            },
            refused=self.refusals.look(),
            skews=self.skews.look(),
        )

    def usage(self, tasks: Mapping[str, tuple[str, ...]]) -> Mapping[str, Used]:
        """Return these nodes' last known resource usage, and ask them for updates, including the connection
        counts of the given tasks."""
        self._usages.connections = tasks
        return self.requests(tasks, self._usages.trials)

    def answers(self, node_ids: Collection[str], probes: Mapping[str, Probe]) -> Heard:
        """Return the routes' recent answers. Ask these nodes for new counts, and have the probes sent."""
        for service_id, probe in probes.items():
            self._usages.probe(service_id, probe)
        if asked := [*node_ids, *(probe.node_id for probe in probes.values())]:
            self.requests(asked, self._usages.trials)
        return self._usages.heard(self._sessions)

    def counters(self) -> Mapping[str, NodeUsage]:
        """Return all nodes' recent usage counters, and ask them for updates."""
        self._probe_stalled()
        return {id: used.usage for id, used in self._usages.look(self._sessions).items()}

    def _probe_stalled(self) -> None:
        for service_id in self._usages.stalled():
            if probe := probe_of(self._store.view(), service_id):
                self._usages.probe(service_id + STALL_PROBE, probe)

    def requests(self, node_ids: Collection[str], trials: Mapping[str, Trial]) -> Mapping[str, Used]:
        """Return these nodes' usage as `usage` does, for their HTTP requests and without tasks. From now on,
        the requests of `trials` are counted apart."""
        self._usages.trials = trials
        return self._usages.look({id: self._sessions[id] for id in node_ids if id in self._sessions})


class VolumeOrders:
    """This class tracks the orders that have no answer yet."""

    def __init__(self) -> None:
        self._numbers = count(1)
        self._waiting: dict[int, tuple[Session, asyncio.Future[Outcome]]] = {}

    async def give(self, session: Session, order: Order) -> Outcome:
        """Send an order and wait for its outcome; the node decides the timeout."""
        number = next(self._numbers)
        answer: asyncio.Future[Outcome] = asyncio.get_running_loop().create_future()
        self._waiting[number] = session, answer
        try:
            session.send(VolumeOrder(request=number, order=order))
            return await answer
        finally:
            del self._waiting[number]

    def answered(self, session: Session, message: VolumeOutcome) -> None:
        """Complete an order with a node's answer."""
        asked, answer = self._waiting.get(message.request, (None, None))
        if asked is session and answer is not None and not answer.done():
            answer.set_result(message.outcome)

    def closed(self, session: Session) -> None:
        """Fail the pending orders of a session that ended."""
        for asked, answer in self._waiting.values():
            if asked is session and not answer.done():
                answer.set_result(_LOST)
