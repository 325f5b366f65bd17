"""A write that would give data a second writer is refused with the data guard, and gets a warning without."""

import json
from collections.abc import Iterator
from itertools import islice

from cluster.errors import Conflict, InvalidArgument
from cluster.extensions.autoscaling import replicas
from cluster.extensions.min_running import LABEL as MIN_RUNNING
from cluster.extensions.min_running import min_running
from cluster.extensions.storage.data import GUARD, SHARED, is_guarded
from cluster.objects import Node, Service
from cluster.spec import Mount, ServiceSpec
from cluster.volumes.sharing import how_to_share, named, place_in_file
from cluster.volumes.task_data import Data, DataKind, data_of, data_of_spec, mount_key
from manager.constraint.enforcer import available, unfit
from manager.data.databases import second_server, sharing_warnings
from manager.data.writers import (
    MAX_PARTNERS,
    Use,
    exclusive_data,
    is_twin,
    may_share,
    stack_in,
    writes,
    written_by_replicas,
)
from manager.orchestrator.jobs.job import is_job
from manager.rbac.scoped import unscoped
from manager.store import Transaction, View
from manager.store.service_keys import in_stack, writer_key

_MAX_TOLD = 5


def check_writers(tx: Transaction, old: Service | None, new: Service, *, with_stack: bool) -> list[str]:
    """Return the warnings about a service's data. Raises ShoalError where the data guard applies."""
    view, labels = unscoped(tx), new.spec.labels
    guarded, was_guarded = is_guarded(labels), old is not None and is_guarded(old.spec.labels)
    warnings = []
    if (overlap := _overlap(new)) and (guarded or old is None or overlap != _overlap(old)):
        if guarded:
            raise InvalidArgument(overlap)
        warnings.append(overlap)
    contested: dict[str, tuple[Service, list[Data]]] = {}
    for each, other in _rivals(view, old, new, with_stack):
        contested.setdefault(other.id, (other, []))[1].append(each)
    rivals: list[str] = []
    refused: list[Data] = []
    all_of_stack = True
    for other, data in contested.values():
        same_stack = stack_in(labels) == stack_in(other.spec.labels)
        if same_stack and with_stack:
            continue
        name = f"service {other.spec.name}" if tx.get(Service, other.id) else "a service of another stack"
        rival = f"{named(data)} at the same time as {name}"
        if guarded or is_guarded(other.spec.labels):
            rivals.append(rival)
            refused += data
            all_of_stack &= same_stack
        elif not (same_stack and stack_in(labels)) or is_twin(new.spec, other.spec):
            warnings.append(
                f"service {new.spec.name} would write to {rival}. {_advice(new, data, same_stack)}"
            )
    if refused:
        advice = _advice(new, refused, all_of_stack) + (
            _docker_advice(new.spec, refused) if all_of_stack else ""
        )
        raise Conflict(f"service {new.spec.name} would write to {', and '.join(rivals)}. {advice}")
    if guarded and old is not None:
        told = sharing_warnings(view, old.id, old.spec)
        warnings += [each for each in sharing_warnings(view, new.id, new.spec) if each not in told]
    if was_guarded and GUARD.label not in (labels or {}) and data_of_spec(new.id, new.spec):
        warnings.append(
            f"service {new.spec.name} loses its data guard, because the label {GUARD.label} was removed"
        )
    return warnings[:_MAX_TOLD]


def check_one_server(tx: Transaction, old: Service | None, new: Service) -> None:
    """Raise Conflict if a write adds replicas on a database's files. Scaling down is always accepted."""
    grows = old is not None and new.spec.task_template.mounts and replicas(new.spec) > replicas(old.spec)
    if grows and (refusal := second_server(unscoped(tx), new.id, new.spec)):
        raise Conflict(refusal)


def _overlap(service: Service) -> str:
    """Return why an update would let a slot's old and new task write its data at once, or ""."""
    spec = service.spec
    orders = (each.order for each in (spec.update_config, spec.rollback_config) if each is not None)
    if "start-first" in orders:
        cause, advice = "the order start-first", f"Use stop-first ({_how_to_stop_first(spec)})"
    elif 0 < replicas(spec) <= min_running(spec.labels, replicas(spec)):
        cause, advice = (
            f"{MIN_RUNNING}, which requires the new task to start before the old task stops,",
            "Lower that setting",
        )
    else:
        return ""
    data = [] if is_job(service) else exclusive_data(service.id, spec)
    if not data:
        return ""
    return (
        f"{cause} would let two tasks of {spec.name} write to {named(data)} at the same time. {advice}, or, "
        f"if the program allows two writers, {how_to_share(spec, data)}"
    )


def _how_to_stop_first(spec: ServiceSpec) -> str:
    configs = {"update": spec.update_config, "rollback": spec.rollback_config}
    kinds = [kind for kind, config in configs.items() if config and config.order == "start-first"]
    if place := place_in_file(spec):
        return "write " + " and ".join(
            f"`order: stop-first` under `{place}.deploy.{kind}_config`" for kind in kinds
        )
    return " ".join(f"--{kind}-order stop-first" for kind in kinds)


def _advice(service: Service, data: list[Data], same_stack: bool) -> str:
    has_folder = any(each.kind is DataKind.FOLDER for each in data)
    if same_stack:
        first = "Remove the other service first, or make the mount read-only"
    elif has_folder:
        first = "Mount another folder, or mount this folder read-only"
    else:
        first = "Mount the volume read-only, or use another volume"
    if not same_stack and not has_folder and stack_in(service.spec.labels):
        return (
            f"{first}. If both services need to write to the data, declare the volume `external: true` in "
            "the top-level `volumes`"
        )
    return f"{first}. If both services need to write to the data, {how_to_share(service.spec, data)}"


def _docker_advice(spec: ServiceSpec, data: list[Data]) -> str:
    """Return how to share data in a file for `docker stack deploy`, which ignores `x-shoal`."""
    if not (stack := stack_in(spec.labels)):
        return ""
    targets = {*(SHARED.get(spec.labels) or ()), *(each.mount.target for each in data if each.mount)}
    line = f"{SHARED.label}: {json.dumps(','.join(sorted(targets)))}"
    return (
        f". With docker, write `{line}` under `services.{spec.name.removeprefix(f'{stack}_')}.deploy.labels`"
    )


def _rivals(
    view: View, old: Service | None, new: Service, with_stack: bool
) -> Iterator[tuple[Data, Service]]:
    """Yield the data that a service begins to write, each with a writer that may not share it."""
    if not new.spec.task_template.mounts or not _may_run(new.spec):
        return
    had = written_by_replicas(old.id, old.spec) if old is not None and _may_run(old.spec) else []
    written = written_by_replicas(new.id, new.spec)
    added = {each.source for each in written} - {each.source for each in had}
    writers: dict[str, list[tuple[Service, Data]]] = {}
    for other in _possible_writers(view, new, added, with_stack):
        for theirs in _written_by(view, other):
            writers.setdefault(theirs.source, []).append((other, theirs))
    for data in (each for each in written if each.source in added):
        others = writers.get(data.source, ())
        rivals = [other for other, theirs in others if _is_rival(view, new, data, other, theirs)]
        if rivals and _meets(view, new, data, rivals):
            yield data, max(rivals, key=lambda each: stack_in(each.spec.labels) != stack_in(new.spec.labels))


def _possible_writers(view: View, new: Service, sources: set[str], with_stack: bool) -> list[Service]:
    """Return the other services that may write these volumes or folders.

    A template is indexed by the text before its first field, which may be any beginning of the expanded name.
    """
    stack, found = stack_in(new.spec.labels), list[Service]()
    beginnings = {source[:length] for source in sources for length in range(len(source) + 1)}
    for beginning in sorted(beginnings):
        key = writer_key(mount_key(Mount(source=beginning)))
        strangers = list(view.services_with(key, [stack]))
        found += strangers
        if strangers or not with_stack:
            found += islice(view.services_with(in_stack(key, stack)), MAX_PARTNERS + 1)
        # Nodes name anonymous and image's volumes after their service, and no mount has those names.
        if beginning.endswith(".") and (owner := view.by_name(Service, beginning[:-1])):
            found.append(owner)
    return list({each.id: each for each in found if each.id != new.id}.values())


def _written_by(view: View, service: Service) -> list[Data]:
    """Return what a service writes. Only its tasks and claims have the names that depend on a node."""
    data = written_by_replicas(service.id, service.spec)
    data += [
        Data(DataKind.VOLUME, each.source) for each in view.claims_of(service.spec.name) if each.of_image
    ]
    if service.spec.mode.global_ is not None:
        tasks = (task for task in view.tasks_of_service(service.id) if not task.desired_state.stops)
        mounts = (None, *service.spec.task_template.mounts)
        data += [each for task in tasks for each in data_of(task) if each.written and each.mount in mounts]
    return data


def _may_run(spec: ServiceSpec) -> bool:
    return spec.mode.replicated is None or replicas(spec) > 0


def _is_rival(view: View, new: Service, data: Data, other: Service, theirs: Data) -> bool:
    """A stopped service keeps its volume from other stacks only."""
    labels = new.spec.labels, other.spec.labels
    if may_share(Use(new.spec.name, labels[0], data), Use(other.spec.name, labels[1], theirs)):
        return False
    if is_job(other):
        return any(map(writes, view.tasks_of_service(other.id)))
    return _may_run(other.spec) or (
        stack_in(labels[0]) != stack_in(labels[1]) and data.kind is not DataKind.FOLDER
    )


def _meets(view: View, new: Service, data: Data, rivals: list[Service]) -> bool:
    """Return whether a service would get the very data of its rivals: each node has its own folder."""
    guarded = is_guarded(new.spec.labels)
    if data.kind is DataKind.REPLICATED or (guarded and data.kind is DataKind.VOLUME):
        return True
    tasks = (task for each in rivals for task in view.tasks_of_service(each.id))
    taken = {task.node_id for task in tasks if not task.desired_state.stops}
    allowed = {
        node.id for node in view.all(Node) if available(node) and not unfit(new.spec.task_template, node)
    }
    successor = any(stack_in(each.spec.labels) == stack_in(new.spec.labels) != "" for each in rivals)
    return bool(allowed) and allowed <= taken if guarded and not successor else not allowed.isdisjoint(taken)
