"""Decides which files a slot's next task takes over. Pure. `cluster.extensions.keep_files` has the terms."""

from collections.abc import Collection, Sequence

from msgspec.structs import replace

from cluster.extensions.keep_files import RESTART_STEP, files_id, is_keeping, keeps_files
from cluster.extensions.options import Labels
from cluster.extensions.secret_env import stored_variables
from cluster.extensions.storage.writable_configs import SEED
from cluster.objects import Node, Service, Task
from cluster.spec import ContainerSpec, FileTarget, ServiceSpec, TaskSpec
from cluster.volumes.local_data import started
from manager.orchestrator.snapshot import ServiceSnapshot, Slot
from manager.store.tables import stack_of
from manager.task_versions import dirty, same_version


def with_files(new: Task, snapshot: ServiceSnapshot, slot: Slot, beside: Collection[Task] = ()) -> Task:
    """Return a slot's new task with its predecessor's files, if it may have them.

    Args:
        beside: the tasks that go on running when the new task starts. They still need their files.
    """
    if not is_keeping(new):
        return new

    def fits(task: Task) -> bool:
        return would_keep(snapshot.service, task, snapshot.nodes.get(task.node_id))

    # A rollback looks past the version that it undoes, so that a failed release costs no files.
    goes_back = snapshot.rolls_back or _is_stack_rolled_back(snapshot)
    source = last_run([task for task in slot.tasks if not goes_back or fits(task)])
    if source is None or not fits(source) or any(task.id == source.id for task in beside):
        return new
    return replace(new, files_of=files_id(source), ran_on=source.node_id)


def _is_stack_rolled_back(snapshot: ServiceSnapshot) -> bool:
    """Return whether `shoal rollback` is at work on the service's stack. It writes ordinary updates."""
    view, stack = snapshot.factory.view, stack_of(snapshot.service)
    releases = view.active_deployments() if view is not None else ()
    return any(each.stack == stack and each.policy.is_rollback for each in releases)


def would_keep(service: Service, task: Task, node: Node | None) -> bool:
    """Return whether a task's successor on the same node would get the task's files."""
    return node is not None and is_same_container(service, task, node)


def is_same_container(service: Service, task: Task, node: Node | None) -> bool:
    """Return whether a service keeps its files, and differs from a task at most by what a restart changes."""
    restarted = _after_restart(task.spec, task.service_labels, service.spec)
    if restarted is None or task.job_iteration is not None:
        return False
    spec, labels = restarted
    return not dirty(service, replace(task, spec=spec, service_labels=labels, spec_version=0), node)


def is_restart(old: ServiceSpec, new: ServiceSpec) -> bool:
    """Return whether the tasks of a new spec take over the files of the old spec's tasks."""
    if (restarted := _after_restart(old.task_template, old.labels, new)) is None:
        return False
    spec, labels = restarted
    return same_version(replace(old, task_template=spec, labels=labels), new)


def _after_restart(old: TaskSpec, labels: Labels, new: ServiceSpec) -> tuple[TaskSpec, dict[str, str]] | None:
    """Return a task's spec and labels with a service's count of restarts, and with its secrets and configs.

    Compose mounts such files from the host, so new content needs no new container. Nor do more or fewer files
    in a writable bound folder, which are copied into a volume. A secret that is also a variable counts as a
    setting. Returns None if the service asks for fresh containers.
    """
    wanted = new.task_template
    if not keeps_files(new.labels) or (wanted.force_update - old.force_update) % RESTART_STEP:
        return None
    if old.image != wanted.image:  # most releases end here, before the costlier comparisons
        return None
    has, asked = old.container_spec or ContainerSpec(), wanted.container_spec or ContainerSpec()
    if _mounted(has, labels) != _mounted(asked, new.labels) or _variables(new, has) != _variables(new, asked):
        return None
    container = replace(has, secrets=asked.secrets, configs=asked.configs)
    seeded = {key: value for key, value in (labels or {}).items() if key != SEED.label}
    seeded |= {key: value for key, value in (new.labels or {}).items() if key == SEED.label}
    return replace(old, force_update=wanted.force_update, container_spec=container), seeded


def _mounted(container: ContainerSpec, labels: Labels) -> list[list[FileTarget | None]]:
    """Return where the secrets are mounted, and where the configs are that are not copied into a volume."""
    seeds = set(SEED.get(labels) or ())
    configs = (each.file for each in container.configs or ())
    return [
        [each.file for each in container.secrets or ()],
        [file for file in configs if file is None or file.name not in seeds],
    ]


def _variables(service: ServiceSpec, container: ContainerSpec) -> dict[str, str]:
    return {name: each.secret_id for name, each in stored_variables(service.labels, container).items()}


def is_being_restarted(snapshot: ServiceSnapshot) -> bool:
    """Return whether a task that has not ended must stop first, so that its successor gets its files.

    New content of a mounted file is worth that gap only if the task has written files of its own. Otherwise a
    start-first update keeps its promise: a proxy with a broken configuration never takes the old one's place.
    """
    service = snapshot.service
    return keeps_files(service.spec.labels) and any(
        not task.status.state.terminal
        and (task.spec.force_update != service.spec.task_template.force_update or has_own_files(task))
        and snapshot.dirty(task)
        and would_keep(service, task, snapshot.nodes.get(task.node_id))
        for task in snapshot.tasks
    )


def has_own_files(task: Task) -> bool:
    """Return whether a task's node has found files outside its volumes that are worth keeping."""
    return bool(task.status.loose_files or task.status.loose_databases)


def last_run(tasks: Sequence[Task]) -> Task | None:
    """Return the task whose container has run last, among a slot's tasks, which are given oldest first."""
    ran = [task for task in tasks if _has_run(task)]
    if tasks and not _has_run(newest := tasks[-1]) and newest.files_of:
        ran = [task for task in ran if files_id(task) == newest.files_of] or ran
    last = None
    for task in ran:
        if last is None or not _outlasts(last, task):
            last = task
    return last


def _has_run(task: Task) -> bool:
    """A task that was stopped before it became ready has only its container's status to show for its run."""
    return started(task) or task.status.container is not None


def _outlasts(older: Task, newer: Task) -> bool:
    """Return whether a task has served on after a newer one, as it does when a start-first update fails.

    An evicted task's end may be reported late, when its node is back, and so proves nothing.
    """
    if not newer.desired_state.stops:
        return False
    return not older.desired_state.stops or (older.version > newer.version and not older.evicted)
