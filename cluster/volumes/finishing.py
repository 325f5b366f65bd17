"""A worker may finish its last job beside its successor. Managers and nodes apply the same rule. Pure."""

from cluster.extensions.options import Labels
from cluster.objects import Task
from cluster.spec import ContainerSpec, TaskSpec
from cluster.spec.effective import stop_grace_period
from cluster.values.stack_label import OVERLAPS, STACK
from cluster.volumes.task_data import data_of, has_partner, is_declared


def has_long_grace(spec: TaskSpec) -> bool:
    """Return whether a task gets more than the default time to stop, as a worker with long jobs does."""
    default = ContainerSpec()
    return stop_grace_period(spec.container_spec or default) > stop_grace_period(default)


def has_listened(task: Task) -> bool:
    """Return whether a task's node has seen it listen for others."""
    served = task.status.served
    return bool(task.status.listening or (served and (served.ports or served.in_volume)))


def owns_data(task: Task, labels: Labels) -> bool:
    """Return whether a task's node has found data that no successor may write beside the task.

    That is a volume of its image, a database, or what a server writes: a server's files are its own, even
    if a backup service mounts them too.
    """
    status = task.status
    if status.databases or (status.container is not None and status.container.image_volumes):
        return True
    return has_listened(task) and any(
        each.written and not is_declared(labels, each) for each in data_of(task)
    )


def makes_way(old: Task, labels: Labels) -> bool:
    """Return whether a successor with these service labels may start although the old task still runs."""
    return old.status.finishing and OVERLAPS in (labels or ()) and not owns_data(old, labels)


def written_together(one: Task, other: Task) -> set[str]:
    """Return the data that one file has given to the different services of two tasks, such as uploads."""
    if one.service_name == other.service_name or one.service_labels.get(STACK) != other.service_labels.get(
        STACK
    ):
        return set()
    return {
        data.source
        for task, partner in ((one, other), (other, one))
        for data in data_of(task)
        if has_partner(task.service_labels, data, partner.service_name)
    }
