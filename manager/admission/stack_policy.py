"""A write of a single service leaves a safe stack safe, whichever client sends it. Pure.

A spec that `has_defaults` is an edit of a stored one, as from `service update`: what it lacks was removed on
purpose. Any other was made anew from a file, perhaps by a client that reads only a part of that file.
"""

from functools import partial

from msgspec.structs import replace

from cluster.errors import InvalidArgument, ShoalError
from cluster.extensions.depends_on import LABEL as DEPENDS_ON
from cluster.extensions.registry import extension_of
from cluster.extensions.storage.data import GUARD
from cluster.extensions.task_ends import HEALTH_ACTION
from cluster.objects import Service
from cluster.spec import ServiceSpec
from cluster.spec.stored_form import stored_service
from cluster.validation.combinations import stored_faults
from cluster.values.stack_label import OVERLAPS, STACK
from manager.admission.host_names import named
from manager.admission.kept_settings import with_bookkeeping, with_options, with_project_settings
from manager.admission.mutators import checked_and_mutated
from manager.admission.predecessors import predecessor
from manager.admission.safe_defaults import (
    DEFAULT_LABELS,
    answering,
    has_clients,
    names_no_scale,
    with_open_labels,
    with_safe_defaults,
    with_service_defaults,
)
from manager.allocator import check_routes
from manager.data.overlap import may_overlap, with_overlap
from manager.orchestrator.jobs.job import is_job
from manager.rbac.scoped import sees
from manager.stacks.defaults import has_defaults
from manager.stacks.records import is_safe
from manager.store import View
from manager.store.tables import stack_of
from manager.task_versions import same_version


def safe_stack_of(view: View, spec: ServiceSpec, old: Service | None) -> str:
    """Return the safe stack that a write belongs to, or "". A service can't leave by dropping its label."""
    stack = (spec.labels or {}).get(STACK) or (stack_of(old) if old else "")
    return stack if stack and is_safe(view, stack) else ""


def with_policy(
    view: View, stack: str, sent: ServiceSpec, old: Service | None, *, from_shoal: bool
) -> tuple[ServiceSpec, list[str]]:
    """Return the spec that a safe stack makes of a user's, and the warnings. Raises ShoalError."""
    spec, warnings = _in_stack(sent, stack), []
    if old is not None and has_defaults(sent):
        warnings = _removal_warnings(stack, sent, old.spec)
    elif old is not None and has_defaults(old.spec):
        spec = with_bookkeeping(spec, old.spec)
        if names_no_scale(spec) and old.spec.mode.replicated is not None:
            spec = replace(spec, mode=old.spec.mode)
        if not from_shoal:
            spec, warnings = _with_unread_settings(view, spec, old.spec)
    elif old is None and not (from_shoal or has_defaults(sent)) and (former := predecessor(view, spec)):
        spec, warnings = _with_former_settings(view, spec, former)
    return _with_defaults(view, named(view, spec, old), old), warnings


def with_safe_previous_spec(view: View, service: Service) -> Service:
    """Return a service whose rollback keeps the defaults, even if its previous spec is from before them."""
    previous, stack = service.previous_spec, stack_of(service)
    is_abort = service.last_good is not None  # the canary's release goes back, and takes its opt-in along
    if previous is None or has_defaults(previous) or is_abort or not is_safe(view, stack):
        return service
    spec = with_bookkeeping(_in_stack(previous, stack), service.spec)
    spec = with_service_defaults(view, spec)
    return replace(service, previous_spec=stored_service(spec))


def _with_defaults(view: View, spec: ServiceSpec, old: Service | None) -> ServiceSpec:
    stored = partial(checked_and_mutated, view, old)
    old_labels = (old.spec.labels if old else None) or {}
    if old is not None and has_defaults(spec):
        if HEALTH_ACTION in old_labels:
            spec = with_open_labels(spec, {HEALTH_ACTION: DEFAULT_LABELS[HEALTH_ACTION]})
        return with_service_defaults(view, spec)
    stored_spec = stored(spec)  # the defaults are computed only for a valid spec
    if (
        old is not None
        and not is_job(old)
        and not has_defaults(old.spec)
        and same_version(old.spec, stored_spec)
    ):
        return with_service_defaults(view, spec)  # scaling must not replace tasks
    answered = answering(view, [old] if old else [])
    safe = with_safe_defaults(view, spec, old, stored, answered=answered)
    # Only a deployment sees all of a service's clients, so a single write never begins an overlap.
    if OVERLAPS in old_labels and may_overlap(spec, has_clients=has_clients(view, spec)):
        return with_overlap(view, safe, stored(safe), old)
    return safe


def _with_former_settings(view: View, spec: ServiceSpec, former: Service) -> tuple[ServiceSpec, list[str]]:
    """Return a returning service's spec with what an update would have kept, and the warnings.

    An option that no longer fits is dropped, as there is no service from which a user could remove it.
    """
    if not sees(view, former):  # the write will be forbidden
        return spec, []
    spec, warnings = with_project_settings(view, with_bookkeeping(spec, former.spec), former.spec)
    options: dict[object, dict[str, str]] = {}
    for label in with_options(spec, former.spec)[1]:
        if label != DEPENDS_ON:  # docker may not bring back what it waits for, or not as a job
            options.setdefault(extension_of(label), {})[label] = (former.spec.labels or {})[label]
    outcomes: dict[object, str] = {}
    for extension in (*options, *options):  # twice, as an option may need a later one
        candidate, _ = with_options(spec, replace(former.spec, labels=options[extension]))
        candidate = with_open_labels(candidate, options[extension])
        if candidate == spec:
            continue
        try:
            check_routes(view, checked_and_mutated(view, None, candidate), former.id)
        except ShoalError as error:
            outcomes[extension] = (
                f"service {spec.name} is created again without its previous setting "
                f"{', '.join(options[extension])}: {error}"
            )
        else:
            spec = candidate
            outcomes[extension] = (
                f"service {spec.name} is created again with its previous setting "
                f"{', '.join(options[extension])}, because its stack uses safe defaults"
            )
    return spec, [*warnings, *outcomes.values()]


def _with_unread_settings(
    view: View, spec: ServiceSpec, stored: ServiceSpec
) -> tuple[ServiceSpec, list[str]]:
    """Raises InvalidArgument if an option that would be kept does not fit the new spec."""
    spec, warnings = with_project_settings(view, spec, stored)
    spec, labels = with_options(spec, stored)
    known = {fault.message for fault in stored_faults(stored)}
    reasons = {
        extension_of(fault.label): fault.message
        for fault in stored_faults(spec)
        if fault.message not in known
    }
    if unfit := [label for label in labels if extension_of(label) in reasons]:
        related = (label for label in stored.labels or () if extension_of(label) in reasons)
        flags = " ".join(f"--label-rm {label}" for label in related)
        raise InvalidArgument(
            f"service {spec.name} keeps its existing setting {', '.join(unfit)}, which conflicts with this "
            f"update: {'; '.join(reasons.values())}. Deploy with `shoal deploy`, or first run `docker "
            f"service update {flags} {spec.name}`"
        )
    if labels:
        warnings.append(
            f"service {spec.name} keeps {', '.join(labels)}, because its stack uses safe defaults. To "
            "remove an option, use `shoal deploy`, or for example `docker service update --label-rm "
            f"{labels[0]} {spec.name}`"
        )
    return spec, warnings


def _removal_warnings(stack: str, sent: ServiceSpec, stored: ServiceSpec) -> list[str]:
    """Return a warning for each label that an edit removes, and that the stack puts back."""
    warnings = []
    for label, value in {STACK: stack, **DEFAULT_LABELS}.items():
        if (stored.labels or {}).get(label) == value and not (sent.labels or {}).get(label):
            warning = f"service {sent.name} keeps the label {label}, because stack {stack} uses safe defaults"
            if label == GUARD.label:
                command = f"docker service update --label-add {label}=false {sent.name}"
                warning += f". To turn the data guard off, run `{command}`"
            warnings.append(warning)
    return warnings


def _in_stack(spec: ServiceSpec, stack: str) -> ServiceSpec:
    return replace(spec, labels={**(spec.labels or {}), STACK: stack})
