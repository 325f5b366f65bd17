"""A cluster that is restored on new machines forgets its former nodes, and waits for its data. Pure."""

from msgspec.structs import replace

from cluster.objects import Node, ReplicatedVolume, Task, Volume
from cluster.objects.restore import Restore
from cluster.states import TaskState
from manager.backup.file import Contents
from manager.store.transaction import Transaction


def on_new_machines(contents: Contents, restore: Restore, now: int) -> Contents:
    """Return the state without nodes, replicated volumes and unfinished tasks, and with a restore's record.

    A former node that still runs is refused, so no volume gets two writers. Jobs keep their ended tasks, and
    so don't run again.
    """
    view, cluster = contents.view, contents.cluster
    tx = Transaction(view)
    former = [node.id for node in view.all(Node)]
    for node_id in former:
        tx.delete(Node, node_id)
    for replicated in view.all(ReplicatedVolume):
        tx.delete(ReplicatedVolume, replicated.id)
    for volume in view.all(Volume):
        tx.update(replace(volume, publications=()))
    for task in view.all(Task):
        if task.job_iteration is None or task.status.state not in (TaskState.COMPLETE, TaskState.FAILED):
            tx.delete(Task, task.id)
    tx.update(replace(cluster, removed_nodes=(*cluster.removed_nodes, *former), restore=restore))
    return contents._replace(view=tx.commit(max(view.index, 1) + 1, now)[0])
