"""A service's first task may count as running while it still sets up its data. This says when. Pure.

A node waits only so long for a first port, because a worker never opens one. Dependents may start then, but
the end of that wait is no evidence that the task can be stopped safely.
"""

from enum import Enum, auto

from cluster.extensions.readiness import PORTS, readiness
from cluster.objects import Service, Task
from cluster.volumes.finishing import has_listened
from manager.profile import Role, profile
from manager.store import View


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
    is_first = task.running and task.expectation is not None and task.expectation.served is None
    if not is_first or service is None or served is None or has_listened(task):
        return FirstStart.OVER
    has_check = served.has_health_check or readiness(task.service_labels) is not None
    known = profile(view, service)
    is_stated = PORTS in (service.spec.labels or ()) or known.stated_role is Role.WORKER
    if has_check or is_stated or not known.written or known.is_job:
        return FirstStart.OVER
    if served.awaited_in_vain:
        return FirstStart.UNFINISHED
    return FirstStart.OVER if known.borrows_image else FirstStart.UNKNOWN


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
