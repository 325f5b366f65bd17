"""Decides whether a service's clients wait when it has no ready task. Pure.

The answer is yes already while a task serves. A node withdraws a crashed task before the managers know of it,
and must not refuse clients until they do. Each node limits the wait itself (netplane.networks.gaps).

The members of a group are the exception. They get ready only once they have met, so inside the cluster's
networks a member's name leads to its unready task at once, and nobody waits. Servers that only have
numbered names may be independent, so their clients wait unless the whole group is down.
"""

from cluster.api.deployments import SAFE
from cluster.extensions.autoscaling import MAX, replicas
from cluster.extensions.readiness import has_standbys
from cluster.objects import Service, Task
from cluster.states import TaskReason, TaskState
from cluster.values.stack_label import DEFAULTS
from manager.data.members import group_services, is_ready
from manager.profile import profile
from manager.store import View

CRASH_LOOP = 3
"""After so many short runs in a row, nobody waits for a replica's next task."""


def holds_clients(view: View, service: Service) -> bool:
    """Return whether the service is a safe stack's, has run before, and has a task that serves or is to."""
    if not _is_safe_server(service) or service.stopped:
        return False
    tasks = view.tasks_of_service(service.id)
    return any(map(_is_expected, tasks)) and any(task.running_at or task.ran_on for task in tasks)


def awaits_its_group(view: View, service: Service) -> bool:
    """Return whether the service is a member of a group and may need its peers to get a ready task.

    A primary's name never leads to an unready task, so its clients lose nothing by waiting.
    """
    # This is asked at every change of a task, so the costly question comes last.
    if any(task.running and task.status.fit for task in view.tasks_of_service(service.id)):
        return False
    if has_standbys(service.spec.labels) or not (known := profile(view, service)).group:
        return False
    tasks = (task for each in loose_group(view, service) for task in view.tasks_of_service(each.id))
    return known.has_peers or not any(is_ready(view, task) for task in tasks)


def loose_group(view: View, service: Service) -> list[Service]:
    """Return the services of a group without evidence of peers. Their gaps depend on each other's tasks."""
    return (
        group_services(view, service)
        if _is_safe_server(service) and not profile(view, service).has_peers
        else []
    )


def is_single(service: Service) -> bool:
    """Return whether the service is a safe stack's, and has no second replica that could take a request."""
    spec = service.spec
    fixed = spec.mode.global_ is None and MAX not in (spec.labels or ())
    return _is_safe_server(service) and fixed and replicas(spec) <= 1


def _is_safe_server(service: Service) -> bool:
    labels, mode = service.spec.labels or {}, service.spec.mode
    return labels.get(DEFAULTS) == SAFE and mode.replicated_job is None and mode.global_job is None


def _is_expected(task: Task) -> bool:
    """A task that has just ended counts until the orchestrator has decided about its successor."""
    if task.desired_state.stops or task.one_off is not None:
        return False
    if task.status.state is TaskState.RUNNING:
        return task.status.fit or task.status.reason == TaskReason.MACHINE_STOPS
    # The streak of a task that relieves a running one counts rejected preparations, which are no crashes.
    return bool(task.relieves) or task.restarts.streak < CRASH_LOOP
