"""A safe stack's services get these settings wherever their specs leave them open. Pure.

The planner applies them to a deployment's services, and `stack_policy` to every other write.
"""

from collections.abc import Callable, Collection, Iterable

from msgspec.structs import replace

from cluster.api.deployments import SAFE
from cluster.defaults import SAFE_START_FIRST_PARALLELISM
from cluster.extensions import discovery
from cluster.extensions.cron import LABEL as SCHEDULE
from cluster.extensions.readiness import PORTS, published_targets, ready_ports, routed_ports
from cluster.extensions.sidecar import owner_of
from cluster.extensions.storage.data import GUARD
from cluster.extensions.task_ends import HEALTH_ACTION, RESTART_LOST
from cluster.objects import Service
from cluster.spec import ServiceSpec, UpdateConfig
from cluster.spec.stored_form import with_defaults
from cluster.validation.handover import port_claim
from cluster.validation.specs import mode_word
from cluster.values.stack_label import DEFAULTS, EXPOSE
from manager.data.overlap import needs_node_alone
from manager.profile import profile
from manager.stacks.defaults import has_defaults
from manager.store import View
from manager.task_versions import same_version

_OF_TASKS = (PORTS, HEALTH_ACTION)
"""A change of these labels replaces tasks."""
_JOB_LABELS = {DEFAULTS: SAFE, discovery.LABEL: "true", GUARD.label: "true"}
_SERVICE_LABELS = {**_JOB_LABELS, RESTART_LOST: "always"}
DEFAULT_LABELS = {**_SERVICE_LABELS, HEALTH_ACTION: "unready"}


def with_service_defaults(view: View, spec: ServiceSpec, *, called: bool | None = None) -> ServiceSpec:
    """Return the spec with those of the defaults that replace no task. `called` is as for `profile`."""
    if _is_job(spec):
        return with_open_labels(spec, _JOB_LABELS)
    labelled = with_open_labels(spec, _SERVICE_LABELS)
    return _with_updates(labelled, has_clients=has_clients(view, spec, called=called))


def has_clients(view: View, spec: ServiceSpec, *, called: bool | None = None) -> bool:
    """Return `Profile.has_clients` of a spec that is about to be written."""
    return profile(view, Service(id="", spec=spec), is_called=called).has_clients


def _is_job(spec: ServiceSpec) -> bool:
    return spec.mode.replicated_job is not None or spec.mode.global_job is not None


def with_safe_defaults(
    view: View,
    spec: ServiceSpec,
    old: Service | None,
    stored: Callable[[ServiceSpec], ServiceSpec],
    *,
    called: bool | None = None,
    answered: Collection[str] = (),
) -> ServiceSpec:
    """Return the spec with the defaults. `stored` gives a spec's stored form.

    Args:
        called: other services depend on it. Without this argument, the view is asked.
        answered: the stack is `answering` at these ports, so whatever they lead to now must listen.
    """
    runs_once = _is_job(spec) and SCHEDULE not in (spec.labels or ())
    if old is not None and runs_once:  # a label is no reason to run it again
        had = {label: value for label, value in (old.spec.labels or {}).items() if label in _JOB_LABELS}
        same = with_open_labels(spec, had)
        if with_defaults(stored(same)) == with_defaults(old.spec):
            return same
    spec = with_service_defaults(view, spec, called=called)
    if _is_job(spec):
        return spec
    needed = routed_ports(spec) | {port for claim, port in _targets(spec).items() if claim in answered}
    needed |= _replacing_targets(view, old, spec) if old else set()
    proven = _listening(view, old) | routed_ports(old.spec) if old else routed_ports(spec)
    if old is not None and has_defaults(old.spec) and needed <= proven:
        same = _labelled_as(spec, old.spec)
        if same_version(old.spec, stored(same)):
            return same
    labels = {HEALTH_ACTION: DEFAULT_LABELS[HEALTH_ACTION]}
    # Nodes see for themselves where a task must listen, unless traffic that works is led to a new port.
    # The label also replaces the tasks, which are not known to listen there.
    if not needed <= proven:
        labels[PORTS] = ",".join(map(str, sorted(needed)))
    return with_open_labels(spec, labels)


def _labelled_as(spec: ServiceSpec, old: ServiceSpec) -> ServiceSpec:
    """Return the spec with the labels that the running tasks have: a default is no reason to replace them,
    and a missing `expose` label is no reason for a release."""
    had = old.labels or {}
    own = {label: value for label, value in (spec.labels or {}).items() if label != EXPOSE or label in had}
    return replace(spec, labels={label: had[label] for label in _OF_TASKS if label in had} | own)


def names_no_scale(spec: ServiceSpec) -> bool:
    """Return whether a replicated service leaves its replicas open. In a safe stack it keeps those it has."""
    replicated = spec.mode.replicated
    return mode_word(spec) == "replicated" and (replicated is None or replicated.replicas is None)


def with_open_labels(spec: ServiceSpec, labels: dict[str, str]) -> ServiceSpec:
    """Return the spec with those of these labels that it does not set itself."""
    return replace(spec, labels={**labels, **(spec.labels or {})})


def answering(view: View, services: Iterable[Service]) -> frozenset[str]:
    """Return the published ports, as claims, at which these services answer."""
    return frozenset(
        claim
        for service in services
        for ports in (_listening(view, service),)
        for claim, target in _targets(service.spec).items()
        if target in ports
    )


def _targets(spec: ServiceSpec) -> dict[str, int]:
    tcp = (port for port in spec.ports if port.protocol in ("", "tcp"))
    return {port_claim(port): port.target_port for port in tcp if port.published_port}


def _replacing_targets(view: View, old: Service, spec: ServiceSpec) -> set[int]:
    """Return the newly published container ports that take the place of ports that answer.

    If more are added than removed, any of them may be one that seldom listens, such as a debugger's.
    """
    before, now = published_targets(old.spec), published_targets(spec)
    removed, added = (before - now) & _listening(view, old), now - before
    return added if len(added) <= len(removed) else set()


def _listening(view: View, service: Service) -> set[int]:
    """Return the container's ports on which a service's tasks listen, or must."""
    running = (task for task in view.tasks_of_service(service.id) if task.running)
    return {port for task in running for port in task.status.listening}.union(
        ready_ports(service.spec.labels)
    )


def _with_updates(spec: ServiceSpec, *, has_clients: bool) -> ServiceSpec:
    first = has_clients and _can_run_twice(spec)
    resources = spec.task_template.resources
    at_once = SAFE_START_FIRST_PARALLELISM if first and not (resources and resources.reservations) else 1
    update = spec.update_config or UpdateConfig(parallelism=at_once)
    order = update.order or ("start-first" if first else "stop-first")
    back = spec.rollback_config or UpdateConfig(parallelism=update.parallelism)
    return replace(
        spec,
        update_config=replace(update, order=order, failure_action=update.failure_action or "rollback"),
        rollback_config=replace(back, order=back.order or order),
    )


def _can_run_twice(spec: ServiceSpec) -> bool:
    """Return whether a replica has no data, and needs nothing that its node has only once."""
    writes = any(mount.type != "tmpfs" and not mount.read_only for mount in spec.task_template.mounts)
    return not writes and not needs_node_alone(spec) and owner_of(spec.labels) is None
