"""These functions answer a task that asks for a sync volume. Pure."""

from msgspec.structs import replace

from cluster.objects import Node, ReplicatedVolume, Task
from cluster.quotas.measures import size_text
from cluster.states import TaskState
from cluster.volumes.replicated import Answer, Wanted
from manager.replicated_volumes import sync_records as records
from manager.replicated_volumes.decide import hides_data
from manager.replicated_volumes.drbd import restored
from manager.replicated_volumes.drbd.settle import has_no_copy, waiting
from manager.replicated_volumes.nodes import host, reached
from manager.replicated_volumes.outage import blocked, unfinished
from manager.replicated_volumes.sync_records import mirror
from manager.replicated_volumes.users import using
from manager.store import View


def admitted(
    view: View, volume: ReplicatedVolume | None, name: str, wants: Wanted, task: Task, now: int
) -> ReplicatedVolume | Answer:
    """Return the record with the task's options, which is new for a new volume; or why there is none."""
    if volume is not None and volume.removed:
        return Answer(wait=_being_deleted(view, volume), sync=bool(wants.size), pending=bool(wants.size))
    if volume is not None and volume.sync is None:
        why = (
            f"volume {name} has replication=async, but the service requires replication=sync. Change the "
            f"mode with `shoal volume convert {name}`"
        )
        return Answer(wait=why, sync=True)
    if why := records.unsupported(view, name, task.node_id):
        return Answer(wait=why, sync=True)
    if volume is not None:
        return records.wanted(volume, wants)
    if why := hides_data(view, name, task):
        return Answer(wait=why, sync=True)
    return replace(records.created(view, name, wants, task.node_id, now), service_name=task.service_name)


def no_room(view: View, volume: ReplicatedVolume, task: Task, spare: int | None, *, new: bool) -> str:
    """Say why a task's node, whose disk has `spare` bytes, can't get a copy; "" if it can or has one.

    Such a task fails, so that it does not take the place of a secondary that works.
    """
    sync, there = mirror(volume), host(view.by_id(Node), task.node_id)
    if task.node_id == sync.secondary and has_no_copy(volume):
        return f"{there} can't store volume {volume.id}: {volume.errors[task.node_id]}"
    if spare is None or spare > sync.size or (task.node_id in volume.folders and not new):
        return ""
    free = size_text(max(0, spare))
    return (
        f"volume {volume.id} needs {size_text(sync.size)}, but the disk of {there} has only {free} available"
    )


def find(view: View, volume: ReplicatedVolume, task: Task, now: int) -> tuple[ReplicatedVolume, Answer]:
    """Answer a task that is being prepared: it waits until its node has all of the data."""
    volume, nodes = restored.awaiting_nodes(view, volume), view.by_id(Node)
    sync = mirror(volume)
    unused = not (sync.formatted or sync.unheard or volume.unfinished)
    if unused and not reached(nodes, volume.node_id):
        moved = records.paired(records.overtaken(volume, volume.node_id), task.node_id, "")
        volume = records.next_epoch(moved, now, in_sync=False)
    if why := unfinished(volume) or blocked(nodes, volume):
        return volume, _pending(why)
    sync = mirror(volume)
    if task.node_id != volume.node_id:
        if (user := using(view, volume)) is not None and user.service_id != task.service_id:
            return volume, _in_use(view, volume, user)
        if waiting(view, volume) is None:
            volume = replace(volume, sync=replace(sync, wanted_by=task.id))
        if task.node_id != sync.secondary or not sync.in_sync:
            return volume, _pending(f"volume {volume.id} is being copied from {host(nodes, volume.node_id)}")
    return volume, Answer(generation=volume.generation, sync=True)


def take(view: View, volume: ReplicatedVolume, task: Task, now: int) -> tuple[ReplicatedVolume, Answer]:
    """Answer a task that is about to start: it waits until its node is the primary."""
    if (user := using(view, volume)) is not None and user.id != task.id:
        return volume, _in_use(view, volume, user)
    volume, said = find(view, volume, task, now)
    if said.wait:
        return volume, said
    volume = replace(volume, task_id=task.id, service_name=task.service_name)
    if task.node_id != volume.node_id:
        doing = "is in use by a container on" if volume.in_use else "is being handed over by"
        return volume, _pending(f"volume {volume.id} {doing} {host(view.by_id(Node), volume.node_id)}")
    sync = mirror(volume)
    if not sync.formatted:
        error = volume.errors.get(volume.node_id)
        return volume, _pending(f"volume {volume.id} is being created{f': {error}' if error else ''}")
    if sync.wanted_by == task.id:
        volume = replace(volume, sync=replace(sync, wanted_by=""))
    return volume, replace(said, has_copies=True)


def waits_for(view: View, volume: ReplicatedVolume, task: Task, now: int) -> str:
    """Say why a task that has not started can't have its volume yet; "" if it can."""
    if volume.removed:
        return _being_deleted(view, volume)
    if volume.sync is None:
        return ""
    starts = task.status.state is TaskState.READY and task.desired_state is TaskState.RUNNING
    return (take if starts else find)(view, volume, task, now)[1].wait


def _being_deleted(view: View, volume: ReplicatedVolume) -> str:
    nodes = view.by_id(Node)
    hosts = ", ".join(host(nodes, each) for each in volume.folders)
    away = ", ".join(host(nodes, each) for each in volume.folders if not reached(nodes, each))
    advice = f". Start {away} again, or remove it with `docker node rm`" if away else ""
    return f"a removed volume {volume.id} is still being deleted on {hosts or 'its nodes'}{advice}"


def _in_use(view: View, volume: ReplicatedVolume, user: Task) -> Answer:
    why = f"volume {volume.id} is in use by task {user.name} on {host(view.by_id(Node), user.node_id)}"
    return Answer(wait=why, sync=True, pending=user.desired_state.stops)


def _pending(why: str) -> Answer:
    return Answer(wait=why, sync=True, pending=True)
