"""A service's first task may count as running while it still sets up its data. This says when. Pure.

A node waits only so long for a first port, because a worker never opens one. Dependents may start then, but
the end of that wait is no evidence that the task can be stopped safely.
"""

from enum import Enum, auto

from cluster.extensions.readiness import PORTS, readiness
from cluster.objects import Service, Task
from cluster.values.stack_label import STACK
from cluster.volumes.finishing import is_server
from cluster.volumes.task_data import data_of
from manager.store import View
from manager.task_versions import image_id


class FirstStart(Enum):
    """What is known about a running task's set-up of its data."""

    OVER = auto()
    """The task has a predecessor or no data, listens, has passed a check, or is known to be a worker."""
    UNFINISHED = auto()
    """The task is expected to listen, and has not yet. No move stops it."""
    UNKNOWN = auto()
    """Nothing tells the task from a worker. A drain stops it, and says so."""


def first_start(view: View, task: Task) -> FirstStart:
    """Return how far a running task is with the set-up of its data."""
    service, served = view.get(Service, task.service_id), task.status.served
    is_first = task.running and task.expectation is not None and task.expectation.sets_up_data
    if not is_first or service is None or served is None or is_server(task):
        return FirstStart.OVER
    has_check = served.has_health_check or readiness(task.service_labels) is not None
    if has_check or PORTS in (service.spec.labels or ()) or _works_for_server(view, task):
        return FirstStart.OVER
    return FirstStart.UNFINISHED if served.awaited_in_vain else FirstStart.UNKNOWN


def _works_for_server(view: View, task: Task) -> bool:
    """Return whether the task shares its image and a volume with a server of its stack, as a worker does."""
    services = view.of_stack(Service, task.service_labels.get(STACK, ""))
    others = (other for each in services for other in view.tasks_of_service(each.id))
    return any(
        other.service_id != task.service_id
        and is_server(other)
        and image_id(other.spec.image) == image_id(task.spec.image)
        and not _written_sources(other).isdisjoint(_written_sources(task))
        for other in others
    )


def _written_sources(task: Task) -> set[str]:
    return {data.source for data in data_of(task) if data.written}


def unopened_port(view: View, task: Task) -> str:
    """Return a warning if the node timed out waiting for a first task to open its port, or ""."""
    port = task.status.served.awaited_in_vain if task.status.served else 0
    if not port or first_start(view, task) is not FirstStart.UNFINISHED:
        return ""
    return (
        f"nothing listens on port {port} yet. The task may still be setting up its data, so a drain waits "
        "for it, and a new deployment would interrupt it. If the service does not listen on any port, set "
        "`x-shoal: {ready: {ports: none}}`"
    )
