"""The notifier looks at the overview's problems, sends what is new, and then records that."""

import asyncio

from msgspec.structs import replace

from cluster.objects import Node
from cluster.objects.notifications import Channel
from cluster.seams import SECOND, Clock
from cluster.states import NodeState
from manager.controller.board import NOTIFICATIONS, Board
from manager.dispatcher import Dispatcher
from manager.floating.standing import standings
from manager.notifications.decide import Change, decide
from manager.notifications.send import send
from manager.overview import Overviews
from manager.overview.problem import single
from manager.store import Store, Transaction

HEARTBEAT = 60 * SECOND
RETRY = 15 * SECOND
WARM_UP = 30 * SECOND
"""A new leader needs this long to hear from the nodes. It counts no problem as absent before."""


class Notifier:
    """A notifier serves one term of leadership."""

    def __init__(self, store: Store, clock: Clock, agents: Dispatcher, board: Board) -> None:
        self._store, self._clock, self._agents, self.board = store, clock, agents, board
        self._overviews = Overviews()
        self._warm = clock.monotonic() + WARM_UP
        self._since: dict[str, int] = {}
        self._present: set[str] = set()
        self._due: dict[tuple[str, str], int] = {}

    async def look(self) -> None:
        """Do one round. Raises ShoalError if what was sent can't be recorded."""
        view, now, at = self._store.view(), self._clock.now(), self._clock.monotonic()
        if (cluster := view.cluster()) is None:
            return
        observed, addresses = self._agents.observed(), standings(view, self.board.floating, at)
        await self._overviews.make(
            view, view, observed, "", now, self._agents.logs, board=self.board, addresses=addresses
        )
        present = {each.key: each for each in single(self._overviews.problems)}
        keys = {*present, *(each.key for channel in cluster.channels for each in channel.told)}
        same = keys - (self._present ^ present.keys())
        since = {key: self._since.get(key, at) if key in same else at for key in keys}
        self._since, self._present = since, set(present)
        steady = {key: at - (t if key in present else max(t, self._warm)) for key, t in since.items()}
        unsure = {node.id for node in view.all(Node) if node.status.state is not NodeState.READY}
        self._due = {key: due for key, due in self._due.items() if due > at}
        changes = {
            channel: Change((), (), ())
            if channel.type == "heartbeat"
            else decide(channel.told, present, steady, unsure, now)
            for channel in cluster.channels
            if (channel.name, channel.url) not in self._due
        }
        await asyncio.gather(*(self._tell(each, cluster.id, change) for each, change in changes.items()))

    async def _tell(self, channel: Channel, cluster_id: str, change: Change) -> None:
        beats = channel.type == "heartbeat"
        if beats or change.began or change.ended:
            error = self.board.reasons[NOTIFICATIONS][channel.name] = await send(channel, cluster_id, change)
            if error or beats:
                self._due[channel.name, channel.url] = self._clock.monotonic() + (
                    RETRY if error else HEARTBEAT
                )
                return

        def record(tx: Transaction) -> None:
            if (cluster := tx.cluster()) is not None:
                new = (replace(e, told=change.told) if e == channel else e for e in cluster.channels)
                tx.update(replace(cluster, channels=tuple(new)))

        if change.told != channel.told:
            await self._store.update_retrying(record)
