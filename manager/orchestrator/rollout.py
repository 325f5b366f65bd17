"""A service's rollout begins with a new version that asks for canaries, and ends when all tasks have it or
it is aborted. Pure.

While a rollout is open, the service's previous spec is the last good one. A leader of an earlier release
carries the record along without reading it, so `recorded` holds it against the service and its tasks.
"""

from collections.abc import Iterable, Sequence

from msgspec.structs import replace

from cluster.extensions.autoscaling import replicas, with_replicas, with_scaled_replicas
from cluster.extensions.canary import ALL, release
from cluster.extensions.http import is_routed
from cluster.extensions.registry import container_settings
from cluster.objects import GoodVersion, Rollout, Service, Task, UpdateStatus
from cluster.spec import ServiceSpec
from cluster.states import Availability, UpdateState
from cluster.values.logins import reinstated
from manager.constraint.enforcer import unfit
from manager.failover.awaited import NodesById
from manager.orchestrator.snapshot import group, iteration
from manager.task_versions import dirty, same_version


def begun(good: GoodVersion, spec: ServiceSpec, slots: int) -> Rollout:
    """Return a new rollout from the good version to a spec."""
    return Rollout(trial=spec, good=good, canary=release(spec.labels).canary or ALL, slots=slots)


def ended(spec: ServiceSpec) -> Rollout | None:
    """Return the record of a service whose spec is not on trial; None without the canary option."""
    return Rollout(trial=spec) if release(spec.labels).canary else None


def continued(rollout: Rollout, spec: ServiceSpec, slots: int) -> Rollout:
    """Return an open rollout after a change of the service's spec.

    Another version is a new attempt, of which nothing is promoted. Scaling holds for the good version, too.
    A new canary label replaces a partial promotion.
    """
    before, good = rollout.trial, rollout.good
    assert good is not None
    anew = begun(good, spec, slots)
    if not same_version(before, spec):
        return replace(anew, slots=max(rollout.slots, anew.slots))
    if replicas(before) != replicas(spec):
        good = replace(good, spec=with_replicas(good.spec, replicas(spec)))
    if anew.canary != rollout.canary and rollout.promoted != ALL:
        rollout = replace(anew, promoted_at=rollout.promoted_at)
    return replace(rollout, trial=spec, good=good, canary=anew.canary)


def with_rollout(service: Service, rollout: Rollout | None) -> Service:
    """Return the service with this record, and with its good version, if any, as the previous spec."""
    if rollout is None or (good := rollout.good) is None:
        return replace(service, rollout=rollout)
    return replace(service, rollout=rollout, previous_spec=good.spec, previous_spec_version=good.spec_version)


def returned(service: Service, status: UpdateStatus) -> Service:
    """Return the service with its previous spec for good: the one that it leaves is not kept."""
    assert service.previous_spec is not None
    spec, good = with_scaled_replicas(service.previous_spec, service.spec), service.last_good
    aborts = service.rollout is not None and good is not None and service.rollout.share != ALL
    return replace(
        service,
        spec=spec,
        spec_version=service.previous_spec_version,
        previous_spec=None,
        previous_spec_version=0,
        sent_objects=service.previous_sent_objects,
        previous_sent_objects=None,
        update_status=replace(status, aborts=aborts),
        registry_auth=reinstated(
            good.registry_auth if good else "", service.registry_auth, spec.task_template.image
        ),
        rollout=ended(spec),
    )


def as_good(service: Service, good: GoodVersion) -> Service:
    """Return the service from which tasks of the good version are made."""
    return replace(
        service,
        spec=with_replicas(good.spec, replicas(service.spec)),
        spec_version=good.spec_version,
        registry_auth=reinstated(good.registry_auth, service.registry_auth, good.spec.task_template.image),
    )


def slot_count(spec: ServiceSpec, nodes: NodesById) -> int:
    """Return a service's replicas; for a global one, the nodes that may run it, also those that are down."""
    if spec.mode.global_ is None:
        return replicas(spec)
    wanted = (node for _, node in nodes.items() if node.spec.availability is not Availability.DRAIN)
    return sum(not unfit(spec.task_template, node) for node in wanted)


def recorded(service: Service, tasks: Sequence[Task], nodes: NodesById) -> Service:
    """Return the service with the record that it should have; the same object if it has that one."""
    if service.rollout is None and not release(service.spec.labels).canary:
        return service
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


def previous_version(service: Service) -> GoodVersion | None:
    """Return the service's previous spec, if its tasks are others than the present one's."""
    if service.previous_spec is None or same_version(service.previous_spec, service.spec):
        return None
    return GoodVersion(spec=service.previous_spec, spec_version=service.previous_spec_version)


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
