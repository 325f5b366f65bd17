"""Collects the resource usage of nodes and tasks. It polls only when a caller, the autoscaler
or the trends' recorder asks, and then lets the values expire."""

from collections.abc import Iterable, Mapping
from typing import NamedTuple

from cluster.protocol.messages import UsageRequest
from cluster.protocol.usage import (
    NodeUsage,
    Probe,
    Rate,
    Trial,
    busy,
    rates,
    request_rates,
)
from cluster.seams import MILLISECOND, SECOND, Clock
from manager.dispatcher.queries.answers import AnswerLog, Answers, Heard
from manager.dispatcher.session import Session

ASK_AGAIN = 1500 * MILLISECOND
"""A node is polled at most once in this interval; more frequent callers get the same values."""
STALE = 15 * SECOND
"""A sample is no longer returned at this age."""
_FRESH = 3 * SECOND
_KEPT = 90 * SECOND
"""Until this age it is the base of the next one's rates, so that the first answer after a pause has them."""


class Used(NamedTuple):
    """This is a node's latest sample, with rates from the last two. `cpu`: busy CPUs, None if unknown yet."""

    usage: NodeUsage
    cpu: float | None
    tasks: Mapping[str, Rate]
    heard: int
    requests: Mapping[str, float] = {}
    """This is the rate of HTTP requests per second that the node routed to each service, by id."""
    before: NodeUsage | None = None
    """The rates are those since this sample."""

    def measured(self) -> Iterable[str]:
        """Return the ids of the tasks whose rates are known: those that both samples have."""
        if self.cpu is None:
            return ()
        return self.tasks.keys() & (self.before or self.usage).tasks.keys()


class Usages:
    """This class keeps the latest usage samples by node id."""

    def __init__(self, clock: Clock) -> None:
        self._clock = clock
        self._asked: dict[str, int] = {}
        self._used: dict[str, Used] = {}
        self.connections: Mapping[str, tuple[str, ...]] = {}
        """The connections of these tasks, by node, are counted too."""
        self.trials: Mapping[str, Trial] = {}
        """Nodes count the HTTP requests of these trials apart, by service id."""
        self._probes: dict[str, dict[str, Probe]] = {}
        self._answers = AnswerLog()
        self._measuring: set[str] = set()
        """These nodes have not answered their last request. Until then they would ignore another."""
        self._hurried: set[str] = set()
        """These nodes have a probe that must not wait for their next turn."""
        self._out_of_turn: set[str] = set()
        """The last request to these nodes was only for such a probe."""

    def probe(self, service_id: str, probe: Probe) -> None:
        """Send a probe with the next request to its node."""
        self._probes.setdefault(probe.node_id, {})[service_id] = probe

    def hurry(self, probes: Mapping[str, Probe], sessions: Mapping[str, Session]) -> None:
        """Send probes as soon as their nodes are free, so that redirects don't delay a release."""
        for key, probe in probes.items():
            self.probe(key, probe)
            self._hurried.add(probe.node_id)
        for node_id in self._hurried - self._measuring:
            if session := sessions.get(node_id):
                self._ask(node_id, session)
                self._out_of_turn.add(node_id)

    def answers(self) -> Mapping[str, Answers]:
        """Return how the routes have answered lately, by service id."""
        return self._answers.recent(self._clock.now())

    def stalled(self) -> list[str]:
        """Return the ids of the services that need a probe to tell whether they hang."""
        now = self._clock.now()
        return [id for id, answers in self.answers().items() if answers.stall.needs_probe(now)]

    def heard(self, sessions: Mapping[str, Session]) -> Heard:
        """Return the routes' answers, and which times the nodes of these sessions have counted."""
        return self._answers.heard(list(sessions), self._clock.now())

    def look(self, sessions: Mapping[str, Session]) -> Mapping[str, Used]:
        """Return the known usage, and ask these nodes for new samples, which the next call returns."""
        now = self._clock.monotonic()
        self._asked = {id: asked for id, asked in self._asked.items() if now - asked < ASK_AGAIN}
        for node_id, session in sessions.items():
            if node_id not in self._asked:
                self._asked[node_id] = now
                self._ask(node_id, session)
        self._used = {id: used for id, used in self._used.items() if now - used.heard < _KEPT}
        return {id: used for id, used in self._used.items() if now - used.heard < STALE}

    def _ask(self, node_id: str, session: Session) -> None:
        probes = self._probes.pop(node_id, {})
        self._measuring.add(node_id)
        self._hurried.discard(node_id)
        self._out_of_turn.discard(node_id)
        connections = self.connections.get(node_id, ())
        session.send(UsageRequest(connections=connections, trials=dict(self.trials), probes=probes))

    def awaits_counts(self) -> bool:
        """Return whether a node that may route requests was just asked, and has no fresh sample yet."""
        now, samples = self._clock.monotonic(), map(self._used.get, self._asked)
        return any(used is None or (used.usage.requests and now - used.heard > _FRESH) for used in samples)

    def answered(self, node_id: str, usage: NodeUsage) -> None:
        """Record a node's usage sample."""
        known = self._used.get(node_id)
        before = known.usage if known is not None else None
        self._measuring.discard(node_id)
        if node_id in self._out_of_turn:  # rates over a few milliseconds would mislead the autoscaler
            self._out_of_turn.remove(node_id)
            self._answers.add_probes(usage, self._clock.now())
            return
        self._answers.add(node_id, before, usage, self._clock.now())
        self._used[node_id] = Used(
            usage,
            busy(before, usage),
            rates(before, usage),
            self._clock.monotonic(),
            request_rates(before, usage),
            before,
        )
