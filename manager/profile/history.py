"""Reads from a service's tasks where its program has listened, and whether it ends by itself. Pure."""

from collections import Counter

from msgspec.structs import replace

from cluster.objects import Service, Task
from cluster.objects.service import Served
from cluster.seams import SECOND
from cluster.spec import ContainerSpec, TaskSpec
from cluster.states import TaskState
from cluster.values.stack_label import STACK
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
    if status.served is None:  # plain stacks report only the outer ports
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
    """Return the newest task that has exited with 0.

    The exit of an image's default command, such as a shell, does not count once the service has a command.
    """
    completed = (task for task in replica_tasks(view, service) if task.status.state is TaskState.COMPLETE)
    return next((task for task in completed if _is_same_kind(task.spec, service)), None)


def was_released_as_job(view: View, service: Service) -> bool:
    """Return whether the newest release of a service of this name took it for a job.

    This outlasts the tasks, which go with `compose down`, or when failed runs fill the history.
    """
    step = max(view.steps_about(service.spec.name), key=lambda each: each.created_version, default=None)
    if step is None or step.service is None or not step.one_way:
        return False
    return _is_same_kind(step.service.task_template, service)


def keeps_running(view: View, service: Service) -> bool:
    """Return whether a service behaves as a worker does, although a task may once have exited with 0.

    That needs a run since the last exit that did not end by itself. One such run is no proof, because users
    interrupt jobs too. So it must have been long, or have happened before. The run that a deployment is
    watching does not count yet.
    """
    releases = view.deployments_of((service.spec.labels or {}).get(STACK, ""))
    watched = min((each.created_version for each in releases if each.status.active), default=view.index)
    tasks = [
        task for task in replica_tasks(view, service) if task.running_at and task.created_version <= watched
    ]
    unfinished = [task for task in tasks if task.status.state in (TaskState.RUNNING, TaskState.SHUTDOWN)]
    done = last_completion(view, service)
    later = [task for task in unfinished if done is None or task.created_version > done.created_version]
    runs = Counter(task.slot_key for task in unfinished)
    is_repeated = any(runs[task.slot_key] > 1 for task in later)
    return is_repeated or any(task.status.state.terminal and run_time(task) > LONG_RUN for task in later)


def run_time(task: Task) -> int:
    """Return for how many ns a task ran that has ended."""
    return task.updated_at - task.running_at if task.running_at else 0


def has_command(spec: TaskSpec) -> bool:
    """Return whether a spec replaces its image's command. Options alone are passed on to that command."""
    container = spec.container_spec or ContainerSpec()
    return bool(container.command) or not next(iter(container.args or ()), "-").startswith("-")


def _is_same_kind(earlier: TaskSpec, service: Service) -> bool:
    return has_command(earlier) or not has_command(service.spec.task_template)
