"""Without a quorum there is no leader to send messages, so one of the surviving managers tells of that."""

import asyncio
from collections import defaultdict
from collections.abc import Awaitable, Callable

from msgspec.structs import replace

from cluster.objects import Cluster
from cluster.objects.notifications import Channel, Told
from cluster.seams import Clock
from cluster.system.wall_clock import StepDetector
from cluster.values.problem import Problem
from manager.health import NO_QUORUM, ClusterHealth, named
from manager.notifications.decide import decide
from manager.notifications.news import News
from manager.notifications.outages import Outage, listening
from manager.notifications.outbox import Outbox
from manager.notifications.telling import after_delivery, news_of

_KEY = "quorum"
_OUTAGE = NO_QUORUM._replace(name="outage")


def lost_quorum(own: str, health: ClusterHealth) -> Problem | None:
    """Return the problem if this manager has to tell of it: it has the lowest id of those that answer."""
    answering = [each for each in health.managers if each.role in ("leader", "follower")]
    first = min(answering, key=lambda each: each.id, default=None)
    if first is None or first.id != own or health.quorum.answering >= health.quorum.needed:
        return None
    text = f"Manager {named(first)} finds no quorum."
    return Problem(_KEY, text, health.problems[0], kind=NO_QUORUM, subject="managers")


class QuorumNotifier:
    """This notifier keeps what it sent in memory, as nothing can be stored without a quorum."""

    def __init__(self, own: str, clock: Clock, health: Callable[[], Awaitable[ClusterHealth]]) -> None:
        self._own, self._clock, self._health = own, clock, health
        self._present: dict[str, Problem] = {}
        self._since, self._began = clock.monotonic(), clock.now()
        self._lost_at, self._steps = self._since, StepDetector(clock)
        self._told: dict[str, tuple[Told, ...]] = {}
        self._outboxes: defaultdict[str, Outbox] = defaultdict(lambda: Outbox(clock))

    def reported(self) -> int:
        """Return how long ago the quorum was lost, if channels know that and await its end; otherwise 0."""
        is_open = any(not each.ended_at for told in self._told.values() for each in told)
        return self._clock.monotonic() - self._lost_at if is_open else 0

    async def tell_outage(self, cluster: Cluster, outage: Outage) -> None:
        """Send an outage that is over, and leave it the channels that did not get it."""
        problem = Problem(outage.key, outage.text, "", kind=_OUTAGE, subject="managers", since=outage.since)
        channels = [each for each in listening(cluster) if each.name in outage.channels]
        sent = await asyncio.gather(
            *(self._outboxes[e.name].deliver(e, cluster.id, [News("ended", problem)]) for e in channels)
        )
        outage.channels = [each.name for each, got in zip(channels, sent, strict=True) if not got.keys]

    async def look(self, cluster: Cluster, *, has_leader: bool) -> None:
        """Do one round."""
        problem = None if has_leader else lost_quorum(self._own, await self._health())
        if step := self._steps.step():  # a clock that is set changes no duration
            self._began += step
            for name, told in self._told.items():
                self._told[name] = tuple(replace(each, since=each.since + step) for each in told)
        if problem and not self._present and not self.reported():
            self._lost_at = self._clock.monotonic()
        if (problem or has_leader) and bool(problem) != bool(self._present):
            self._since, self._began = self._clock.monotonic(), self._clock.now()
        if problem or has_leader:
            self._present = {_KEY: problem._replace(since=self._began)} if problem else {}
            await asyncio.gather(*(self._tell(each, cluster.id) for each in listening(cluster)))

    async def _tell(self, channel: Channel, cluster_id: str) -> None:
        told, now = self._told.get(channel.name, ()), self._clock.now()
        steady = {_KEY: self._clock.monotonic() - self._since}
        change = decide(told, self._present, steady, (), now)
        news = news_of(change, steady, now)
        delivery = await self._outboxes[channel.name].deliver(channel, cluster_id, news)
        self._told[channel.name] = after_delivery(told, change, {e.problem.key for e in news} - delivery.keys)
