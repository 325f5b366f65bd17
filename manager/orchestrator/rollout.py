"""A service's rollout begins with a new version that asks for canaries, and ends when all tasks have it or
it is aborted. Pure.

While a rollout is open, the service's previous spec is the last good one.
"""

from msgspec.structs import replace

from cluster.extensions.autoscaling import replicas, with_replicas, with_scaled_replicas
from cluster.extensions.canary import ALL, release
from cluster.objects import GoodVersion, Rollout, Service, UpdateStatus
from cluster.spec import ServiceSpec
from cluster.states import Availability
from cluster.values.logins import reinstated
from manager.constraint.enforcer import unfit
from manager.failover.awaited import NodesById
from manager.task_versions import same_version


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


def previous_version(service: Service) -> GoodVersion | None:
    """Return the service's previous spec, if its tasks are others than the present one's."""
    if service.previous_spec is None or same_version(service.previous_spec, service.spec):
        return None
    return GoodVersion(spec=service.previous_spec, spec_version=service.previous_spec_version)
