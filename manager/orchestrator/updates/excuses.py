"""While a one-off job of a release is at work, the release's other services may fail for lack of that work.

A server often waits, crashes or answers with errors until the job has changed its schema. No file says so,
and Compose starts them all together. So does Shoal, but it judges the services only after the job. Pure.
"""

from cluster.objects import Deployment, Service
from cluster.objects.deployment import DeploymentStatus
from cluster.states import TaskState
from manager.profile import profile
from manager.profile.history import LONG_RUN
from manager.store import View
from manager.store.tables import stack_of


def excused_until(view: View, release: Deployment) -> int:
    """Return the time (ns) up to which failures are excused. It lies ahead while a job is at work."""
    ends = [0]
    for step in view.steps_of(release.id) if release.status is DeploymentStatus.RUNNING else ():
        service = view.get(Service, step.object_id) if step.one_way and not step.migration else None
        if service is None or (known := profile(view, service)).has_job_mode or not known.is_job:
            continue
        for task in view.tasks_of_service(service.id):
            limit = (step.since or task.created_at) + LONG_RUN
            is_over = task.status.state.terminal or task.desired_state.stops
            if task.status.state is TaskState.COMPLETE:
                ends.append(min(task.updated_at, limit))
            elif task.running or not (is_over or task.restarts.count):  # not the pause before a retry
                ends.append(limit)
    return max(ends)


def is_excused(view: View, service: Service, failed_at: int) -> bool:
    """Return whether a failure of a service's task may be due to a job of its stack's running release."""
    return any(failed_at <= excused_until(view, each) for each in view.deployments_of(stack_of(service)))
