"""Tells which steps of a deployment touch data, and which tasks may be upgrading their data now. Pure.

A new version of a program may convert its files when it starts. Stopping it half-way can corrupt them, and
the old version may be unable to read them afterwards.
"""

from collections.abc import Sequence

from cluster.extensions.readiness import readiness, ready_ports
from cluster.extensions.role import ROLE, Role
from cluster.extensions.storage.data import is_guarded
from cluster.objects import Deployment, DeploymentStep, Service, Task
from cluster.objects.deployment import RouteDoubt, StepAction, StepKind, StepState
from cluster.states import TaskReason, TaskState, UpdateState
from cluster.values.cluster_images import is_cluster_image
from cluster.values.stack_label import DEFAULTS, STACK
from cluster.volumes.task_data import data_of, data_of_spec
from manager.data.first_starts import FirstStart, first_set_up, first_start
from manager.failover.awaited import on_down_node
from manager.profile import DataKind, profile
from manager.profile.data import written_data
from manager.store import View
from manager.task_versions import image_id, same_version

_BACK = (UpdateState.ROLLBACK_STARTED, UpdateState.ROLLBACK_PAUSED, UpdateState.ROLLBACK_COMPLETED)


def is_back(service: Service) -> bool:
    """Return whether the service's last update has been rolled back, or is being rolled back."""
    return service.update_status is not None and service.update_status.state in _BACK


def data_of_step(view: View, step: DeploymentStep, *, with_shared: bool = False) -> set[str]:
    """Return the volume names and host paths that the service of a deployment step writes.

    Data that the label `shoal.data.shared` lists is included only with `with_shared`. For a step that removes
    a service, the spec from before the removal is used.
    """
    spec = step.service or (step.before.spec if step.before else None)
    return written_data(view, step.object_id, spec, with_shared=with_shared) if spec else set()


def has_data(view: View, step: DeploymentStep) -> bool:
    """Return whether a step's service exists, and writes a volume or folder that is not shared."""
    exists = step.service is not None and view.get(Service, step.object_id) is not None
    return exists and bool(data_of_step(view, step))


def data_kind(view: View, step: DeploymentStep) -> DataKind:
    """Return the kind of data that a step's service has, such as DATABASE; NONE if there is no service."""
    service = view.get(Service, step.object_id)
    return profile(view, service).data if service else DataKind.NONE


def is_database(view: View, step: DeploymentStep) -> bool:
    """Return whether a step's service is a database server with data."""
    return data_kind(view, step) is DataKind.DATABASE


def new_image(step: DeploymentStep) -> str:
    """Return the id of the image that a step gives its service, or "" if the step has no service spec."""
    return image_id(step.service.task_template.image) if step.service else ""


def old_image_name(step: DeploymentStep) -> str:
    """Return the image that a step's service had before the step, or "" if it had none.

    For a service that was removed and is now created again, this is its image before the removal.
    """
    if step.before is None:
        return step.earlier_image
    return (step.before.last_good or step.before).spec.task_template.image


def old_image(step: DeploymentStep) -> str:
    """Return the id of the image that a step's service had before the step, or "" if it had none."""
    return image_id(old_image_name(step))


def has_new_image(step: DeploymentStep) -> bool:
    """Return whether a step changes its service's image. A service's first image is not a change."""
    return step.service is not None and old_image(step) not in ("", new_image(step))


def replaced_volumes(view: View, step: DeploymentStep) -> list[str]:
    """Return the volumes and folders that a step has mounted in place of others at the same container path.

    For example, the result is ["new"] if the mount `old:/data` became `new:/data`. A volume or folder is
    listed only once a task has run with write access to it. A service without the data guard has none.
    """
    if step.before is None or step.service is None or not step.since or not is_guarded(step.service.labels):
        return []
    earlier = data_of_spec(step.object_id, step.before.spec)
    sources = {each.mount.target: each.mount.source for each in earlier if each.mount and each.written}
    tasks = view.tasks_of_service(step.object_id) if sources else ()
    ran = (task for task in tasks if task.running_at and task.created_version > step.created_version)
    return sorted(
        {
            data.source
            for task in ran
            for data in data_of(task)
            if data.written and data.mount and data.mount.target in sources
            if data.mount.source != sources[data.mount.target]
        }
    )


def is_built(step: DeploymentStep) -> bool:
    """Return whether the service's image is built from the project's files."""
    return step.service is not None and is_cluster_image(step.service.task_template.image)


def upgrading_task(view: View, step: DeploymentStep) -> Task | None:
    """Return a starting task of a step's service that may be upgrading its data, or None.

    Only a step in the state APPLIED can have one. A deployment's default timeouts do not stop such a task.
    """
    service = view.get(Service, step.object_id) if step.object_kind is StepKind.SERVICE else None
    if service is None or step.state is not StepState.APPLIED or is_back(service):
        return None
    if not (step.changed or service.updating):
        return None
    is_first_start = step.action is StepAction.CREATE and not is_built(step)
    while_listening = is_first_start or may_upgrade_while_listening(view, step)
    for task in view.tasks_of_service(service.id):
        if _may_be_upgrading(task, while_listening=while_listening) and not on_down_node(view, task):
            return task if has_data(view, step) else None
    return None


def steps_setting_up(view: View, release: Deployment) -> list[DeploymentStep]:
    """Return the steps of a stack's first deployment whose tasks may still be setting up their data."""
    if not (release.policy.protects_setup and release.status.active):
        return []
    return [step for step in view.steps_of(release.id) if _is_working_on_data(view, step)]


def interruption_warnings(view: View, after: View, steps: Sequence[DeploymentStep], now: int) -> list[str]:
    """Return a warning for each planned step that would replace a task which is still at work.

    Such a task is running a job, or may be setting up or upgrading its data. `view` is the present state, and
    `after` is the state with the plan's changes applied.
    """
    replacing = (
        step
        for step in steps
        if step.changed and step.before and step.service and DEFAULTS in (step.service.labels or ())
        if not same_version(step.before.spec, step.service)
    )
    return [text for step in replacing if (text := _interruption(view, after, step, now))]


def _interruption(view: View, after: View, step: DeploymentStep, now: int) -> str:
    tasks, logs = view.tasks_of_service(step.object_id), f"`shoal service logs {step.name}`"
    if any(first_set_up(after, task, now) for task in tasks):
        return (
            f"service {step.name} may still be setting up its data, so its task is replaced only once it "
            f"listens. Check its progress with {logs}"
        )
    if step.one_way and any(task.running and task.job_iteration is None for task in tasks):
        return f"job {step.name} is still running, and this deployment interrupts it. See {logs}"
    if not _is_working_on_data(view, step):
        return ""
    return (
        f"service {step.name} is still starting, and may be setting up or upgrading its data. Replacing its "
        f"task now can damage the data. Check its progress with {logs}"
    )


def _is_working_on_data(view: View, step: DeploymentStep) -> bool:
    tasks = view.tasks_of_service(step.object_id)
    return any(_own_upgrade(view, task) and not on_down_node(view, task) for task in tasks)


def awaited_upgrade(view: View, task: Task) -> str:
    """Return why this task must not be stopped yet to move it to another node, or "" if it may stop.

    The move waits while the task may be setting up or upgrading its data, runs a migration or job, or is
    needed by a running migration or job. The text follows "waits for", and includes a command that ends the
    wait.
    """
    if task.desired_state.stops or DEFAULTS not in task.service_labels or on_down_node(view, task):
        return ""
    return _own_upgrade(view, task) or _running_migration(view, task)


def _running_migration(view: View, task: Task) -> str:
    """Return a phrase that names a running migration or job for which `task` must keep running, or "".

    The migration or job is either the task's own service, or depends on that service. The phrase follows
    "waits for", and includes a command that ends the wait.
    """
    releases = view.deployments_of(task.service_labels.get(STACK, ""))
    if not releases or task.status.state is not TaskState.RUNNING:
        return ""
    newest = max(releases, key=lambda each: each.number)
    for step in view.steps_of(newest.id):
        if task.service_name not in (step.name, *(wait.name for wait in step.waits)):
            continue
        service = view.get(Service, step.object_id)
        known = profile(view, service) if service and not step.migration else None
        is_inferred = known is not None and known.is_job and not known.has_job_mode
        if not (step.migration or is_inferred):
            continue
        runs = (run for run in view.tasks_of_service(step.object_id) if run.status.state is TaskState.RUNNING)
        if not any(not run.desired_state.stops and not on_down_node(view, run) for run in runs):
            continue
        if is_inferred:
            return (
                f"job {step.name} to finish. To stop waiting, run `shoal service update --detach "
                f"--label-add {ROLE.label}={Role.WORKER} {step.name}`"
            )
        return (
            f"migration {step.name} to finish. To interrupt the migration, run `shoal service rm {step.name}`"
        )
    return ""


def _own_upgrade(view: View, task: Task) -> str:
    """Return a phrase saying that `task` may be setting up or upgrading its data, or "" if it is not.

    The phrase follows "waits for", and includes a command that ends the wait. A task may upgrade its data at
    any start, not only at one caused by a deployment.
    """
    service = view.get(Service, task.service_id)
    if service is None or task.one_off is not None:
        return ""
    if task.spec.force_update < service.spec.task_template.force_update:  # somebody has ended the wait
        return ""
    is_busy = (
        _may_be_upgrading(task, while_listening=True)
        or _is_unavailable_by_route(view, task)
        or first_start(view, task) is FirstStart.UNFINISHED
    )
    if not is_busy or not profile(view, service).written:
        return ""
    return (
        f"task {task.service_name}.{task.slot or task.node_id}, which may be setting up or upgrading its "
        "data. To stop waiting and interrupt the task, run `shoal service update --force --detach "
        f"{service.spec.name}`"
    )


def _is_unavailable_by_route(view: View, task: Task) -> bool:
    doubts = (release.doubted.get(task.service_id) for release in view.active_deployments())
    return task.running and RouteDoubt.UPGRADING in doubts


def _is_starting(task: Task) -> bool:
    """Return whether a task that should run is starting.

    A task in the state READY counts too, because its node may have started it and not reported that yet.
    """
    is_prepared = task.status.state is TaskState.READY and not task.status.error
    return task.desired_state is TaskState.RUNNING and (
        is_prepared or task.status.state is TaskState.STARTING
    )


def _may_be_upgrading(task: Task, *, while_listening: bool) -> bool:
    """Return whether a task is starting, and has not yet shown that any upgrade of its data is over.

    Most programs upgrade their data before they listen, so an open port normally shows that the upgrade is
    over. Pass `while_listening` for a program that may upgrade with its port open: only an answer to its HTTP
    readiness check then counts.
    """
    if not _is_starting(task):
        return False
    if task.status.confined:  # a database's entrypoint runs a temporary server on loopback
        return while_listening
    reason, check = task.status.reason, readiness(task.service_labels)
    served = task.expectation.served if task.expectation else None
    has_ports = bool(ready_ports(task.service_labels) or (served and served.ports))
    # A node reports a failing check only once the awaited ports listen.
    listens = has_ports and reason in (TaskReason.UNHEALTHY, TaskReason.NOT_READY)
    if not listens:
        return True
    answers_http = reason == TaskReason.NOT_READY and not (check and check.command)
    return not answers_http and while_listening


def may_upgrade_while_listening(view: View, step: DeploymentStep) -> bool:
    """Return whether a step's task may still be upgrading its data although its port is open.

    The result is True if the step changes the image of one of these:

    - A third-party program, meaning that the image is not built from the project's files.
    - A database server, even with a built image, since projects often rebuild one to add an extension.

    Such programs may listen as soon as they start, and be unhealthy or answer 503 until their data is
    upgraded. In the project's own program, the same symptoms are far more likely to mean a faulty release.
    """
    return has_new_image(step) and (not is_built(step) or is_database(view, step))
