"""Decides whether two tasks may write the same data at the same time. Pure.

They may only if a Compose file or a service's spec says so. Services that write the same data in one Compose
file are *partners*, and list each other in a label.
"""

from collections.abc import Collection, Iterable, Iterator
from typing import NamedTuple

from cluster.extensions import autoscaling
from cluster.extensions.options import Labels
from cluster.extensions.storage.data import is_guarded
from cluster.objects import Service, Task
from cluster.spec import ContainerSpec, ServiceSpec
from cluster.states import TaskState
from cluster.values.stack_label import STACK
from cluster.volumes.finishing import makes_way
from cluster.volumes.task_data import Data, data_of, data_of_spec, has_partner, is_declared
from manager.store import View

MAX_PARTNERS = 32
"""If more services of one Compose file write the same data, any service of the stack may write it.

Their labels then say `ANY_PARTNER`, since a list of all pairs would grow with the square of their number.
"""
_MAX_SLOTS = 1000
"""Only this many replicas are checked when a spec is stored. The scheduler checks the tasks of all slots."""


class Writer(NamedTuple):
    """A conflicting writer: another `task` that writes the same `data`."""

    task: Task
    data: Data


class Use(NamedTuple):
    """A service that writes a volume or folder (`data`), with its name (`service`) and its `labels`."""

    service: str
    labels: Labels
    data: Data


def labels_of(view: View, task: Task) -> Labels:
    """Return the current labels of a task's service, or the task's own if the service was removed."""
    service = view.get(Service, task.service_id)
    return task.service_labels if service is None else service.spec.labels


def stack_in(labels: Labels) -> str:
    """Return the stack that a service's labels name, or ""."""
    return (labels or {}).get(STACK, "")


def may_share(one: Use, other: Use) -> bool:
    """Return whether two services may write the same data at the same time.

    Any one of these allows it:

    - Either service lists the data in the label `shoal.data.shared`.
    - They are in the same stack, and are partners: one Compose file lets both write the data.
    - They are not in the same stack, and a stack's service among them mounts the data as `external`.
    """
    if is_declared(one.labels, one.data) or is_declared(other.labels, other.data):
        return True
    if stack_in(one.labels) != stack_in(other.labels):
        return any(stack_in(each.labels) and each.data.is_unowned for each in (one, other))
    return has_partner(one.labels, one.data, other.service) or has_partner(
        other.labels, other.data, one.service
    )


def written_by_replicas(service_id: str, spec: ServiceSpec) -> list[Data]:
    """Return the data that any replica of a spec writes, with `{{.Task.Slot}}` expanded for each replica."""
    data = data_of_spec(service_id, spec)
    if any(map(_is_per_replica, data)):
        for slot in range(2, min(autoscaling.replicas(spec), _MAX_SLOTS) + 1):
            data += filter(_is_per_replica, data_of_spec(service_id, spec, slot))
    return [each for each in data if each.written]


def _is_per_replica(data: Data) -> bool:
    return data.mount is not None and ".Task.Slot" in data.mount.source


def exclusive_data(service_id: str, spec: ServiceSpec) -> list[Data]:
    """Return the local volumes and folders that a replica's old and new task must not write at the same time.

    Data is left out if the label `shoal.data.shared` lists it, or if several replicas write it anyway.
    """
    written = [each for each in data_of_spec(service_id, spec) if each.written and each.is_local]
    placement = spec.task_template.placement
    several = autoscaling.replicas(spec) > 1 or autoscaling.MAX in (spec.labels or ())
    together = several and not (placement and placement.max_replicas == 1)
    common = {each.source for each in data_of_spec(service_id, spec, 2)} if together else ()
    return [each for each in written if each.source not in common and not is_declared(spec.labels, each)]


def stops_first(service: Service, tasks: Iterable[Task] = ()) -> bool:
    """Return whether the data guard requires a service's old task to stop before its replacement starts."""
    named = (task.status.container.image_volumes for task in tasks if task.status.container)
    return is_guarded(service.spec.labels) and (bool(exclusive_data(service.id, service.spec)) or any(named))


def writes(task: Task) -> bool:
    """Return whether a task may be writing its data: it is assigned to a node and not known to have ended."""
    return task.status.state >= TaskState.ASSIGNED and not task.status.state.terminal


def other_writers(view: View, task: Task, node_id: str) -> Iterator[Writer]:
    """Yield the tasks on a node that write data which `task` writes too, where only one writer is allowed."""
    own = {each.source: each for each in data_of(task) if each.written}
    for other in view.tasks_on_node(node_id) if own else ():
        if other.id == task.id or other.one_off is not None or not (writes(other) and _may_mount(other, own)):
            continue
        for theirs in data_of(other):
            its = own.get(theirs.source)
            if its is not None and theirs.written and _collide(view, task, its, other, theirs):
                yield Writer(other, its)


def _may_mount(task: Task, sources: Collection[str]) -> bool:
    """Return whether a task might use one of the sources. A cheap first filter for nodes with many tasks."""
    starts = (each.source.partition("{{")[0] for each in task.spec.mounts)
    if any(
        source[0] == start[:1] == "/" or source.startswith(start) for start in starts for source in sources
    ):
        return True
    return task.status.container is not None and bool(task.status.container.image_volumes)


def _collide(view: View, task: Task, its: Data, other: Task, theirs: Data) -> bool:
    labels, service = labels_of(view, task), view.get(Service, other.service_id)
    if service is None:
        return not is_declared(labels, its)
    if service.id == task.service_id:  # a task that is only being prepared writes nothing yet
        starts = task.slot_key == other.slot_key and task.desired_state > TaskState.READY
        exclusive = (
            exclusive_data(service.id, service.spec) if starts and not makes_way(other, labels) else ()
        )
        return any(each.mount and its.mount and each.mount.source == its.mount.source for each in exclusive)
    if theirs.mount and all(each.source != theirs.mount.source for each in service.spec.task_template.mounts):
        return not is_declared(labels, its)  # the other task's service no longer mounts the data
    return not may_share(
        Use(task.service_name, labels, its), Use(service.spec.name, service.spec.labels, theirs)
    )


def is_twin(one: ServiceSpec, other: ServiceSpec) -> bool:
    """Return whether two services have the same image name, ignoring registry and tag, and the same command.

    That suggests that one service is the other under an earlier name.
    """
    programs = set()
    for spec in (one, other):
        container = spec.task_template.container_spec or ContainerSpec()
        repository = container.image.partition("@")[0].rpartition("/")[2].partition(":")[0]
        programs.add((repository, *(container.command or ()), *(container.args or ())))
    return len(programs) == 1
