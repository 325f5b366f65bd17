"""These loops run the notifiers while the cluster has channels, and load their code only then."""

import logging
from collections.abc import Awaitable, Callable
from typing import TYPE_CHECKING

from cluster.objects import Cluster
from cluster.seams import SECOND, Clock
from manager.controller.board import NOTIFICATIONS
from manager.controller.loop import PeriodicController
from manager.dispatcher import Dispatcher
from manager.health import ClusterHealth
from manager.notifications.outages import OutageLog
from manager.store import Store

if TYPE_CHECKING:
    from manager.notifications.notifier import Notifier

log = logging.getLogger("shoal.manager.notifications")

INTERVAL = 2 * SECOND


class NotificationController(PeriodicController):
    """The controller has the notifier look for problems at intervals."""

    name = NOTIFICATIONS
    watches = (Cluster,)

    def __init__(self, store: Store, clock: Clock, agents: Dispatcher, trouble: Callable[[], str]) -> None:
        super().__init__(store, clock)
        self._agents, self._trouble = agents, trouble
        self._notifier: Notifier | None = None

    async def session(self) -> None:
        """Reconcile, and leave no delivery behind."""
        try:
            await super().session()
        finally:
            await self._close()

    async def _close(self) -> None:
        notifier, self._notifier = self._notifier, None
        if notifier is not None:
            await notifier.close()

    async def reconcile(self) -> int | None:
        """Send what is due."""
        cluster = self.store.view().cluster()
        if cluster is None or not cluster.channels:
            await self._close()
            self.board.carried.pop(NOTIFICATIONS, None)
            return None
        from manager.notifications.notifier import Notifier

        self._notifier = self._notifier or Notifier(self.store, self.clock, self._agents, self.board)
        await self._notifier.look(self._trouble(), wait=False)
        return self.clock.monotonic() + INTERVAL


async def watch_quorum(
    own: str,
    store: Store,
    clock: Clock,
    leader: Callable[[], str],
    health: Callable[[], Awaitable[ClusterHealth]],
    outages: OutageLog | None = None,
) -> None:
    """Tell of a lost quorum and its return, and of past outages, until cancelled. Every manager runs this."""
    notifier = None
    while True:
        await clock.sleep(INTERVAL)
        cluster = store.view().cluster()
        if cluster is None or not cluster.channels:
            notifier = None
        elif notifier or not leader() or (outages and outages.unsent):
            from manager.notifications.quorum import QuorumNotifier

            notifier = notifier or QuorumNotifier(own, clock, health)
            try:
                await notifier.look(cluster, has_leader=bool(leader()))
                if outages is not None:
                    outages.reported = notifier.reported()
                    for outage in outages.unsent:
                        await notifier.tell_outage(cluster, outage)
                        await outages.save()
            except Exception:
                log.exception("the check of the quorum failed")
