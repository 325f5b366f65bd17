"""Reads from a service's tasks where its program has listened, and whether it ends by itself. Pure."""

from msgspec.structs import replace

from cluster.objects import DeploymentStep, Service, Task
from cluster.objects.deployment import StepAction
from cluster.objects.service import Served
from cluster.seams import SECOND
from cluster.spec import ContainerSpec, TaskSpec
from cluster.states import TaskState
from manager.store import View
from manager.task_versions import dirty

LONG_RUN = 600 * SECOND
"""A task that runs for longer than this may be a worker's. A release waits no longer for a job."""


def replica_tasks(view: View, service: Service) -> list[Task]:
    """Return the service's tasks without those of `shoal run`, the newest first."""
    tasks = (task for task in view.tasks_of_service(service.id) if task.one_off is None)
    return sorted(tasks, key=lambda task: (task.created_version, task.id), reverse=True)


def last_served(view: View, service: Service) -> Served | None:
    """Return where the service's tasks listen, or last did; None if that was never seen."""
    tasks = replica_tasks(view, service)
    observed = [(task, served) for task in tasks if (served := _served_by(service, task))]
    if not observed:  # a crash loop pushes the last task that ran out of the history
        handed_down = (task.expectation.served for task in tasks if task.expectation)
        return next(filter(None, handed_down), service.served)
    # After a rollback, the earlier tasks of this version know best.
    alike = [(task, served) for task, served in observed if not dirty(service, task, None)] or observed
    # A task that has only just started may have opened nothing yet.
    running = [served for task, served in alike if task.running and served.ports]
    newest, *others = running or [alike[0][1]]
    # A port that only one replica has is a leader's, or a random one.
    common = set(newest.ports).intersection(*(each.ports for each in others))
    return replace(newest, ports=tuple(sorted(common))) if common else newest


def _served_by(service: Service, task: Task) -> Served | None:
    status = task.status
    if not task.running_at or status.confined:
        return None
    if status.served is None:  # plain stacks, and the nodes of 0.3.0, report only the outer ports
        return Served(ports=status.listening, declared=status.listening) if status.listening else None
    inherited = task.expectation.served if task.expectation and not task.expectation.is_release else None
    if not status.served.ports and inherited and inherited.ports:
        return inherited  # a restart that gave up waiting does not turn a server into a worker
    if not status.served.ports and dirty(service, task, None):
        # A server that has put itself in the background late looks like an exec. A release must keep its
        # published ports, but a crashed task must come back without them.
        return replace(status.served, ports=status.listening)
    return status.served


def last_completion(view: View, service: Service) -> Task | None:
    """Return the newest task whose exit with 0 shows that the service's program ends by itself.

    An exit proves nothing if a later task had to be stopped after a long run, as a worker's is. Nor does the
    exit of an image's default command, such as a shell, once the service has a command of its own.
    """
    for task in replica_tasks(view, service):
        if _was_long_running(task):
            break
        if task.status.state is TaskState.COMPLETE and _is_same_kind(task.spec, service):
            return task
    return None


def last_job_step(view: View, service: Service) -> DeploymentStep | None:
    """Return the service's step in its newest release, if that release took the service for a job.

    This outlasts the tasks: failed runs push the one that completed out of the history.
    """
    own = (step for step in view.steps_about(service.spec.name) if step.object_id == service.id)
    step = max(own, key=lambda each: each.created_version, default=None)
    if step is None or step.service is None or not step.one_way or step.action is StepAction.CREATE:
        return None
    is_refuted = any(map(_was_long_running, replica_tasks(view, service)))
    return step if _is_same_kind(step.service.task_template, service) and not is_refuted else None


def run_time(task: Task) -> int:
    """Return for how many ns a task ran that has ended."""
    return task.updated_at - task.running_at if task.running_at else 0


def has_command(spec: TaskSpec) -> bool:
    """Return whether a spec replaces its image's command. Options alone are passed on to that command."""
    container = spec.container_spec or ContainerSpec()
    return bool(container.command) or not next(iter(container.args or ()), "-").startswith("-")


def _is_same_kind(earlier: TaskSpec, service: Service) -> bool:
    return has_command(earlier) or not has_command(service.spec.task_template)


def _was_long_running(task: Task) -> bool:
    return task.status.state is TaskState.SHUTDOWN and run_time(task) > LONG_RUN
