"""The rebalancer moves tasks to nodes with less load when a node joins, returns or is active again.

Only those of services that allow it (`cluster.extensions.rebalance`): a few at a time, each started on its
new node before it stops on the old one.
"""

import logging
from collections.abc import Callable

from cluster.extensions.rebalance import may_move
from cluster.objects import Node, Service
from cluster.seams import MILLISECOND, SECOND, Clock, Random
from cluster.system.turns import Pace
from cluster.volumes.replicated import follows
from manager.controller.events import node_matters
from manager.controller.loop import Commits, PeriodicController
from manager.controller.plan import Plan
from manager.failover.data_node import keeps_to_data
from manager.orchestrator.rebalance import moves, unsettled
from manager.orchestrator.replicated import is_replicated
from manager.orchestrator.snapshot import TaskFactory
from manager.orchestrator.task_move import Move
from manager.scheduler.table import NodeTable
from manager.store import Event, Store
from manager.store.service_keys import REBALANCED

log = logging.getLogger("shoal.orchestrator.rebalance")

PACE = 2 * SECOND
"""From one look to the next while there are moves."""
SHARE = 20
"""At most one part in so many of the leader's time goes into looking."""
_GATHER = 500 * MILLISECOND


class Rebalancer(PeriodicController):
    """This controller rebalances the services that allow it."""

    name = "rebalance"
    watches = (Node, Service)

    def __init__(self, store: Store, clock: Clock, rng: Random, table: Callable[[], NodeTable]) -> None:
        """Args: table: the scheduler's, which follows the store."""
        super().__init__(store, clock)
        self._factory = TaskFactory(rng)
        self._table = table
        self._took = 0

    def wanted(self, event: Event) -> bool:
        """Return whether tasks may be better off elsewhere now."""
        return _matters(event)

    async def reconcile(self) -> int | None:
        """Begin some moves, and look again until all is at rest: no event may follow."""
        under_way = await self._look()
        return self.clock.monotonic() + max(PACE, self._took * SHARE) if under_way else None

    async def wait(self, until: int | None) -> Commits:
        """Wait, and let further events gather after the first."""
        commits = await super().wait(until)
        if until is None:
            await self.clock.sleep(_GATHER)
        return commits + self.watch.pending()

    async def _look(self) -> bool:
        """Move what would be better off elsewhere. Return whether a later look may find more."""
        begun, view, table = self.clock.monotonic(), self.store.view(), self._table()
        services = [each for each, _ in self.each(self.ready(view.services_with(REBALANCED)), is_rebalanced)]
        # The scheduler has a watch of its own, and may not yet have read the event that led to this look.
        behind = services and not all(map(table.has, view.all(Node)))
        writes = []
        steps = moves(services, view, table, self.clock.monotonic(), self.reading)
        async for move in Pace(self.store.turns, self.clock).each(steps):
            if move is None:
                continue
            service, task, node_id = move
            here, there = (_name(view.get(Node, id)) for id in (task.node_id, node_id))
            reason = f"node {there} has less to do than {here}"
            factory = self._factory.at(view)
            with self.retries.isolated(service.id):
                plan = Plan()
                plan.do(Move.of(task, service, factory, self.clock.now(), reason))
                writes += self.retries.guarded((service.id, write) for write in plan.writes())
            log.info("a task moves", extra={"service": service.spec.name, "task": task.id, "reason": reason})
        self._took = self.clock.monotonic() - begun
        await self.store.batch(writes)
        return bool(writes or behind or self.each(services, lambda each: unsettled(view, each)))


def _matters(event: Event) -> bool:
    """Whether tasks may be better off elsewhere now."""
    if isinstance(event.object, Node):
        return node_matters(event)
    old, new = event.old, event.new
    return (
        isinstance(new, Service)
        and is_rebalanced(new)
        and not (isinstance(old, Service) and is_rebalanced(old) and old.update_status == new.update_status)
    )


def is_rebalanced(service: Service) -> bool:
    """Return whether a service allows its tasks to move, and no volume keeps them where they are."""
    spec = service.spec
    return may_move(spec.labels) and is_replicated(service) and not (keeps_to_data(spec) or follows(spec))


def _name(node: Node | None) -> str:
    return node.display_name if node is not None else ""
