"""The mutators turn the spec that a user sends into the one that is stored. Pure."""

from msgspec.structs import replace

from cluster.extensions.autoscaling import with_scaled_replicas
from cluster.objects import Service
from cluster.protocol.codec import carried
from cluster.spec import Placement, ServiceSpec
from cluster.spec.stored_form import stored_service
from cluster.validation.specs import check_service, check_service_update
from manager.admission.images import with_platform
from manager.admission.references import resolve
from manager.store import View


def check_spec(old: Service | None, spec: ServiceSpec) -> None:
    """Raise ShoalError if a spec is not valid, or can't follow the stored one."""
    if old is None:
        check_service(spec)
    else:
        check_service_update(old, spec)


def checked_and_mutated(view: View, old: Service | None, spec: ServiceSpec) -> ServiceSpec:
    """Return a user's spec as it is stored for `old`. Raises ShoalError."""
    check_spec(old, spec)
    return mutated(view, spec, old.spec if old else None)


def mutated(view: View, spec: ServiceSpec, stored: ServiceSpec | None) -> ServiceSpec:
    """Return a valid spec as it is stored in place of `stored`. Raises InvalidArgument or NotFound."""
    spec = resolve(view, stored_service(with_platform(view, spec)))
    if stored is not None:
        for keep in (same_image, same_order, carried):
            spec = keep(stored, spec)
    return with_scaled_replicas(spec, stored)


def same_image(old: ServiceSpec, new: ServiceSpec) -> ServiceSpec:
    """Return the new spec with the old one's platforms, if both have the same pinned image.

    `docker stack deploy --resolve-image changed` leaves them out, which is no change.
    """
    before, after = old.task_template, new.task_template
    pinned = "@" in after.image and before.image == after.image
    platforms = before.placement.platforms if before.placement else None
    placement = after.placement or Placement()
    if not pinned or not platforms or placement.platforms:
        return new
    return replace(new, task_template=replace(after, placement=replace(placement, platforms=platforms)))


def same_order(old: ServiceSpec, new: ServiceSpec) -> ServiceSpec:
    """Return the new spec with the old order of secrets, configs, ulimits and mounts, if only that differs.

    The order means nothing, and `docker stack deploy` sends two references to one secret in any; `docker
    service update` sorts mounts.
    """
    before, after = old.task_template.container_spec, new.task_template.container_spec
    if before is None or after is None:
        return new
    kept = {
        name: getattr(before, name)
        for name in ("secrets", "configs", "ulimits", "mounts")
        if getattr(after, name) != getattr(before, name)
        and sorted(getattr(after, name) or (), key=repr) == sorted(getattr(before, name) or (), key=repr)
        and getattr(after, name)
    }
    if not kept:
        return new
    return replace(new, task_template=replace(new.task_template, container_spec=replace(after, **kept)))
