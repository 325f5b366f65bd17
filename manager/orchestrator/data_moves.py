"""A task whose data moves stays on its node until the bulk is copied, and must stop then. Pure.

The tasks of one move stop before those that they depend on. Otherwise a request in a proxy would wait for the
stopped server behind it, whose move waits for the proxy to finish that request.
"""

from collections.abc import Iterable
from typing import NamedTuple

from cluster.extensions.depends_on import depends_on, whole_name
from cluster.extensions.storage.data import is_guarded
from cluster.objects import DataClaim, DataMove, Node, Service, Task
from cluster.objects.data_move import MovePhase
from cluster.states import Availability, NodeState, TaskState
from manager.constraint.enforcer import unfit
from manager.data.bundles import bundles, cause, move_id
from manager.data.moving import describe, moves_of
from manager.store import View


class Carried(NamedTuple):
    """A task goes along with this move, of which `status` tells users."""

    move: DataMove
    status: str
    needed: bool = False
    """The move is stopping its tasks, and one that depends on this task still runs."""

    @property
    def runs_on(self) -> bool:
        """Return whether the task stays on the source for now."""
        return self.move.keeps_tasks or self.needed


def carried(view: View, service_id: str, tasks: Iterable[Task]) -> dict[str, Carried]:
    """Return by id the tasks whose data is to leave their nodes. A move may have no record yet."""
    service = view.get(Service, service_id) if view.count(DataClaim) else None
    if service is None or not is_guarded(service.spec.labels):
        return {}
    placed = [task for task in tasks if task.node_id and not task.desired_state.stops]
    moves = {move.id: move for move in moves_of(view, service) if not move.phase.arrived}
    for node in filter(None, (view.get(Node, id) for id in sorted({task.node_id for task in placed}))):
        leaves = node.spec.availability is Availability.DRAIN or unfit(service.spec.task_template, node)
        for bundle in bundles(view, node.id) if leaves else ():
            if why := cause(view, node, bundle):
                id, slots = move_id(node.id, bundle), tuple(bundle.slots)
                if id not in moves or moves[id].phase is MovePhase.FAILED:
                    moves[id] = DataMove(
                        id=id, source_id=node.id, sources=bundle.sources, slots=slots, cause=why
                    )
    return {
        task.id: Carried(move, describe(view, move), _is_needed(view, move, task))
        for move in moves.values()
        if (source := view.get(Node, move.source_id)) is not None
        and source.status.state is not NodeState.DOWN
        for task in placed
        if task.node_id == move.source_id and (task.service_name, task.slot) in move.slots
    }


def stopping_with(view: View, task: Task) -> set[str]:
    """Return the ids of the services that a move stops together with this task."""
    moves = (move for move in view.all(DataMove) if move.phase is MovePhase.STOPPING)
    names = {name for move in moves if move.source_id == task.node_id for name, _ in move.slots}
    return {service.id for name in names if (service := view.by_name(Service, name))}


def _is_needed(view: View, move: DataMove, task: Task) -> bool:
    if move.phase is not MovePhase.STOPPING or task.status.state is not TaskState.RUNNING:
        return False
    running = {
        other.service_name
        for other in view.tasks_on_node(move.source_id)
        if other.status.state is TaskState.RUNNING and (other.service_name, other.slot) in move.slots
        if other.one_off is None
    }
    # Without the task's own dependencies, so that a cycle could not hold the move up for good.
    others = running - _dependencies(view, task.service_name)
    return any(task.service_name in _dependencies(view, name) for name in others)


def _dependencies(view: View, name: str) -> set[str]:
    """Return the names of the services that a service depends on, directly or through others."""
    found, unvisited = set[str](), [name]
    while unvisited:
        if (service := view.by_name(Service, unvisited.pop())) is not None:
            direct = {whole_name(service.spec, each.name) for each in depends_on(service.spec.labels)}
            unvisited += direct - found
            found |= direct
    return found
