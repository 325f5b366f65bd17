"""Adapters for controllers. The first release had one orchestrator for each mode of service."""

from collections import Counter
from collections.abc import Iterable, Sequence
from typing import Any

from cluster.extensions.canary import release
from cluster.objects import Cluster, Service, Task
from cluster.spec import ClusterSpec
from cluster.spec.effective import task_history_limit
from manager.controller.base import Controller
from manager.controller.loop import ControlLoop
from manager.controller.plan import Plan
from manager.orchestrator import orchestrator
from manager.orchestrator.global_ import is_global
from manager.orchestrator.jobs.job import is_job
from manager.orchestrator.replicated import is_replicated
from manager.orchestrator.snapshot import ServiceSnapshot, Slot
from manager.orchestrator.updates import canary
from manager.store import View
from manager.trends.day import Sample


class ServiceOrchestrator(orchestrator.Orchestrator):
    """This orchestrator leaves alone the services that it does not want."""

    def wants(self, service: Service) -> bool:
        raise NotImplementedError

    def on_node_change(self, view: View) -> set[str]:
        everywhere = filter(orchestrator.runs_everywhere, view.all(Service))
        return {each.id for each in everywhere if self.wants(each)}

    def decide(self, view: View, subject: str) -> Plan:
        service = view.get(Service, subject)
        return super().decide(view, subject) if service is None or self.wants(service) else Plan()

    def reconcile(self, situation: ServiceSnapshot | None = None) -> Any:
        """Return the plan for a situation. Without one, this is the step of today's loop."""
        return super().reconcile() if situation is None else orchestrator.reconcile(situation)


class ReplicatedOrchestrator(ServiceOrchestrator):
    def wants(self, service: Service) -> bool:
        return is_replicated(service)


class GlobalOrchestrator(ServiceOrchestrator):
    def wants(self, service: Service) -> bool:
        return is_global(service)


class JobOrchestrator(ServiceOrchestrator):
    def wants(self, service: Service) -> bool:
        return is_job(service)


def explain(loop: ControlLoop, subject: str) -> dict[str, str]:
    if isinstance(loop, Controller):
        return dict(loop.decide(loop.store.view(), subject).notes)
    return {subject: loop.reasons[subject]} if subject in loop.reasons else {}


def history_limit(cluster: Cluster | None) -> int:
    return task_history_limit(cluster.spec if cluster else ClusterSpec())


def more(plan: Plan, situation: ServiceSnapshot, slots: Sequence[Slot]) -> int:
    """Return how many more slots may get the new version, by the service's labels alone."""
    settings = release(situation.service.spec.labels)
    first = settings.canaries(len(slots))
    if first >= len(slots):
        return first
    tried = [new for slot in slots if (new := canary._up_to_date(situation, slot)) is not None]
    since = sorted(task.running_at for task in tried if canary._runs_well(situation, task))
    if settings.after and len(since) >= first > 0:
        until = since[first - 1] + settings.after
        if until <= situation.now:
            return len(slots)
        plan.wake(until, settings.after)
    if len(tried) >= first:
        plan.notes["release"] = f"{len(tried)} of {len(slots)} tasks have the new version"
    return max(0, first - len(tried))


def first_restarts(view: View, since: int) -> dict[str, Sample]:
    """Return the restarts from `since` (Unix time, ns) to a leader's first reading, by service and node."""
    counts: Counter[str] = Counter()
    earlier = _latest(task for task in view.all(Task) if task.created_at < since)
    for slot, task in _latest(view.all(Task)).items():
        old = earlier.get(slot)
        # Without the earlier task, only the last restart is known to be new.
        count = _added(old, task) if old else min(1, task.restarts.count)
        counts.update({task.service_id: count, (old or task).node_id: count})
    return {id: Sample(restarts=count) for id, count in counts.items() if id and count}


def _added(old: Task | None, new: Task) -> int:
    if old is None or old.spec != new.spec:  # another spec counts from zero
        return new.restarts.count
    return max(0, new.restarts.count - old.restarts.count)


def _latest(tasks: Iterable[Task]) -> dict[tuple[str, int | str], Task]:
    """Return the newest task of each slot; a global service has a slot on each node."""
    tasks = sorted(tasks, key=lambda task: (task.created_at, task.restarts.count))
    return {(task.service_id, task.slot or task.node_id): task for task in tasks if task.one_off is None}
