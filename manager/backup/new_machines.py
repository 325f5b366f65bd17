"""Prepares a backed-up state for a restore on new machines. Pure.

It removes the former nodes, and makes services wait for their data.
"""

from msgspec.structs import replace

from cluster.databases.dumps import dump_command
from cluster.extensions.backup import excludes
from cluster.objects import DataClaim, Node, ReplicatedVolume, Service, Task, Volume
from cluster.objects.restore import Restore, StepKind
from cluster.states import TaskState
from cluster.volumes.task_data import data_of_spec
from manager.backup.file import Contents
from manager.store import View
from manager.store.transaction import Transaction


def on_new_machines(contents: Contents, restore: Restore, now: int) -> Contents:
    """Return the backed-up state without nodes, replicated volumes and tasks, and with `restore` in progress.

    The former nodes are listed as removed, so one that still runs cannot rejoin and become a volume's second
    writer. Only the completed and failed tasks of jobs remain, so that the jobs do not run again.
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
    loaders = {step.name for step in restore.steps if step.kind is StepKind.EMPTY}
    for claim in view.all(DataClaim):
        if all(_is_excluded(view, each, loaders) for each in view.claims_on(claim.source)):
            tx.delete(DataClaim, claim.id)  # no restore will bring its volume
    tx.update(replace(cluster, removed_nodes=(*cluster.removed_nodes, *former), restore=restore))
    return contents._replace(view=tx.commit(max(view.index, 1) + 1, now)[0])


def _is_excluded(view: View, claim: DataClaim, loaders: set[str]) -> bool:
    """Return whether the volume in `claim` is excluded from backups, so its service may start without it.

    A service with a dump command must still wait for its data, so the result for it is False. The exception
    is the `loaders`: the services that must start with an empty volume, in order to load their dump.
    """
    service = view.by_name(Service, claim.service_name)
    if (
        service is None
        or claim.is_folder
        or (dump_command(service.spec) and claim.service_name not in loaders)
    ):
        return False
    mounted = data_of_spec(service.id, service.spec, claim.slot)
    return any(
        each.source == claim.source and each.mount and excludes(service.spec, each.mount) for each in mounted
    )
