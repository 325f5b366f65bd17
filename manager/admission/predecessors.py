"""A service that is created under a name that its stack has had is judged against its predecessor. Pure."""

from collections.abc import Iterable

import msgspec
from msgspec.structs import replace

from cluster.inputs.specs import files_of, object_of
from cluster.objects import Service, Stack
from cluster.objects.deployment import StepState
from cluster.spec import ContainerSpec, ServiceSpec
from cluster.values.stack_label import STACK
from manager.admission.data_nodes import DataNodes
from manager.data.last_writes import end_of_writes
from manager.data.writers import stack_in
from manager.stacks.inputs import payload_named
from manager.stacks.records import is_safe, read_stack, write_stack
from manager.store import Transaction, View
from manager.store.tables import stack_of

_RECORD_BYTES = 256 << 10
"""The removed specs take at most so much of their stack's object, which must fit into one write."""


def predecessor(view: View, spec: ServiceSpec) -> Service | None:
    """Return the service that a new one replaces, or the removed one of its name."""
    if not (stack := stack_in(spec.labels)):
        return None
    if (present := view.by_name(Service, spec.name)) is not None:
        return present if stack_of(present) == stack else None
    remembered = read_stack(view, stack)
    if removed := remembered.removed_specs.get(spec.name):
        return replace(_as_service(removed), updated_at=remembered.stopped_at.get(spec.name, 0))
    return _last_released(view, stack, spec.name)


def keepable_specs(view: View, stack: Stack) -> dict[str, ServiceSpec]:
    """Return the last specs of a stack's removed services whose secrets and configs are all still there."""
    removed = (name for name in stack.inputs if view.by_name(Service, name) is None)
    services = (predecessor(view, ServiceSpec(name=name, labels={STACK: stack.id})) for name in removed)
    return {
        each.spec.name: each.spec
        for each in services
        if each and all(payload_named(view, object_of(file)) for file in files_of(each.spec).values())
    }


def remember_specs(tx: Transaction, name: str, services: Iterable[Service], now: int) -> None:
    """Record a stack's services that are about to be removed, and drop the records whose data is gone.

    A service with inputs is recorded too, as its values may have changed since the last release.
    """
    if not name or not (is_safe(tx, name) or tx.deployments_of(name)):
        return
    stack = read_stack(tx, name)
    specs = {
        service: spec
        for service, spec in stack.removed_specs.items()
        if service in stack.inputs or _has_left_data(tx, spec)
    }
    stopped_at = dict(stack.stopped_at)
    for removed in services:
        spec = removed.spec
        specs.pop(spec.name, None)
        if spec.task_template.mounts or tx.claims_of(spec.name) or spec.name in stack.inputs:
            specs[spec.name] = spec
            stopped_at[spec.name] = end_of_writes(tx, removed, now)
    specs = _within_bound(tx, specs)
    stopped_at = {service: time for service, time in stopped_at.items() if service in specs}
    if (specs, stopped_at) != (stack.removed_specs, stack.stopped_at):
        write_stack(tx, replace(stack, removed_specs=specs, stopped_at=stopped_at))


def _within_bound(view: View, specs: dict[str, ServiceSpec]) -> dict[str, ServiceSpec]:
    """Return the newest specs that fit. Those that no release knows come first, as nothing else has them."""
    room, fitting = _RECORD_BYTES, set()
    for name in sorted(reversed(specs), key=lambda each: bool(view.steps_about(each))):
        if (size := len(msgspec.msgpack.encode({name: specs[name]}))) <= room:
            room -= size
            fitting.add(name)
    return {name: spec for name, spec in specs.items() if name in fitting}


def _as_service(removed: ServiceSpec) -> Service:
    """The id must not be empty, as that would find the tasks that belong to no service."""
    return Service(id=f"removed-{removed.name}", spec=removed)


def _has_left_data(view: View, spec: ServiceSpec) -> bool:
    if view.claims_of(spec.name):
        return True
    nodes = DataNodes(view, None, _as_service(spec))
    return any(map(nodes.has_content, nodes.after))


def _last_released(view: View, stack: str, name: str) -> Service | None:
    """Return a service that has no record, as one without data has none."""
    steps = [step for step in view.steps_about(name) if step.stack == stack]
    for step in sorted(steps, key=lambda each: (each.created_version, each.position), reverse=True):
        if step.state is StepState.APPLIED or (step.state is StepState.FAILED and step.since):
            return Service(id=step.object_id, spec=step.service) if step.service else step.before
    return None


def is_copy(new: ServiceSpec, other: ServiceSpec) -> bool:
    """Return whether a service with an anonymous volume has another's command, variables and mount points."""

    def outline(spec: ServiceSpec) -> tuple[object, ...]:
        container = spec.task_template.container_spec or ContainerSpec()
        targets = {mount.target for mount in spec.task_template.mounts}
        return container.command or [], container.args or [], set(container.env or ()), targets

    has_anonymous = any(each.type in ("volume", "") and not each.source for each in new.task_template.mounts)
    return has_anonymous and outline(new) == outline(other)
