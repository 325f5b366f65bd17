"""A new version may rewrite a service's data. This says which services have data, and when they may. Pure."""

from collections.abc import Iterable

from cluster.extensions.readiness import readiness, ready_ports
from cluster.objects import Deployment, DeploymentStep, Service, Task
from cluster.objects.deployment import DeploymentStatus, RouteDoubt, StepKind, StepState
from cluster.states import TaskReason, TaskState, UpdateState
from cluster.values.cluster_images import is_cluster_image
from cluster.values.stack_label import DEFAULTS, STACK
from cluster.volumes.task_data import data_of, data_of_spec, is_declared
from manager.failover.awaited import on_down_node
from manager.store import View

_BACK = (UpdateState.ROLLBACK_STARTED, UpdateState.ROLLBACK_PAUSED, UpdateState.ROLLBACK_COMPLETED)


def is_back(service: Service) -> bool:
    """Return whether the service's last update was rolled back, or is being."""
    return service.update_status is not None and service.update_status.state in _BACK


def has_data(view: View, step: DeploymentStep) -> bool:
    """Return whether a step's service writes data that outlives its tasks.

    Data that is declared as shared does not count: two versions may use it at the same time.
    """
    spec, service = step.service, view.get(Service, step.object_id)
    if spec is None or service is None:
        return False
    if service.spec.mode.replicated_job is not None or service.spec.mode.global_job is not None:
        return False
    if any(mount.type == "cluster" and not mount.read_only for mount in spec.task_template.mounts):
        return True
    reported = (data for task in view.tasks_of_service(service.id) for data in data_of(task))
    image_volumes = (data for data in reported if data.mount is None)
    every = (*data_of_spec(service.id, spec), *image_volumes)
    return any(data.written and not is_declared(spec.labels, data) for data in every)


def is_database(view: View, step: DeploymentStep) -> bool:
    """Return whether a node has recognised a database server's files in the service's data."""
    return any(task.status.databases for task in view.tasks_of_service(step.object_id))


def has_embedded_database(view: View, step: DeploymentStep) -> bool:
    """Return whether a node has recognised a database without a server, such as SQLite, in that data."""
    return any(task.status.embedded_database for task in view.tasks_of_service(step.object_id))


def image_id(image: str) -> str:
    """Return an image's digest, or its name if it has none: one build may have a name for each service."""
    return image.rpartition("@")[2]


def new_image(step: DeploymentStep) -> str:
    """Return the `image_id` that a step gives its service; "" for other steps."""
    return image_id(step.service.task_template.image) if step.service else ""


def old_image_name(step: DeploymentStep) -> str:
    """Return the image that a step's service had before, even if it was removed since; or ""."""
    if step.before is None:
        return step.earlier_image
    return (step.before.last_good or step.before).spec.task_template.image


def old_image(step: DeploymentStep) -> str:
    """Return the `image_id` that a step's service had before, or ""."""
    return image_id(old_image_name(step))


def has_new_image(step: DeploymentStep) -> bool:
    """Return whether a step gives a service another image than it had."""
    return step.service is not None and old_image(step) not in ("", new_image(step))


def changes_image_on_data(view: View, step: DeploymentStep) -> bool:
    """Return whether a planned step runs another image on data that is there already."""
    return has_new_image(step) and (bool(step.earlier_image) or has_data(view, step))


def is_built(step: DeploymentStep) -> bool:
    """Return whether the service's image is built from the project's files."""
    return step.service is not None and is_cluster_image(step.service.task_template.image)


def upgrading_task(view: View, step: DeploymentStep) -> Task | None:
    """Return a task of the step's version that may be upgrading its data. No default timer stops it."""
    return _first_upgrading(view, step, view.tasks_of_service(step.object_id))


def awaited_upgrade(view: View, task: Task) -> str:
    """Return what a move waits for and how to end the wait, if this task takes part in an upgrade; or ""."""
    if task.desired_state.stops or DEFAULTS not in task.service_labels or on_down_node(view, task):
        return ""
    return _own_upgrade(view, task) or _running_migration(view, task)


def _running_migration(view: View, task: Task) -> str:
    """Describe the wait for a migration that this task runs, or that depends on the task's service."""
    releases = view.deployments_of(task.service_labels.get(STACK, ""))
    if not releases or task.status.state is not TaskState.RUNNING:
        return ""
    newest = max(releases, key=lambda each: each.number)
    for step in view.steps_of(newest.id):
        if not step.migration or task.service_name not in (step.name, *(wait.name for wait in step.waits)):
            continue
        runs = (run for run in view.tasks_of_service(step.object_id) if run.status.state is TaskState.RUNNING)
        if any(not run.desired_state.stops and not on_down_node(view, run) for run in runs):
            return f"migration {step.name} to finish. `shoal service rm {step.name}` stops it half-way"
    return ""


def _own_upgrade(view: View, task: Task) -> str:
    """Describe the wait for a new task that may be upgrading its own data."""
    if task.desired_state is not TaskState.RUNNING:
        return ""
    service, applied = view.get(Service, task.service_id), _last_applied(view, task)
    if service is None or applied is None:
        return ""
    release, step = applied
    is_doubted = release.status.active and release.doubted.get(service.id) is RouteDoubt.UPGRADING
    answers_errors = is_doubted and task.running
    if not (answers_errors or _first_upgrading(view, step, [task])):
        return ""
    command = _ending_command(release, service)
    name = f"{task.service_name}.{task.slot or task.node_id}"
    return command and (
        f"task {name}, which may be upgrading its data. `{command}` ends the wait, even in the middle of an "
        "upgrade"
    )


def _last_applied(view: View, task: Task) -> tuple[Deployment, DeploymentStep] | None:
    """Return the latest deployment that has come to a task's service, with its step."""
    releases = view.deployments_of(task.service_labels.get(STACK, ""))
    for release in sorted(releases, key=lambda each: each.number, reverse=True):
        for step in view.steps_of(release.id):
            if (
                step.object_id == task.service_id
                and step.state is not StepState.PENDING
                and not step.recorded
            ):
                return release, step
    return None


def _ending_command(release: Deployment, service: Service) -> str:
    """Return the command that takes a safe stack's unfinished change back; "" if there is no such change."""
    if release.status.active:
        goes_forward = release.rolls_back and not release.restores
        return f"shoal cancel --stack {release.stack}" if goes_forward else ""
    if release.rolls_back and release.status is DeploymentStatus.FAILED:  # it has left the task running
        return f"shoal rollback --stack {release.stack}"
    return f"shoal service rollback {service.spec.name}" if release.safe and service.updating else ""


def _first_upgrading(view: View, step: DeploymentStep, tasks: Iterable[Task]) -> Task | None:
    service = view.get(Service, step.object_id) if step.object_kind is StepKind.SERVICE else None
    if service is None or step.state is not StepState.APPLIED or is_back(service):
        return None
    if not (step.changed or service.updating):
        return None
    starting = (
        task
        for task in tasks
        if _is_starting(task) and not on_down_node(view, task) and _may_be_upgrading(step, task)
    )
    task = next(starting, None)
    return task if task is not None and has_data(view, step) else None


def _is_starting(task: Task) -> bool:
    """A prepared task that is told to run may have started before its node's report arrives."""
    is_prepared = task.status.state is TaskState.READY and not task.status.error
    return task.desired_state is TaskState.RUNNING and (
        is_prepared or task.status.state is TaskState.STARTING
    )


def _may_be_upgrading(step: DeploymentStep, task: Task) -> bool:
    """Most programs upgrade their data before they listen. One that answers an HTTP check is past that."""
    if task.status.confined:  # a database's entrypoint runs a temporary server on loopback
        return may_upgrade_while_listening(step)
    reason, check = task.status.reason, readiness(task.service_labels)
    served = task.expectation.served if task.expectation else None
    has_ports = bool(ready_ports(task.service_labels) or (served and served.ports))
    # A node reports a failing check only once the awaited ports listen.
    listens = has_ports and reason in (TaskReason.UNHEALTHY, TaskReason.NOT_READY)
    if not listens:
        return True
    answers_http = reason == TaskReason.NOT_READY and not (check and check.command)
    return not answers_http and may_upgrade_while_listening(step)


def may_upgrade_while_listening(step: DeploymentStep) -> bool:
    """Some servers listen at once, and are unhealthy or answer 503 until their data is upgraded. That is
    expected of a newly pulled image. Of the project's own build, it is far more likely a bad release."""
    return has_new_image(step) and not is_built(step)
