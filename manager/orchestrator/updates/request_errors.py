"""The leader watches the HTTP errors of a service's new version during its update, as a bad version may run
without a failed task. Leader only.

It names the new version's tasks to the nodes, which count their requests apart. The updater decides what
follows, as for tasks that fail (`manager.orchestrator.updates.failures`). It reads the verdict from the
service, where this leaves it.
"""

from collections.abc import Callable, Collection, Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from functools import partial

from msgspec.structs import replace

from cluster.api.deployments import SAFE
from cluster.extensions.canary import release
from cluster.extensions.http import is_routed
from cluster.objects import Node, Service, Task
from cluster.protocol.usage import NodeUsage, RequestUsage, Trial, requests_between
from cluster.seams import SECOND, Clock
from cluster.states import TaskState, UpdateState
from cluster.values.stack_label import DEFAULTS
from manager.controller.loop import PeriodicController
from manager.dispatcher.queries.usages import Used
from manager.store import Store, Transaction, View
from manager.task_versions import dirty

PERIOD = 5 * SECOND
ANSWERED = SECOND
"""Nodes get this long to answer a request for their counts."""
COUNTS = 12
"""The error rate covers this many periods, or more if these had too few requests."""
MIN_REQUESTS = 20
"""A version is not judged by fewer requests. A redirect and its target count as one."""
SAFE_CANARY_ERRORS = 0.5
"""A safe stack's canary has this limit unless its file sets one."""
STARTUP = 30 * SECOND
"""A task without a health check may not listen yet for so long."""

Asked = Callable[[Collection[str], Mapping[str, Trial]], Mapping[str, Used]]
"""As `Dispatcher.requests`."""
Samples = Mapping[str, NodeUsage]
"""These are the nodes' counts at one time, by node id."""


def awaits_requests(service: Service) -> bool:
    """Return whether the service's update is to be judged by its errors, and has had too few requests."""
    if release(service.spec.labels).errors >= 1:  # the default limit holds up no quiet site's promotion
        return False
    return _watched(service) and service.update_status is not None and not service.update_status.judged


def between(before: Samples, now: Samples, service_id: str) -> RequestUsage:
    """Return a service's requests from one count of the nodes to the next. A node's numbers reach back to its
    proxy's start, so they say nothing where it has no earlier count, or has begun anew."""
    return _sum(requests_between(before[id], now[id], service_id) for id in before.keys() & now.keys())


def on_trial(before: Samples, now: Samples, service_id: str, trial: int, *, lenient: bool) -> RequestUsage:
    """Return the new version's requests from one count to the next, of the nodes that knew the trial both
    times.

    The proxy repeats a refused request at another task. With `lenient`, such requests count
    only as far as clients got errors, too.
    """
    requests = failed = refused = redirected = 0
    for node_id in before.keys() & now.keys():
        old, new = ((each[node_id].trials or {}).get(service_id) for each in (before, now))
        if old is None or new is None or not old.id == new.id == trial:
            continue
        more = new.requests - old.requests, new.failed - old.failed, new.refused - old.refused
        if min(more) >= 0:
            requests, failed, refused = requests + more[0], failed + more[1], refused + more[2]
            redirected += max(0, min(new.redirected - old.redirected, more[0] - more[1]))
    if lenient:
        refused = min(refused, between(before, now, service_id).failed)
    return RequestUsage(requests + refused, failed + refused, redirected=redirected)


def recent(periods: Sequence[RequestUsage]) -> list[RequestUsage]:
    """Return the last COUNTS periods, and as many earlier ones with requests as it takes to have enough."""
    kept = list(periods[-COUNTS:])
    for earlier in reversed(periods[:-COUNTS]):
        if earlier.requests and _sum(kept).visits < MIN_REQUESTS:
            kept.insert(0, earlier)
    return kept


def too_many(periods: Iterable[RequestUsage], limit: float) -> str:
    """Return what is wrong with a version that had these requests; "" if nothing is."""
    total = _sum(periods)
    if total.visits < MIN_REQUESTS or total.failed <= limit * total.visits:
        return ""
    return f"{total.failed / total.visits:.0%} of its HTTP requests fail"


def mostly_fail(usage: RequestUsage) -> bool:
    """Return whether more than half of these visits ended in a server error."""
    return 2 * usage.failed > usage.visits


@dataclass
class _Watch:
    """A watch holds one update's requests. `since` is when it was first seen, by the monotonic clock."""

    since: int
    counted: Samples = field(default_factory=dict)
    own: list[RequestUsage] = field(default_factory=list)
    """These are the new version's requests, by period."""

    def note(self, used: Mapping[str, Used], service: Service, *, starting: bool) -> None:
        counted = {id: each.usage for id, each in used.items() if each.heard >= self.since}
        # A version that answers others is not to blame for refusals: a task's node may be lost.
        answers = any(each.requests > each.failed for each in self.own[-COUNTS:])
        own = on_trial(self.counted, counted, *_update(service), lenient=starting or answers)
        self.own = recent([*self.own, own])
        self.counted = counted


class RequestErrors(PeriodicController):
    """This controller counts errors every few seconds while an update with a limit is under way."""

    name = "request errors"

    def __init__(self, store: Store, clock: Clock, asked: Asked) -> None:
        super().__init__(store, clock)
        self._asked = asked
        self._watches: dict[tuple[str, int], _Watch] = {}

    async def reconcile(self) -> int:
        """Count the requests of the versions on trial, and record which have too many errors."""
        view, now = self.store.view(), self.clock.monotonic()
        running = self.each(self.ready(view.updating_services()), partial(_trial, view))
        services = {_update(service): service for service, _ in running}
        trials = {service.id: trial for service, trial in running}
        if self._watches and not services:
            self._asked((), {})
        self._watches = {key: self._watches.get(key) or _Watch(now) for key in services}
        for id in self.reasons.keys() - trials.keys():
            del self.reasons[id]
        if not services:
            return now + PERIOD
        self._asked(proxies(view), trials)
        await self.clock.sleep(ANSWERED)
        judge = partial(self._judge, view, self._asked(proxies(view), trials))
        writes = []
        for service, write in self.each(services.values(), judge):
            writes += self.retries.guarded([(service.id, write)])
        await self.store.batch(writes)
        return self.clock.monotonic() + PERIOD - ANSWERED

    def _judge(
        self, view: View, used: Mapping[str, Used], service: Service
    ) -> Callable[[Transaction], None] | None:
        """Note a period's requests, and return the write that records the verdict, if that is new."""
        watch = self._watches[_update(service)]
        now = self.clock.now()
        started = min((task.running_at or now for task in _new_tasks(view, service)), default=now)
        watch.note(used, service, starting=now - started < STARTUP)
        total = _sum(watch.own)
        reason = f"{total.failed} of the new revision's last {total.visits} HTTP requests failed"
        if total.visits < MIN_REQUESTS:
            reason = (
                f"the new revision has had {total.visits} of the {MIN_REQUESTS} HTTP requests "
                "that it takes to judge its errors"
            )
        self.reasons[service.id] = reason
        if excess := too_many(watch.own, _error_limit(service)):
            return partial(_record, service=service, reason=excess)
        if total.visits >= MIN_REQUESTS and awaits_requests(service):
            return partial(_record, service=service, reason="")
        return None


def _new_tasks(view: View, service: Service) -> list[Task]:
    """Return the tasks of the new version that serve, or will."""
    return [
        task
        for task in view.tasks_of_service(service.id)
        if task.status.state <= TaskState.RUNNING
        and not task.desired_state.stops
        and not dirty(service, task, view.get(Node, task.node_id))
    ]


def _trial(view: View, service: Service) -> Trial | None:
    if not _watched(service):
        return None
    return Trial(_update(service)[1], tuple(sorted(task.id for task in _new_tasks(view, service))))


def _update(service: Service) -> tuple[str, int]:
    """Return what tells one update from the next."""
    return service.id, service.update_status.started_at if service.update_status is not None else 0


def _watched(service: Service) -> bool:
    status = service.update_status
    updating = status is not None and status.state is UpdateState.UPDATING and not status.failing
    return updating and is_routed(service.spec.labels) and _error_limit(service) < 1


def _error_limit(service: Service) -> float:
    """Return the share of the new version's requests that may fail."""
    labels = service.spec.labels or {}
    settings = release(labels)
    has_default = settings.errors >= 1 and settings.canary and labels.get(DEFAULTS) == SAFE
    return SAFE_CANARY_ERRORS if has_default else settings.errors


def proxies(view: View) -> list[str]:
    """Return the ids of the nodes that take HTTP requests."""
    ports = ((node.id, node.description) for node in view.all(Node))
    return [id for id, description in ports if description.http_port or description.https_port]


def _sum(usages: Iterable[RequestUsage]) -> RequestUsage:
    counted = (RequestUsage(each.requests, each.failed, redirected=each.redirected) for each in usages)
    return sum(counted, RequestUsage())


def _record(tx: Transaction, service: Service, reason: str) -> None:
    current = tx.get(Service, service.id)
    if current is not None and current.version == service.version and current.update_status is not None:
        tx.update(replace(current, update_status=replace(current.update_status, failing=reason, judged=True)))
