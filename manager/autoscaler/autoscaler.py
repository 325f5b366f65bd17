"""The autoscaler measures the load of autoscaled services every few seconds, and sets their replicas. Leader
only."""

import asyncio
import logging
from collections.abc import Awaitable, Callable, Collection, Mapping
from dataclasses import dataclass
from functools import partial

from cluster.errors import ShoalError
from cluster.extensions.autoscaling import Scaling, replicas, scaling, with_replicas
from cluster.objects import Node, Service, Task
from cluster.rbac import Caller
from cluster.seams import SECOND, Clock
from cluster.states import TaskState
from manager.admission.services import Origin, admit
from manager.autoscaler.decide import Decision, Recommendation, decide
from manager.autoscaler.loads import Meter, of_requests, of_visits
from manager.controller import board
from manager.controller.loop import Commits, PeriodicController
from manager.controller.retries import Write
from manager.data.databases import second_server
from manager.dispatcher.activation import ServiceActivity
from manager.dispatcher.queries.usages import Used
from manager.failover.awaited import on_down_node
from manager.orchestrator.snapshot import update_paused
from manager.rbac import record_own
from manager.store import Event, Store, Transaction, View
from manager.store.service_keys import AUTOSCALED

log = logging.getLogger("shoal.autoscaler")

PERIOD = 5 * SECOND
ANSWERED = SECOND
"""By then nodes have answered; one that has not counts with what it said before."""
WARM_UP = 30 * SECOND
"""What a task computes in its first seconds is its start, and no load."""
AUTOSCALER = Caller(name="autoscaler")

Usage = Callable[[Mapping[str, tuple[str, ...]]], Mapping[str, Used]]
"""As `Dispatcher.usage`."""
Ask = Callable[[str], Awaitable[float | str]]
"""As `Prometheus.ask`."""


@dataclass(frozen=True)
class _Scaled:
    """A service, its settings, and its tasks that should run."""

    service: Service
    settings: Scaling
    tasks: tuple[Task, ...]
    view: View

    @property
    def serving(self) -> list[Task]:
        """Those that run, and are healthy, on nodes that are not down."""
        running = (t for t in self.tasks if t.status.state is TaskState.RUNNING and t.status.healthy)
        return [task for task in running if not on_down_node(self.view, task)]


class Autoscaler(PeriodicController):
    """The autoscaler changes replicas by ordinary writes, which the audit log records under its name."""

    name = board.AUTOSCALER
    watches = (Service,)

    def __init__(self, store: Store, clock: Clock, usage: Usage, ask: Ask, visits: ServiceActivity) -> None:
        super().__init__(store, clock)
        self._usage = usage
        self._ask = ask
        self._visits = visits
        self._meter = Meter()
        self._past: dict[str, tuple[Recommendation, ...]] = {}

    def wanted(self, event: Event) -> bool:
        """Return whether the service is autoscaled."""
        return isinstance(event.new, Service) and scaling(event.new.spec) is not None

    async def reconcile(self) -> int | None:
        """Ask the nodes and Prometheus for the load; when they have answered, scale each service."""
        services = _scaled(self)
        self._usage(_nodes(services, self.store.view()))
        if not services:
            self._past.clear()
            self.reasons.clear()
            return None
        queries = sorted({each.settings.query for each in services if each.settings.query})
        answers, _ = await asyncio.gather(
            asyncio.gather(*(self._query(query) for query in queries)), self.clock.sleep(ANSWERED)
        )
        await self._scale(dict(zip(queries, answers, strict=True)))
        return self.clock.monotonic() + PERIOD - ANSWERED

    async def _query(self, query: str) -> float | str:
        with self.retries.isolated(board.WHOLE):
            return await self._ask(query)
        return "the query failed in the leader"

    async def _scale(self, queried: Mapping[str, float | str]) -> None:
        services = _scaled(self)
        used = self._usage(_nodes(services, self.store.view()))
        serving = {each.service.id: frozenset(task.id for task in each.serving) for each in services}
        now = self.clock.now()
        warming = {task.id for each in services for task in each.tasks if _warms_up(task, now)}
        self._meter.take((each.usage for each in used.values()), serving, warming)
        decisions, writes = {}, []
        for each in services:
            with self.retries.isolated(each.service.id):
                decision = decisions[each.service.id] = self._decide(each, queried, used)
                if decision.tasks != replicas(each.service.spec):
                    writes += _scaling(self, each.service, decision)
        self._past = {id: decision.past for id, decision in decisions.items()}
        self.reasons.clear()
        self.reasons.update((id, decision.reason) for id, decision in decisions.items())
        await self.store.batch(writes)

    def _decide(
        self, scaled: _Scaled, queried: Mapping[str, float | str], used: Mapping[str, Used]
    ) -> Decision:
        service, settings = scaled.service, scaled.settings
        loads = list(self._meter.loads(service, settings, [task.id for task in scaled.tasks], queried))
        if settings.requests:
            rates = [each.requests[service.id] for each in used.values() if service.id in each.requests]
            loads.append(of_requests(settings.requests, replicas(service.spec), rates))
        if not settings.least:
            loads.append(of_visits(replicas(service.spec), visited=self._visits.lately(service.id)))
        past, now = self._past.get(service.id, ()), self.clock.monotonic()
        count = replicas(service.spec)
        decision = decide(settings, count, loads, past, now, _hold(scaled))
        if decision.tasks > count and (
            refusal := second_server(scaled.view, service.id, with_replicas(service.spec, decision.tasks))
        ):
            return decision._replace(tasks=count, reason=refusal)
        return decision


class Activator(PeriodicController):
    """The activator gives a service that is scaled to zero its first task as soon as a client asks for it."""

    name = "activator"

    def __init__(self, store: Store, clock: Clock, visits: ServiceActivity) -> None:
        super().__init__(store, clock)
        self._visits = visits

    async def reconcile(self) -> None:
        """Scale the services that clients wait for to one task."""
        first, writes = Decision(1, "a client waits for its first task", ()), []
        for each in _scaled(self):
            service = each.service
            with self.retries.isolated(service.id):
                idle = not each.settings.least and not replicas(service.spec)
                if idle and not _hold(each) and self._visits.lately(service.id):
                    writes += _scaling(self, service, first)
                    self.board.reasons[board.AUTOSCALER][service.id] = first.reason
        await self.store.batch(writes)

    async def wait(self, until: int | None) -> Commits:
        """Wait until a node reports a client. Nodes repeat that, so a retry needs no timer."""
        await self._visits.next()
        return []


def _scaling(controller: PeriodicController, service: Service, decision: Decision) -> list[Write]:
    return controller.retries.guarded([(service.id, partial(scale, service=service, decision=decision))])


def scale(tx: Transaction, service: Service, decision: Decision) -> None:
    """Write the decision, unless the service changed since: that makes a new one."""
    current = tx.get(Service, service.id)
    if current is None or current.version != service.version:
        return
    try:
        scaled = admit(
            tx, with_replicas(current.spec, decision.tasks), current, 0, origin=Origin.AUTOSCALER
        ).service
    except ShoalError as error:  # the other services of the batch are scaled; the next round tries again
        log.warning("a service can't be scaled", extra={"service": current.spec.name, "reason": str(error)})
        return
    tx.update(scaled)
    record_own(tx, current, scaled, AUTOSCALER, decision.reason)


def _warms_up(task: Task, now: int) -> bool:
    """Return whether the task has just begun to run. An earlier leader's clock may have been ahead."""
    return bool(task.running_at) and abs(now - task.running_at) < WARM_UP


def _hold(scaled: _Scaled) -> str:
    """Why the service keeps its number of tasks, whatever its load."""
    service = scaled.service
    if service.stopped:
        return "it is stopped, so its load is not looked at"
    if scaled.settings.least and not replicas(service.spec):
        return "it has 0 replicas, so its load is not looked at"
    if service.updating:
        return "it is not scaled while it is updated"
    return "it is not scaled while its update is paused" if update_paused(service) else ""


def _scaled(controller: PeriodicController) -> list[_Scaled]:
    view = controller.store.view()
    services = controller.ready(view.services_with(AUTOSCALED))
    return [
        _Scaled(
            service,
            settings,
            tuple(task for task in view.tasks_of_service(service.id) if not task.desired_state.stops),
            view,
        )
        for service, settings in controller.each(services, lambda each: scaling(each.spec))
    ]


def _nodes(services: Collection[_Scaled], view: View) -> dict[str, tuple[str, ...]]:
    """The nodes that are asked, and their tasks whose connections count."""
    nodes: dict[str, tuple[str, ...]] = {}
    for each in services:
        for task in each.serving:
            ids = (task.id,) if each.settings.connections else ()
            nodes[task.node_id] = nodes.get(task.node_id, ()) + ids
    if any(each.settings.requests for each in services):
        for node in view.all(Node):
            if node.description.http_port or node.description.https_port:
                nodes.setdefault(node.id, ())
    return nodes
