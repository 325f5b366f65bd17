"""A replica with data keeps its host name, as programs such as RabbitMQ file their data under it. Pure."""

from msgspec.structs import replace

from cluster.objects import Task, TaskStatus
from cluster.volumes.task_data import data_of


def mounts_data(task: Task) -> bool:
    """Return whether a task's spec has a writable volume of any driver, or a bound folder with data."""
    writable = [each for each in task.spec.mounts if not each.read_only]
    if any(each.type in ("", "volume", "cluster") for each in writable):
        return True
    # The data guard leaves out a global service's folders and file servers' shares. Here they count.
    return bool(writable) and any(
        each.written for each in data_of(replace(task, slot=1, status=TaskStatus()))
    )


def has_data(task: Task) -> bool:
    """Return whether a task mounts data, or its node has reported volumes of its image."""
    container = task.status.container
    return bool(container and container.image_volumes) or (bool(task.spec.mounts) and mounts_data(task))
