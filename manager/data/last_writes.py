"""Tells which of two differently named volumes is newer, by when each was last written or imported. Pure."""

import math

from cluster.objects import Node, ReplicatedVolume, Service, Task
from cluster.spec import Mount
from cluster.volumes.holdings import holdings
from cluster.volumes.local_data import started
from cluster.volumes.task_data import data_of, mount_key
from manager.data.writers import writes
from manager.store import View


def is_older(view: View, service: Service, present: str, other: str) -> bool:
    """Return whether a service could lose writes by switching from its volume `present` to volume `other`.

    That is so if the service may have written to `present` after `other` was last created, imported or
    written by a task. So a copy that was made while the service was running counts as older, however recent
    the copy is.
    """
    writers = _writers(view, service, present)
    # Scaling to zero deletes the tasks, and then the service's last change is when they have stopped.
    stopped_at = max(map(_wrote_until, writers), default=service.updated_at)
    users = view.each_service_using(mount_key(Mount(source=other)))
    other_writes = [_wrote_until(task) for user in users for task in _writers(view, user, other)]
    return max([_last_use(view, other), *other_writes]) < max(_last_use(view, present), stopped_at)


def end_of_writes(view: View, service: Service, now: int) -> int:
    """Return the latest time (ns) at which a service that is removed `now` may have written its data."""
    tasks = filter(started, view.tasks_of_service(service.id))
    return max((now if writes(task) else task.updated_at for task in tasks), default=service.updated_at)


def _writers(view: View, service: Service, source: str) -> list[Task]:
    tasks = filter(started, view.tasks_of_service(service.id))
    return [task for task in tasks if any(each.source == source and each.written for each in data_of(task))]


def _wrote_until(task: Task) -> float:
    return math.inf if writes(task) else task.updated_at


def _last_use(view: View, name: str) -> int:
    """Return when (ns) a volume was last created, imported or given to a task; 0 if that is not recorded."""
    replicated = view.get(ReplicatedVolume, name)
    if replicated is not None and not replicated.removed:
        return replicated.created_at
    return max((holdings(node)[name].last_use for node in view.all(Node)), default=0)
