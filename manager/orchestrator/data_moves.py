"""A task whose data moves stays on its node until the bulk is copied, and must stop then. Pure."""

from collections.abc import Iterable
from typing import NamedTuple

from cluster.extensions.storage.data import is_guarded
from cluster.objects import DataClaim, DataMove, Node, Service, Task
from cluster.objects.data_move import MovePhase
from cluster.states import Availability, NodeState
from manager.constraint.enforcer import unfit
from manager.data.bundles import bundles, cause, move_id
from manager.data.moving import describe, moves_of
from manager.data.stop_order import running_on
from manager.store import View


class Carried(NamedTuple):
    """A task goes along with this move, of which `status` tells users."""

    move: DataMove
    status: str
    stops_later: bool = False
    """The move is stopping its tasks, and this task's turn has not come."""

    @property
    def runs_on(self) -> bool:
        """Return whether the task stays on the source for now."""
        return self.move.keeps_tasks or self.stops_later


def carried(view: View, service_id: str, tasks: Iterable[Task], now: int) -> dict[str, Carried]:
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
    along = {}
    for move in moves.values():
        source = view.get(Node, move.source_id)
        if source is None or source.status.state is NodeState.DOWN:
            continue
        status, later = describe(view, move), running_on(view, move, now)
        for task in placed:
            if task.node_id == move.source_id and (task.service_name, task.slot) in move.slots:
                along[task.id] = Carried(move, status, task.id in later)
    return along


def stopping_with(view: View, task: Task) -> set[str]:
    """Return the ids of the services that a move stops together with this task."""
    moves = (move for move in view.all(DataMove) if move.phase is MovePhase.STOPPING)
    names = {name for move in moves if move.source_id == task.node_id for name, _ in move.slots}
    return {service.id for name in names if (service := view.by_name(Service, name))}
