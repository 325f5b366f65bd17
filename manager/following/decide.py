"""Who gets a volume's content, and from where: pure functions of the state.

What must always hold: one node at most has the present content, one task at most may use it, and a node gets
it only from the one that had it, whole, or from the newest copy that can be reached when that one is lost.
"""

from collections.abc import Iterable
from typing import Protocol

from msgspec.structs import replace

from cluster.following import Answer, Duty, Wanted, volumes_of
from cluster.objects import FollowingVolume, Node, Task, VolumeCopy
from cluster.seams import SECOND
from cluster.states import NodeState, TaskState
from manager.store import View

UNUSED = 3600 * SECOND
"""The time between two copies of a volume that no task has. One is made when the last has ended."""


class Nodes(Protocol):
    """The nodes by id: a view's, or the scheduler's."""

    def get(self, id: str, /) -> Node | None:
        """The node with this id, if there is one."""


def take(
    view: View, volume: FollowingVolume, task: Task, now: int, copied: int = 0
) -> tuple[FollowingVolume, Answer]:
    """A task that is about to start asks for the content, for its node.

    Args: copied: the generation of which the node has the last copy; 0: none.
    """
    node_id = task.node_id
    if (user := using(view, volume)) is not None and user.id != task.id:
        return volume, Answer(
            wait=f"volume {volume.id} is in use by task {user.name} on "
            f"{_host(view.by_id(Node), user.node_id)}"
        )
    emptied, claimed = volume.removed and node_id in volume.folders, volume.task_id == task.id
    before = volume  # its task may go on when its node is back
    volume = replace(with_folder(volume, node_id), task_id=task.id, service_name=task.service_name)
    if volume.removed or not volume.node_id:
        volume = replace(volume, removed=False, node_id=node_id, generation=volume.generation + 1, copies=())
        return volume, Answer(generation=volume.generation, empty=emptied)
    if volume.node_id == node_id:
        return volume, Answer(generation=volume.generation)
    if claimed and copied == volume.generation:
        return (moved := _handed_over(volume, node_id, now)), Answer(generation=moved.generation)
    if _reached(view.by_id(Node), volume.node_id):
        return _copying(volume, node_id), Answer(volume.node_id, volume.generation, last=True)
    newest = newest_copy(view.by_id(Node), volume)
    if newest is None:
        return before, Answer(wait=lost(view.by_id(Node), volume))
    volume = _fallen_back(volume, newest)
    if newest.node_id == node_id:
        return volume, Answer(generation=volume.generation)
    return _copying(volume, node_id), Answer(newest.node_id, volume.generation, last=True)


def find(view: View, volume: FollowingVolume, node_id: str) -> Answer:
    """Where a node that gets a task ready can copy from while the old task still runs."""
    there = (
        volume.node_id not in ("", node_id)
        and not volume.removed
        and _reached(view.by_id(Node), volume.node_id)
    )
    return Answer(source=volume.node_id if there else "", generation=volume.generation)


def copied(volume: FollowingVolume, node_id: str, generation: int, at: int) -> FollowingVolume:
    """A node has a whole copy. One of an earlier generation counts no more."""
    if generation != volume.generation or node_id not in volume.receivers or volume.removed:
        return volume
    others = [each for each in volume.copies if each.node_id != node_id]
    return replace(with_folder(volume, node_id), copies=(*others, VolumeCopy(node_id=node_id, at=at)))


def removed(volume: FollowingVolume) -> FollowingVolume:
    """A user removes the volume, which nobody uses."""
    return replace(
        volume,
        removed=True,
        generation=volume.generation + 1,
        node_id="",
        task_id="",
        copies=(),
        receivers=(),
    )


def with_folder(volume: FollowingVolume, node_id: str) -> FollowingVolume:
    """A node has some of the content, or is about to: it is told to remove that when nobody needs it."""
    return volume if node_id in volume.folders else replace(volume, folders=(*volume.folders, node_id))


def gone(volume: FollowingVolume, node_id: str) -> FollowingVolume:
    """A node has no folder of it any more."""
    return replace(
        volume,
        folders=tuple(each for each in volume.folders if each != node_id),
        copies=tuple(each for each in volume.copies if each.node_id != node_id),
    )


def duty(view: View, volume: FollowingVolume, node_id: str) -> Duty | None:
    """What a node is to do about a volume: keep a copy, remove its folder, or nothing."""
    if volume.removed:
        return (
            Duty(volume.id, generation=volume.generation, removed=True) if node_id in volume.folders else None
        )
    if volume.node_id in ("", node_id) or not _reached(view.by_id(Node), volume.node_id):
        return None
    if node_id in volume.receivers:
        every = volume.every if using(view, volume) is not None else max(volume.every, UNUSED)
        return Duty(volume.id, volume.node_id, volume.generation, every, volume.labels)
    others = sum(copy.node_id in volume.receivers for copy in volume.copies)
    enough = others >= volume.most_copies
    needless = node_id in volume.folders and enough and not _wanted_at(view, volume, node_id)
    return Duty(volume.id, generation=volume.generation, removed=True) if needless else None


def may_copy(view: View, volume: FollowingVolume, node_id: str) -> bool:
    """Whether a node may be given the content: it keeps a copy, or has a task that needs it."""
    return node_id in volume.receivers or _wanted_at(view, volume, node_id)


def using(view: View, volume: FollowingVolume) -> Task | None:
    """The task that has the volume and has not ended, as far as is known."""
    task = view.get(Task, volume.task_id) if volume.task_id else None
    if task is None or task.status.state.terminal or not _reached(view.by_id(Node), task.node_id):
        return None
    return None if task.desired_state.stops and task.status.state < TaskState.ASSIGNED else task


def newest_copy(nodes: Nodes, volume: FollowingVolume) -> VolumeCopy | None:
    """Of those that can be reached. Without wanted copies none counts: what a move left behind grows old."""
    if not volume.most_copies:
        return None
    reached = [copy for copy in volume.copies if _reached(nodes, copy.node_id)]
    return max(reached, key=lambda copy: (copy.at, copy.node_id), default=None)


def goes_on_at(nodes: Nodes, volume: FollowingVolume) -> str:
    """The node whose content the next task goes on with; "" if there is none to be had."""
    if _reached(nodes, volume.node_id):
        return volume.node_id
    copy = newest_copy(nodes, volume)
    return copy.node_id if copy is not None else ""


def lost(nodes: Nodes, volume: FollowingVolume) -> str:
    """Why nobody can have the content now, and what to do; "" if somebody can."""
    if volume.removed or not volume.node_id or _reached(nodes, volume.node_id):
        return ""
    if newest_copy(nodes, volume) is not None:
        return ""
    copies = (
        f", and so are its copies on {_hosts(nodes, volume.copies)}" if volume.copies else " without a copy"
    )
    return (
        f"the content of volume {volume.id} is on {_host(nodes, volume.node_id)}, which is away{copies}: "
        f"bring it back, or give the content up with `docker volume rm {volume.id}`"
    )


def wanted(volume: FollowingVolume | None, name: str, asked: Wanted, now: int) -> FollowingVolume:
    """The record with what the service asks for now; a new one for a new volume. Its generations begin where
    those of a removed volume of that name never came to."""
    volume = volume or FollowingVolume(id=name, generation=now // SECOND)
    return replace(volume, most_copies=asked.copies, every=asked.every, labels=asked.labels)


def _handed_over(volume: FollowingVolume, node_id: str, now: int) -> FollowingVolume:
    """Another node has all of it: the one that had it keeps a copy."""
    others = [each for each in volume.copies if each.node_id not in (node_id, volume.node_id)]
    left = VolumeCopy(node_id=volume.node_id, at=now)
    return replace(volume, node_id=node_id, generation=volume.generation + 1, copies=(*others, left))


def _copying(volume: FollowingVolume, node_id: str) -> FollowingVolume:
    """A node replaces what it has."""
    copies = (replace(each, newer=True) if each.node_id == node_id else each for each in volume.copies)
    return replace(volume, copies=tuple(copies))


def _fallen_back(volume: FollowingVolume, copy: VolumeCopy) -> FollowingVolume:
    """The node is lost: a copy becomes the present content. Newer ones, out of reach, are of a past that
    nobody goes on with."""
    left = tuple(
        each
        for each in volume.copies
        if each.at <= copy.at and not each.newer and each.node_id != copy.node_id
    )
    return replace(volume, node_id=copy.node_id, generation=volume.generation + 1, copies=left)


def _wanted_at(view: View, volume: FollowingVolume, node_id: str) -> bool:
    """Whether a task on the node has the volume, or had it a moment ago."""
    return any(volume.id in volumes_of(task) for task in view.tasks_on_node(node_id) if not _over(task))


def _over(task: Task) -> bool:
    return task.status.state.terminal


def _reached(nodes: Nodes, node_id: str) -> bool:
    node = nodes.get(node_id)
    return node is not None and node.status.state is NodeState.READY


def _host(nodes: Nodes, node_id: str) -> str:
    node = nodes.get(node_id)
    return (node.description.hostname if node is not None else "") or node_id


def _hosts(nodes: Nodes, copies: Iterable[VolumeCopy]) -> str:
    return ", ".join(_host(nodes, copy.node_id) for copy in copies)
