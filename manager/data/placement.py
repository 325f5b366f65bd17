"""Combines the data guard's rules into one answer for the scheduler: where a task may start. Pure.

The answer is computed again in the transaction that assigns the task.
"""

from collections.abc import Iterator
from typing import NamedTuple

from cluster.extensions.storage.data import is_guarded
from cluster.objects import DataMove, Node, StackRemoval, Task
from cluster.states import Availability, NodeState
from cluster.volumes.marks import Verdict
from cluster.volumes.task_data import DataKind, data_of, mount_key
from manager.data.hold import Hold, HoldKind
from manager.data.later_images import later_images
from manager.data.later_mounts import later_mounts
from manager.data.location import Location, is_bound, local_data, locations
from manager.data.moving import group_location, move_of, why_move_blocks
from manager.data.new_folders import barred_by_new_folders
from manager.data.newest import awaited_nodes, describe_silent_nodes, divergence
from manager.data.writers import Writer, labels_of, other_writers, stack_in
from manager.store import View

_CHOICES = (HoldKind.DIVERGED, HoldKind.LATER_MOUNT)
"""Holds that are shown in preference to a lost node, as the user may choose data on another node."""
_AFTER_RECOVERY = (HoldKind.SILENT_NODE, HoldKind.LATER_IMAGE)
"""Holds that are shown in preference to a node that has not connected yet but is not known to be down."""
_WITH_FILES = frozenset(each.name for each in (Verdict.OLDER, Verdict.OTHER, Verdict.UNMARKED))


class DataRule(NamedTuple):
    """The limits that a task's data puts on where the task may start.

    `located` says where the task's data is. If there is any, the task may start only on the node with that
    data. `barred` is {node id: reason why the task may not start on that node}. `holds` are reasons why the
    task may not start on any node.
    """

    located: tuple[Location, ...] = ()
    barred: dict[str, Hold] = {}
    holds: tuple[Hold, ...] = ()
    lingers: bool = False
    """Whether the task may start on its data's node even if that is drained, as the data can't leave yet."""

    @property
    def location(self) -> Location | None:
        """Return the location on whose node the task must start, or None if its data ties it to no node."""
        return self.located[0] if self.located else None

    def refusal(self, node_id: str) -> Hold | None:
        """Return the hold that keeps the task from starting on this node, or None if there is none."""
        if self.location is not None and self.location.node_id != node_id:
            return Hold(HoldKind.TIED, str(self.location), self.located)
        return self.holds[0] if self.holds else self.barred.get(node_id)

    def hold(self) -> Hold | None:
        """Return the most useful reason why the task may not start on any node, or None if there is none.

        That is normally the first of `holds`. If the node with the task's data is removed or not ready, the
        result is a `node-lost` hold instead, unless one of `holds` is more useful to the user, such as a
        choice between diverged copies. Whether the data's node has room for the task is not considered.
        """
        if self.location is None or ((node := self.location.node) and node.status.state is NodeState.READY):
            return next(iter(self.holds), None)
        is_gone = node is None or node.status.state is NodeState.DOWN
        first = _CHOICES if is_gone else (*_CHOICES, *_AFTER_RECOVERY)
        silent = tuple(one for each in self.holds for one in each.silent)
        lost = Hold(HoldKind.NODE_LOST, _why_node_unavailable(self.location), self.located, silent)
        return next((each for each in self.holds if each.kind in first), lost)

    def unfit(self, refusal: str) -> Hold:
        """Return the `node-unfit` hold, for a task whose data is on a node that the scheduler has rejected.

        `refusal` is the scheduler's reason.
        """
        why = _why_node_unavailable(self.located[0]) or f"{self.located[0]}: {refusal}"
        return Hold(HoldKind.NODE_UNFIT, why, self.located)


def _why_node_unavailable(location: Location) -> str:
    """Return a message that the data's node is removed, down, stopping, drained or paused; else ""."""
    if (node := location.node) is None:
        return f"{location}, which was removed from the cluster"
    if node.status.state is not NodeState.READY:
        return f"{location}, which is {node.status.state}"
    if node.description.stopping:
        return f"{location}, which is stopping"
    state = {Availability.DRAIN: "drained", Availability.PAUSE: "paused"}.get(node.spec.availability)
    return f"{location}, which is {state}" if state else ""


_ANYWHERE = DataRule()


def data_rule(view: View, task: Task) -> DataRule:
    """Return the limits that a task's data puts on where the task may start."""
    rule = _rule_for_own_data(view, task)
    if rule.location is None and (elsewhere := barred_by_new_folders(view, task)):
        rule = rule._replace(barred=tied(elsewhere) | rule.barred)
    removal = view.get(StackRemoval, stack_in(task.service_labels)) if view.count(StackRemoval) else None
    if removal is None or not removal.nodes or task.pulls_for:
        return rule
    why = "has not yet deleted the volumes of a removed stack with the same name"
    uncleared = {
        id: Hold(HoldKind.UNCLEARED, f"node {node.display_name} {why}", barred=node)
        for id in removal.nodes
        if (node := view.get(Node, id)) is not None
    }
    at_home = [uncleared[each.node_id] for each in rule.located[:1] if each.node_id in uncleared]
    return rule._replace(barred=uncleared | rule.barred, holds=(*at_home, *rule.holds))


def tied(reasons: dict[str, str]) -> dict[str, Hold]:
    """Turn {node id: reason why a task must run elsewhere} into {node id: `tied` hold with that reason}."""
    return {id: Hold(HoldKind.TIED, why) for id, why in reasons.items()}


def hold_on_node(view: View, task: Task) -> Hold | None:
    """Return the hold of a task that is already assigned to a node, or None.

    Such a task has a hold if the node with its data is down, or if the node refuses to start the task.
    """
    node = view.get(Node, task.node_id)
    if node is None or node.status.state is not NodeState.READY:
        return data_rule(view, task).hold() if node and node.status.state is NodeState.DOWN else None
    if task.is_second_server:
        return Hold(HoldKind.SECOND_SERVER, task.status.error)
    if not task.lacks_data:
        return None
    data = tuple(each for each in locations(view, task) if each.data.source in task.status.missing_data)
    verdicts = {task.status.data_verdicts.get(each.data.source) for each in data}
    if Verdict.RESTORING.name in verdicts:
        kind = HoldKind.RESTORING
    elif verdicts == {Verdict.NO_SHARE.name}:
        kind = HoldKind.NO_SHARE
    else:
        kind = HoldKind.OTHER_FILES if verdicts & _WITH_FILES else HoldKind.MISSING
    return Hold(kind, task.status.error, data)


def _rule_for_own_data(view: View, task: Task) -> DataRule:
    if task.one_off is not None or not is_guarded(labels_of(view, task)):
        return _ANYWHERE
    bound = is_bound(view, task)
    located = tuple(locations(view, task)) if bound else ()
    if doubts := tuple(_doubts(view, task, located)):
        return DataRule(located, holds=doubts)
    move = move_of(view, task, located) if bound and view.count(DataMove) else None
    located = tuple(group_location(view, task, move)) if move and not located else located
    if move and located and (why := why_move_blocks(view, task, move, located[0])):
        kind = HoldKind.UNMOVABLE if move.error or move.obstacle else HoldKind.MOVING
        return DataRule(located, holds=(Hold(kind, why, located),))
    if apart := next((each for each in located if each.node_id != located[0].node_id), None):
        return DataRule(located, holds=(Hold(HoldKind.APART, f"{located[0]}, but {apart}", located),))
    barred = {}
    for node_id in (
        [located[0].node_id]
        if located
        else [task.node_id]
        if task.node_id
        else _nodes_with_possible_writers(view, task)
    ):
        if writers := list(other_writers(view, task, node_id)):
            are_stopping = all(each.task.desired_state.stops for each in writers)
            kind = HoldKind.STOPPING if are_stopping else HoldKind.WRITER
            barred[node_id] = Hold(kind, _describe_writer(view, task, writers[0]), located)
    if located:
        return DataRule(located, barred, tuple(barred.values()), move is not None and move.keeps_tasks)
    return DataRule(barred=barred)


def _doubts(view: View, task: Task, located: tuple[Location, ...]) -> Iterator[Hold]:
    """Yield a hold for each reason why the located data may be outdated, or not suit the task's spec."""
    data = local_data(view, task) if is_bound(view, task) else []
    if silent := awaited_nodes(view, [each.source for each in data]):
        yield Hold(HoldKind.SILENT_NODE, describe_silent_nodes(silent), located, silent=tuple(silent))
    for each in data if located else ():
        if found := divergence(view, each.source, located[0].node_id):
            yield Hold(HoldKind.DIVERGED, str(found), located, divergence=found)
    if mounts := tuple(later_mounts(view, task.service_name, data)):
        yield Hold(HoldKind.LATER_MOUNT, "; ".join(map(str, mounts)), located, mounts=mounts)
    if images := tuple(later_images(view, task)):
        yield Hold(HoldKind.LATER_IMAGE, "; ".join(map(str, images)), located, images=images)


def _nodes_with_possible_writers(view: View, task: Task) -> set[str]:
    """Return the ids of the nodes on which another task may be writing a source that `task` writes.

    For a task whose data ties it to no node, only these nodes have to be searched for conflicting writers.
    """
    nodes: set[str] = set()
    for data in data_of(task):
        if not data.written or data.mount is None or data.kind is DataKind.REPLICATED:
            continue
        nodes.update(claim.node_id for claim in view.claims_on(data.source))
        for service in view.services_using(mount_key(data.mount)):
            if service.id != task.service_id and not view.claims_of(service.spec.name):
                nodes.update(each.node_id for each in view.tasks_of_service(service.id))
    return nodes - {""}


def _describe_writer(view: View, task: Task, writer: Writer) -> str:
    """Return a message that another task is writing the data.

    A task of another stack is not named, because the user who sees the message may have no access to that
    stack.
    """
    other, node = writer.task, view.get(Node, writer.task.node_id)
    same = stack_in(other.service_labels) == stack_in(task.service_labels)
    who = f"task {other.name.rpartition('.')[0]}" if same else "a task of another stack"
    verb = "has not yet stopped writing to" if other.desired_state.stops else "is writing to"
    return f"{who} {verb} {writer.data} on node {node.display_name if node else other.node_id}"
