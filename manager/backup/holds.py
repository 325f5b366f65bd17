"""Stops services while a restore replaces their data, and then moves them to the restored data. Pure.

Moving a service updates its tasks and its *data claims*. A claim records which node has a replica's data.
"""

from collections.abc import Collection, Iterable, Iterator

from msgspec.structs import replace

from cluster.objects import DataClaim, Node, Service, Task
from cluster.objects.data_claim import DataMark, next_generation, slot_name
from cluster.objects.restore import Restore, RestoreStep, StepKind
from cluster.spec import RestartPolicy
from cluster.states import NodeState, RestartCondition, TaskState
from cluster.volumes.holdings import holdings
from cluster.volumes.local_data import local_names
from manager.data import host_names
from manager.data.claims import abandon, installed, relocate
from manager.data.copies import Copies
from manager.data.marks import known_marks, new_identity, successor_mark
from manager.data.node_names import names_in
from manager.data.stop_order import still_needed
from manager.store import Transaction, View


def _tasks(view: View, name: str) -> list[Task]:
    service = view.by_name(Service, name)
    return list(view.tasks_of_service(service.id)) if service is not None else []


def _placed(task: Task) -> bool:
    return task.status.state >= TaskState.ASSIGNED and not task.status.state.terminal


def stopped(view: View, name: str, restore: Restore) -> Iterator[Task]:
    """Yield the tasks of the service `name`, updated so that they stop for the restore.

    The tasks' replacements wait until the data is restored. The services that the restore stops
    (`restore.held`) stop in dependency order: a task is skipped while an unfinished task of those services
    depends on it. A later call stops the skipped task.
    """
    tasks, because = _tasks(view, name), f"{restore.subject} is restored from backup {restore.backup}"
    because = because if restore.backup else f"{restore.title} is under way"
    live = [task for task in tasks if _placed(task) and not task.desired_state.stops]
    needed = still_needed(view, _unfinished_tasks(view, restore.held)) if live else set()
    live = [task for task in live if task.id not in needed]
    # A slot whose task is never restarted is filled again only if it has no tasks at all.
    anew = {task.slot_key for task in live if not _restarts(task)}
    for task in tasks:
        if task.slot_key in anew and task.desired_state < TaskState.REMOVE:
            yield replace(task, desired_state=TaskState.REMOVE, stopped_because=because)
        elif task in live:
            yield replace(task, desired_state=TaskState.SHUTDOWN, stopped_because=because)


def _restarts(task: Task) -> bool:
    return (task.spec.restart_policy or RestartPolicy()).condition != RestartCondition.NONE


def still_running(view: View, restore: Restore) -> list[str]:
    """Return the names of the services that the restore must stop, and that still have an unfinished task.

    Tasks on nodes that are down do not count.
    """
    return [name for name in sorted(restore.held) if any(_unfinished_tasks(view, [name]))]


def _unfinished_tasks(view: View, names: Iterable[str]) -> Iterator[Task]:
    for name in names:
        for task in filter(_placed, _tasks(view, name)):
            node = view.get(Node, task.node_id)
            if node is not None and node.status.state is not NodeState.DOWN:
                yield task


def directed(view: View, name: str, restore: Restore) -> Iterator[Task]:
    """Yield the service's unassigned tasks, updated to run on the node where their volumes were restored."""
    written = [step for step in restore.steps if step.node_id and not step.target]
    taken = {host for slot, host in restore.homes.items() if slot.rpartition(".")[0] == name}
    for task in _tasks(view, name):
        if task.node_id or task.desired_state.stops or not task.slot:
            continue
        steps = [step for step in written if step.name in local_names(task, view.get(Node, step.node_id))]
        home = restore.homes.get(f"{name}.{task.slot}")
        steps = [step for step in steps if home in (None, step.host) or step.host not in taken]
        steps.sort(key=lambda step: (step.host != home, step.node_id != task.data_node))
        if steps and (node_id := steps[0].node_id) != task.data_node:
            yield replace(task, data_node=node_id, data_history=(node_id,), given_up=None)


def follow_claims(tx: Transaction, before: Restore | None, after: Restore | None) -> None:
    """Update the records of where replicas' data is (data claims) for the volumes that were just restored.

    `before` and `after` are two successive states of the restore. A volume was just restored if its step has
    a `node_id` in `after`, but had none in `before`. The volume's claims are pointed at that node.
    """
    if after is None:
        return
    written = {(step.name, step.host) for step in (before.steps if before else ()) if step.node_id}
    for step in after.steps:
        node = tx.get(Node, step.node_id)
        if node is None or (step.name, step.host) in written:
            continue
        name = step.target or step.name
        twins = [each for each in after.steps if each.kind is StepKind.VOLUME and each.name == step.name]
        claims = _claims_for(tx, step, after, alone=len(twins) == 1)
        # Other replicas that share the replaced copy move to the restored copy too.
        for old in sorted({each.node_id for each in claims} - {each.node_id for each in twins} - {""}):
            former = tx.get(Node, old)
            if former is None or former.status.state is NodeState.DOWN:
                abandon(tx, name, old, node.id)
            else:
                relocate(tx, name, old, node.id)
        for claim in (*claims, *step.claims):
            _point_claim_at(tx, claim, node)
        installed(tx, name, node.id, holdings(node)[name].mark)  # a step ends only once its copy is reported


def restored_mark(view: View, name: str, node_id: str, origin: str, now: int) -> DataMark | None:
    """Return the mark for the copy of volume `name` that a restore is about to write on node `node_id`.

    A mark is the label by which the managers recognize a replica's data. Return None if no restore is in
    progress, the node does not support marks, or the managers do not track the volume as a replica's data.

    `origin` is the node from which the backup read the volume. If several nodes each had a volume of that
    name, `origin` tells which of those volumes is being restored.
    """
    restore = cluster.restore if (cluster := view.cluster()) else None
    if restore is None or not holdings(view.get(Node, node_id)).keeps_marks:
        return None
    twins = [
        step for step in restore.steps if step.kind is StepKind.VOLUME and (step.target or step.name) == name
    ]
    alone = len(twins) == 1
    claims = [
        claim
        for step in twins
        if alone or step.host == origin
        for claim in (*_claims_for(view, step, restore, alone=alone), *step.claims)
        if claim.source == name  # a copy under another name is other data
    ]
    claimed, known = [claim.mark for claim in claims if claim.mark], known_marks(view, name)
    if not claims and not known:
        return None
    if alone and not claimed:
        return successor_mark(view, name, node_id, now)
    generation = next_generation([*claimed, *known], now)
    identity = claimed[0].identity if claimed else new_identity(name, f"{node_id}:{generation}")
    return DataMark(identity=identity, generation=generation, used_at=generation)


def follow_host_names(tx: Transaction, before: Restore | None, after: Restore | None) -> None:
    """Give replicas back the container host names that they had when they wrote the restored data.

    `before` and `after` are two successive states of the restore. Only steps that differ between them are
    considered.
    """
    earlier = before.steps if before else ()
    for step in after.steps if after else ():
        if not step.host_names or step in earlier:
            continue
        if (
            step.kind is StepKind.STACK and not step.done
        ):  # a service that is made anew may find its bound folders
            names = step.host_names.items()
            new = {key: name for key, name in names if not tx.by_name(Service, host_names.service_of(key))}
            host_names.record(tx, new)
        elif step.kind is StepKind.VOLUME and step.done:
            host_names.record(tx, dict(_restored_names(tx, step)))


def _restored_names(view: View, step: RestoreStep) -> Iterator[tuple[str, str]]:
    """Yield (replica, container host name) for the replicas that use a restored volume.

    A global service's replica is named after its node. So the replica on the volume's former node is yielded
    under the name of the node that received the volume, and the service's other replicas are omitted.
    """
    node = view.get(Node, step.node_id)
    for replica, name in step.host_names.items():
        service, is_global, host = replica.partition(host_names.ON_HOST)
        if not is_global:
            yield replica, name
        elif host == step.host and node is not None:
            yield f"{service}{host_names.ON_HOST}{node.description.hostname}", name


def _claims_for(view: View, step: RestoreStep, restore: Restore, *, alone: bool) -> list[DataClaim]:
    """Return the existing data claims of the replicas that are to use the volume which `step` restores.

    `alone` means that no other step restores a volume of the same name.
    """
    claims = list(view.claims_on(step.target or step.name))
    own = [each for each in claims if restore.homes.get(slot_name(each.service_name, each.slot)) == step.host]
    if own or not alone:
        return own
    several = len({each.node_id for each in claims} - {""}) > 1  # nodes each have their own
    return [each for each in claims if not several or step.host in (each.hostname, each.node_id)]


def _point_claim_at(tx: Transaction, claim: DataClaim, node: Node) -> None:
    stored = tx.get(DataClaim, claim.id)
    left = dict.fromkeys((*stored.abandoned, stored.node_id) if stored else ())
    pointed = replace(
        stored or claim,
        node_id=node.id,
        hostname=node.display_name,
        address=node.status.address,
        unconfirmed=(),
        used=claim.used,
        abandoned=tuple(id for id in left if id not in ("", node.id)),
    )
    if pointed != stored:
        tx.update(pointed) if stored else tx.create(pointed)


def homes(view: View, by_id: Collection[str] = ()) -> dict[str, str]:
    """Return {"SERVICE.SLOT": name of the node that has this replica's local volumes}.

    Nodes in `by_id` are named by id instead of by hostname (`names_in`).
    """
    named, copies = names_in(view, by_id), Copies(view).slots.items()
    return {slot: named[node_id] for (_, node_id), slots in copies if node_id in named for slot in slots}
