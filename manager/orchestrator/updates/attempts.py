"""What the tasks of one slot show about an update: whether the slot still needs it, and how far it has come.

`since` is always the version of the store at which the update started.
"""

from cluster.extensions.task_ends import RESTARTS_LOST
from cluster.objects import Task
from cluster.spec import UpdateConfig
from cluster.states import TaskReason, TaskState
from manager.orchestrator.missing_paths import tries_elsewhere
from manager.orchestrator.snapshot import ServiceSnapshot, Slot


def is_outdated(snapshot: ServiceSnapshot, slot: Slot) -> bool:
    """Return whether a task of the slot (its last one, if all have ended) differs from the spec."""
    tasks = slot.runnable or (slot.newest,)
    return any(snapshot.dirty(task) for task in tasks)


def attempts_in(snapshot: ServiceSnapshot, slot: Slot, since: int) -> list[Task]:
    """Return the up-to-date tasks that this update has put into the slot, oldest first."""
    if snapshot.service.last_good is not None:  # a slot that returned to the good version begins anew
        since = max([since, *(task.created_version for task in slot.tasks if snapshot.dirty(task))])
    made = [task for task in slot.tasks if task.created_version > since and not snapshot.dirty(task)]
    made = [task for task in made if not tries_elsewhere(snapshot, task)]
    if RESTARTS_LOST.get(snapshot.service.spec.labels):  # a reboot says nothing about the new version
        return [task for task in made if task.status.reason != TaskReason.LOST]
    return made


def under_way_until(snapshot: ServiceSnapshot, slot: Slot, since: int, config: UpdateConfig) -> int | None:
    """Return the time (ns) until which the slot counts as under way.

    Returns 0 if the slot is not under way, and None while its new task has neither started nor failed.
    """
    attempts = attempts_in(snapshot, slot, since)
    if not attempts:
        # An earlier update to the same spec, overtaken by others, may have left its task on the way. (The
        # restart supervisor's tasks count restarts; they hold no update up.)
        newest = slot.newest
        left = len(slot.tasks) > 1 and newest in slot.runnable and not newest.restarts.count
        coming = newest.status.state < TaskState.RUNNING and not snapshot.dirty(newest)
        return None if left and coming else 0
    first = attempts[0]
    if first.status.state < TaskState.RUNNING and not first.desired_state.stops:
        return None
    began = first.running_at or first.updated_at
    return began + config.delay if config.delay else 0
