"""This controller runs the notifier while the cluster has channels, and loads its code only then."""

from typing import TYPE_CHECKING

from cluster.objects import Cluster
from cluster.seams import SECOND, Clock
from manager.controller.board import NOTIFICATIONS
from manager.controller.loop import PeriodicController
from manager.dispatcher import Dispatcher
from manager.store import Store

if TYPE_CHECKING:
    from manager.notifications.notifier import Notifier

INTERVAL = 3 * SECOND


class NotificationController(PeriodicController):
    """The controller has the notifier look for problems at intervals."""

    name = NOTIFICATIONS
    watches = (Cluster,)

    def __init__(self, store: Store, clock: Clock, agents: Dispatcher) -> None:
        super().__init__(store, clock)
        self._agents = agents
        self._notifier: Notifier | None = None

    async def reconcile(self) -> int | None:
        """Send what is due."""
        cluster = self.store.view().cluster()
        if cluster is None or not cluster.channels:
            self._notifier = None
            return None
        from manager.notifications.notifier import Notifier

        self._notifier = self._notifier or Notifier(self.store, self.clock, self._agents, self.board)
        await self._notifier.look()
        return self.clock.monotonic() + INTERVAL
