"""Writes the records of replicated volumes, for the handlers of nodes' requests."""

from collections.abc import Callable

from cluster.errors import Conflict
from cluster.objects import ReplicatedVolume, Task
from cluster.rbac import Caller
from cluster.volumes.replicated import Use, Wanted, volumes_of
from manager.api.access import Access
from manager.rbac import record_own
from manager.store import Transaction, View


async def change(
    access: Access, name: str, changed: Callable[[Transaction, ReplicatedVolume], ReplicatedVolume]
) -> None:
    """Write a change of a volume's record, if there is one."""

    def write(tx: Transaction) -> None:
        if (known := tx.get(ReplicatedVolume, name)) is not None:
            put(tx, known, changed(tx, known))

    await access.store.update_retrying(write)


def put(
    tx: Transaction, before: ReplicatedVolume | None, after: ReplicatedVolume, *, by: Caller | None = None
) -> None:
    """Write a record if it has changed; `by`: the user under whose name the audit log tells of it."""
    if before is None:
        tx.create(after)
    elif after != before:
        tx.update(after)
        if by is not None:
            record_own(tx, before, after, by)


def asking_task(view: View, node_id: str, asked: Use) -> tuple[Task, Wanted]:
    """Return the task for which a node asks, and its options. Raises Conflict if it is not to run there."""
    task = view.get(Task, asked.task_id)
    wants = volumes_of(task).get(asked.volume) if task is not None and task.node_id == node_id else None
    if task is None or wants is None or task.desired_state.stops or task.status.state.terminal:
        raise Conflict(f"task {asked.task_id} is not to use volume {asked.volume} on this node")
    return task, wants
