"""Leaders of 0.1.0 ran canary deployments without a `Rollout`, or carried a later leader's along unread."""

from collections.abc import Iterable, Sequence

from msgspec.structs import replace

from cluster.extensions.canary import release
from cluster.extensions.http import is_routed
from cluster.extensions.registry import container_settings
from cluster.objects import GoodVersion, Node, Rollout, Service, Task
from cluster.spec import ServiceSpec
from cluster.states import UpdateState
from manager.failover.awaited import NodesById
from manager.migrations.step import each
from manager.orchestrator.rollout import (
    as_good,
    begun,
    continued,
    ended,
    previous_version,
    slot_count,
    with_rollout,
)
from manager.orchestrator.snapshot import group, iteration
from manager.store import View
from manager.task_versions import dirty, same_version


def _recorded(view: View, service: Service) -> Service:
    """Return the service with the record that fits its spec and its tasks."""
    if service.rollout is None and not release(service.spec.labels).canary:
        return service
    tasks, nodes = view.tasks_of_service(service.id), view.by_id(Node)
    rollout = _present(service, tasks, nodes) if iteration(service) is None else None
    return service if rollout == service.rollout else with_rollout(service, rollout)


def _present(service: Service, tasks: Sequence[Task], nodes: NodesById) -> Rollout | None:
    stored, spec, status = service.rollout, service.spec, service.update_status
    if status is not None and status.state not in (UpdateState.UPDATING, UpdateState.PAUSED):
        return ended(spec)
    if stored is not None and stored.trial == spec:
        return stored
    if stored is not None and same_version(stored.good.spec if stored.good else stored.trial, spec):
        return ended(spec)
    live = _live(tasks)
    if stored is not None and (good := stored.good) is not None:
        has_tasks = any(not dirty(as_good(service, good), task, nodes.get(task.node_id)) for task in live)
        if has_tasks or service.previous_spec_version == good.spec_version:
            return continued(stored, spec, slot_count(spec, nodes))
    proven = _good_version(service, live, nodes) if release(spec.labels).canary else None
    return ended(spec) if proven is None else begun(proven, spec, slot_count(spec, nodes))


def _live(tasks: Iterable[Task]) -> list[Task]:
    """Return the tasks that should run, and the last one of each replica that has none."""
    slots = group(tasks).values()
    return [task for slot in slots for task in slot.runnable or (slot.tasks[-1:] if slot.number else ())]


def _good_version(service: Service, live: Sequence[Task], nodes: NodesById) -> GoodVersion | None:
    """Return the version that an update without a record set out from: the oldest that tasks still have."""
    outdated = [task for task in live if dirty(service, task, nodes.get(task.node_id))]
    oldest = min(outdated, key=lambda task: task.spec_version, default=None)
    previous = previous_version(service)
    if oldest is None:
        return previous if service.update_status is not None else None
    if previous is not None and not dirty(as_good(service, previous), oldest, nodes.get(oldest.node_id)):
        return replace(previous, registry_auth=oldest.registry_auth)
    spec = _spec_of(oldest, service.spec)
    return GoodVersion(spec=spec, spec_version=oldest.spec_version, registry_auth=oldest.registry_auth)


def _spec_of(task: Task, spec: ServiceSpec) -> ServiceSpec:
    """Return the spec with all that is built into tasks taken from this one."""
    labels = {
        key: value for key, value in (spec.labels or {}).items() if not container_settings({key: value})
    }
    labels |= container_settings(task.service_labels)
    if is_routed(labels) != is_routed(task.service_labels):
        labels = task.service_labels
    endpoint = task.endpoint.spec if task.endpoint is not None else spec.endpoint_spec
    return replace(spec, task_template=task.spec, networks=None, labels=labels, endpoint_spec=endpoint)


STEPS = (each(Service, _recorded),)
