"""Without a quorum there is no leader to send messages, so one of the surviving managers tells of that."""

import asyncio
from collections.abc import Awaitable, Callable

from cluster.objects import Cluster
from cluster.objects.notifications import Channel, Told
from cluster.seams import Clock
from manager.health import ClusterHealth, named
from manager.notifications.decide import decide
from manager.notifications.send import RETRY, send
from manager.overview.problem import Problem

_KEY = "quorum"


def lost_quorum(own: str, health: ClusterHealth) -> Problem | None:
    """Return the problem if this manager has to tell of it: it has the lowest id of those that answer."""
    answering = [each for each in health.managers if each.role in ("leader", "follower")]
    first = min(answering, key=lambda each: each.id, default=None)
    if first is None or first.id != own or health.quorum.answering >= health.quorum.needed:
        return None
    advice = health.problems[0]
    return Problem(_KEY, f"Manager {named(first)} finds no quorum.", advice[:1].upper() + advice[1:])


class QuorumNotifier:
    """This notifier keeps what it sent in memory, as nothing can be stored without a quorum."""

    def __init__(self, own: str, clock: Clock, health: Callable[[], Awaitable[ClusterHealth]]) -> None:
        self._own, self._clock, self._health = own, clock, health
        self._present: dict[str, Problem] = {}
        self._since = clock.monotonic()
        self._told: dict[str, tuple[Told, ...]] = {}
        self._due: dict[str, int] = {}

    async def look(self, cluster: Cluster, *, has_leader: bool) -> None:
        """Do one round."""
        problem = None if has_leader else lost_quorum(self._own, await self._health())
        if (problem or has_leader) and bool(problem) != bool(self._present):
            self._since = self._clock.monotonic()
        if problem or has_leader:
            self._present = {_KEY: problem} if problem else {}
            channels = (each for each in cluster.channels if each.type != "heartbeat")
            await asyncio.gather(*(self._tell(each, cluster.id) for each in channels))

    async def _tell(self, channel: Channel, cluster_id: str) -> None:
        at = self._clock.monotonic()
        if self._due.get(channel.name, at) > at:
            return
        told = self._told.get(channel.name, ())
        change = decide(told, self._present, {_KEY: at - self._since}, (), self._clock.now())
        if change.has_news and await send(channel, cluster_id, change):
            self._due[channel.name] = self._clock.monotonic() + RETRY
        else:
            self._told[channel.name] = change.told
