"""Tells whether a service's first task is still initialising its data. Pure.

A server initialises its data before it listens on a port. If the server is stopped half-way, its successor
usually takes the incomplete data for complete. So neither a drain nor an update stops such a task.

A node waits only a limited time for the first open port, and then reports the task as running. Dependent
services may start then, but the initialisation may still be under way.
"""

from collections.abc import Sequence
from enum import Enum, auto

from cluster.databases.recognition import command_of
from cluster.extensions.readiness import PORTS, SETUP_TIMEOUT, outer_ports, readiness
from cluster.extensions.role import ROLE
from cluster.objects import Service, Task
from cluster.seams import SECOND
from cluster.spec import ContainerSpec, TaskSpec
from cluster.states import TaskReason, TaskState
from cluster.values.stack_label import STACK
from cluster.volumes.finishing import has_listened
from manager.failover.awaited import on_down_node
from manager.profile import Role, profile
from manager.store import View

_FAILED_CHECKS = (TaskReason.UNHEALTHY, TaskReason.NEVER_HEALTHY, TaskReason.NOT_READY)


class FirstStart(Enum):
    """Whether a running task has finished initialising its data, as far as the managers can tell."""

    OVER = auto()
    """Nothing to wait for: the task has a predecessor, has no data, listens, or has passed a check.

    A task that is known to be a worker or a job is not waited for either.
    """
    UNFINISHED = auto()
    """The task is expected to listen on a port, and has not done so yet. A move does not stop the task."""
    UNKNOWN = auto()
    """The task has not listened, but may be a worker that never will. A drain stops the task, and says so."""


def first_start(view: View, task: Task) -> FirstStart:
    """Return the state of a task's first-time initialisation of its data: OVER, UNFINISHED or UNKNOWN."""
    service, served = view.get(Service, task.service_id), task.status.served
    is_first = task.running and task.expectation is not None and task.expectation.served is None
    if not is_first or service is None or served is None or has_listened(task):
        return FirstStart.OVER
    has_check = served.has_health_check or readiness(task.service_labels) is not None
    known = profile(view, service)
    is_stated = PORTS in (service.spec.labels or ()) or known.stated_role is Role.WORKER
    if has_check or is_stated or not known.written or known.is_job:
        return FirstStart.OVER
    if known.borrows_image and not known.must_listen:
        return FirstStart.OVER
    return FirstStart.UNFINISHED if served.awaited_in_vain else FirstStart.UNKNOWN


def first_set_up(view: View, task: Task, now: int) -> str:
    """Return why an update must wait for a task that may be initialising its data, or "" if it need not wait.

    The text includes the command that ends the wait. For a recognised database, the update waits until the
    database listens. Any other program may be stuck on the very mistake that the update corrects, so the
    update waits at most `SETUP_TIMEOUT` for it. The update does not wait for such a program at all if the
    container's command changes, or if a deployment of the stack was cancelled since the task was created.
    """
    service = view.get(Service, task.service_id)
    if service is None or task.expectation is None or not task.expectation.sets_up_data:
        return ""
    if (
        task.desired_state is not TaskState.RUNNING
        or on_down_node(view, task)
        or _is_overruled(service, task)
    ):
        return ""
    is_database = profile(view, service).engine is not None
    # A node runs a task's checks only once its port is open. A database sets itself up on loopback.
    status = task.status
    is_starting = status.state is TaskState.STARTING and status.reason not in _FAILED_CHECKS
    is_starting = is_starting and (is_database or not status.confined)
    if not is_starting and first_start(view, task) is not FirstStart.UNFINISHED:
        return ""
    limit = ""
    if not is_database:
        is_overdue = abs(now - (task.running_at or task.updated_at)) >= SETUP_TIMEOUT
        if (
            is_overdue
            or _command(task.spec) != _command(service.spec.task_template)
            or _was_cancelled(view, task)
        ):
            return ""
        limit = f" for up to {SETUP_TIMEOUT // SECOND} s"
    return (
        f"it waits{limit} for the first task to listen, since that task may be setting up its data. To "
        f"replace the task now, run `shoal service update --force --detach {service.spec.name}`"
    )


def _is_overruled(service: Service, task: Task) -> bool:
    """Return whether a change to the service ends the wait for its first task to listen on a port.

    Any of these changes since the task was created ends the wait:

    - The service was updated with `--force`.
    - The service now has the role `worker` or `job`.
    - The label with the ports that the task is expected to open was changed.
    - A published or routed port was removed.
    """
    spec, endpoint = service.spec, task.endpoint.spec if task.endpoint else None
    return (
        task.spec.force_update < spec.task_template.force_update
        or ROLE.get(spec.labels) in (Role.WORKER, Role.JOB)
        or task.service_labels.get(PORTS) != (spec.labels or {}).get(PORTS)
        or not outer_ports(task.service_labels, endpoint) <= outer_ports(spec.labels, spec.endpoint_spec)
    )


def _command(spec: TaskSpec) -> Sequence[str]:
    return command_of(spec.container_spec or ContainerSpec())


def _was_cancelled(view: View, task: Task) -> bool:
    releases = view.deployments_of(task.service_labels.get(STACK, ""))
    return any(each.cancelled_by and each.ended_at >= task.created_at for each in releases)


def unopened_port(view: View, task: Task) -> str:
    """Return a warning if the node timed out waiting for a first task to open its port, or ""."""
    port = task.status.served.awaited_in_vain if task.status.served else 0
    if not port or first_start(view, task) is not FirstStart.UNFINISHED:
        return ""
    return (
        f"nothing listens on port {port} yet. The task may still be setting up its data, so drains and "
        "deployments wait for it. If the service does not listen on any port, set `x-shoal: {role: worker}`"
    )
