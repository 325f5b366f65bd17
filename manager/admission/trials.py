"""During a canary, changes to settings that old and new tasks share are refused or warned about. Pure."""

from collections.abc import Iterator

from cluster.errors import InvalidArgument
from cluster.extensions.canary import AFTER, ALL, CANARY, release
from cluster.extensions.http import HTTP, PORT, PREFIX, HttpRoute, http_routes, overlap
from cluster.extensions.parsers import share
from cluster.extensions.publish import proxy_protocol
from cluster.extensions.registry import changed_options, container_settings
from cluster.objects import Service
from cluster.spec import EndpointSpec, ServiceSpec
from manager.allocator.ports import ingress_ports

_BY_VERSION = ("shoal.release.", "shoal.http.")


def check_trial(old: Service | None, new: Service) -> None:
    """Raise InvalidArgument if the version on trial can't be served beside the last good one.

    A conflict that is stored already may stay.
    """
    if (what := _conflict(new)) and (old is None or what != _conflict(old)):
        raise InvalidArgument(
            f"{what} can't change together with a canary, because the old and new tasks share this setting. "
            "Change it in an update without a canary, while no canary is running"
        )


def _conflict(service: Service) -> str:
    if service.last_good is None:
        return ""
    good, spec = service.last_good.spec, service.spec
    before, after = (each.endpoint_spec or EndpointSpec() for each in (good, spec))
    if (before.mode or "vip") != (after.mode or "vip"):
        return "the endpoint mode"
    for name, old, new in _shared_names(good, spec):
        if old.protocol != new.protocol:
            return f"the HTTP protocol of {name}"
    targets = {
        (each.protocol, each.published_port): each.target_port for each in ingress_ports(before.ports or ())
    }
    for port in ingress_ports(after.ports or ()):
        key = port.protocol, port.published_port
        if port.published_port and targets.get(key, port.target_port) != port.target_port:
            return f"the target of published port {port.published_port}"
        if key in targets and proxy_protocol(good.labels, *key) != proxy_protocol(spec.labels, *key):
            return f"the PROXY protocol of published port {port.published_port or port.target_port}"
    return ""


def trial_warnings(old: Service | None, new: Service) -> list[str]:
    """Return warnings of what a write changes for both versions at once, or for neither during the trial."""
    if old is None or (good := new.last_good) is None:
        return []
    before, after = (_shared_labels(each.spec) for each in (old, new))
    at_once = changed_options(before, after)
    at_once += [
        f"alias {name}" for name in sorted(_aliases(new.spec) - _aliases(old.spec) - _aliases(good.spec))
    ]
    warnings = []
    if at_once:
        warnings.append(
            f"the change to {', '.join(at_once)} is not limited to the canary: it applies to all tasks "
            "immediately"
        )
    for name, was, now in _shared_names(good.spec, new.spec):
        if now not in http_routes(old.spec):
            warnings += _route_warnings(name, was, now)
    return warnings


def _shared_names(good: ServiceSpec, new: ServiceSpec) -> Iterator[tuple[str, HttpRoute, HttpRoute]]:
    """Yield each two routes of the versions that have a host name and path in common, after that name."""
    pairs = ((was, now) for was in http_routes(good) for now in http_routes(new))
    return ((name, was, now) for was, now in pairs if (name := overlap(was, now)))


def _route_warnings(name: str, was: HttpRoute, now: HttpRoute) -> Iterator[str]:
    for option in HTTP.options:
        field, key = option.field_name, option.label.removeprefix(PREFIX)
        if (
            field in ("hosts", "keep_alive")
            or option.label == PORT
            or getattr(was, field) == getattr(now, field)
        ):
            continue
        if field in ("password", "allow") and getattr(now, field):
            yield (
                f"the change to http.{key} of {name} is not limited to the canary: it applies immediately, "
                "and is reverted if you abort the canary"
            )
        else:
            yield f"{name} keeps the previous value of http.{key} until the update has completed"


def share_warnings(service: Service, slots: int) -> list[str]:
    """Return a warning if the canary's share covers all of so many slots."""
    if slots == 0:
        return []
    if (rollout := service.rollout) is not None and rollout.good is not None:
        allowed, largest = share(rollout.share).of, max(slots, rollout.slots)
        if allowed(largest) < largest:
            held = (
                f"the canary is still in progress: one task keeps the last good revision, so {slots - 1} of "
                f"{slots} tasks run the new revision until you run `shoal canary promote "
                f"{service.spec.name}`"
            )
            return [held] if allowed(slots) == slots else []
    tried = release(service.spec.labels)
    if tried.canary in ("", ALL) or tried.canaries(slots) < slots:
        return []
    return [
        f"label {CANARY} covers every replica, so an update replaces all tasks without waiting for `shoal "
        f"canary promote` or for the delay in {AFTER}. Add replicas, or reduce the canary's share"
    ]


def _shared_labels(spec: ServiceSpec) -> dict[str, str]:
    return {
        key: value
        for key, value in (spec.labels or {}).items()
        if not key.startswith(_BY_VERSION) and not container_settings({key: value})
    }


def _aliases(spec: ServiceSpec) -> set[str]:
    return {
        name for each in spec.task_template.networks or spec.networks or () for name in each.aliases or ()
    }
