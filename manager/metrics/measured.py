"""Counts what passes through the manager's connections to Raft and the agents, and how tasks fare."""

from prometheus_client.metrics_core import Metric

from cluster.errors import OutOfSequence
from cluster.objects import Service, Task
from cluster.protocol.messages import AgentMessage, ManagerMessage
from cluster.seams import SECOND, Clock
from cluster.states import TaskState
from cluster.telemetry.metrics import alone, gauge
from manager.controller.loop import ControlLoop
from manager.dispatcher.channel import Channel, PeerIdentity, Sessions
from manager.metrics.cluster_state import stack_of
from manager.metrics.counts import Counts
from manager.store import Event, Outcome, Proposer, Store

_FAILED = (TaskState.FAILED, TaskState.REJECTED)


class MeasuredProposer:
    """This proposer times the store's writes."""

    def __init__(self, proposer: Proposer, counts: Counts, clock: Clock) -> None:
        self._proposer = proposer
        self._counts = counts
        self._clock = clock

    async def propose(self, entry: bytes) -> object:
        """Propose an entry, and count its outcome and duration."""
        begun, word = self._clock.monotonic(), "failed"
        try:
            outcome = await self._proposer.propose(entry)
            word = _word(outcome)
            self._counts.commit_seconds.observe((self._clock.monotonic() - begun) / SECOND)
            return outcome
        finally:
            self._counts.writes.labels(word).inc()


def _word(outcome: object) -> str:
    if not isinstance(outcome, Outcome) or not outcome.refused:
        return "committed"
    return "overtaken" if outcome.refused == OutOfSequence.__name__ else "refused"


def session_count(sessions: int) -> Metric:
    """Return the gauge of the leader's sessions."""
    return gauge("shoal_dispatcher_sessions", "Agents that are connected", alone(sessions))


class MeasuredSessions:
    """This wrapper counts the messages of all agents' sessions."""

    def __init__(self, sessions: Sessions, counts: Counts) -> None:
        self._sessions = sessions
        self._counts = counts

    async def serve(self, peer: PeerIdentity, channel: Channel) -> None:
        """Serve an agent's session, and count its messages."""
        await self._sessions.serve(peer, _MeasuredChannel(channel, self._counts))

    def tell(self, node_id: str, message: ManagerMessage) -> bool:
        """Send a node a message through the dispatcher."""
        return self._sessions.tell(node_id, message)

    def clock_read(self, node_id: str, time: int) -> None:
        """Pass a node's time on to the dispatcher."""
        self._sessions.clock_read(node_id, time)

    def refused(self, node_id: str, reason: str) -> None:
        """Pass the reason for a refused certificate on to the dispatcher."""
        self._sessions.refused(node_id, reason)


class _MeasuredChannel:
    def __init__(self, channel: Channel, counts: Counts) -> None:
        self._channel = channel
        self._messages = counts.messages

    async def send(self, message: ManagerMessage) -> None:
        await self._channel.send(message)
        self._messages.labels("sent", message.__struct_config__.tag).inc()

    async def receive(self) -> AgentMessage:
        message = await self._channel.receive()
        self._messages.labels("received", message.__struct_config__.tag).inc()
        return message

    async def send_frame(self, frame: bytes) -> None:
        await self._channel.send_frame(frame)  # counted by the leader

    async def receive_frame(self) -> bytes:
        return await self._channel.receive_frame()

    async def close(self) -> None:
        await self._channel.close()


class TaskLives(ControlLoop):
    """This controller counts the starts and failures of tasks. Writes nothing."""

    name = "task metrics"
    watches = (Task, Service)

    def __init__(self, store: Store, clock: Clock, counts: Counts) -> None:
        super().__init__(store, clock)
        self._counts = counts

    def note(self, event: Event) -> None:
        """Count a task's start or failure; forget the failures of a removed service."""
        old, new = event.old, event.new
        if isinstance(old, Service) and new is None:
            self._counts.failures.remove(old.spec.name, stack_of(old.spec.labels))
        if not isinstance(old, Task) or not isinstance(new, Task):
            return
        if new.running_at and not old.running_at:
            waited = new.running_at - max(new.created_at, new.not_before)
            self._counts.start_seconds.observe(max(0, waited) / SECOND)
        if new.status.state in _FAILED and old.status.state not in _FAILED:
            self._counts.failures.labels(new.service_name, stack_of(new.service_labels)).inc()
