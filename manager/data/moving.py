"""Tells the orchestrator and the scheduler how a move of data affects a task. Pure."""

from collections.abc import Sequence

from cluster.extensions.storage.data import is_guarded
from cluster.objects import DataMove, Node, Service, Task
from cluster.objects.data_move import MovePhase
from cluster.quotas.measures import size_text
from cluster.states import Availability
from cluster.volumes.task_data import Data, DataKind, data_of, data_of_spec
from manager.constraint.enforcer import unfit
from manager.data.location import Location
from manager.data.renamed_nodes import former_name
from manager.data.stop_order import awaited
from manager.store import View


def move_of(view: View, task: Task, located: Sequence[Location]) -> DataMove | None:
    """Return the move that includes a task's slot or its `located` data, or None. Failed moves are ignored.

    Of several moves, one that keeps tasks from running is preferred, and then the latest.
    """

    def concerns(move: DataMove) -> bool:
        nodes = move.source_id, move.target_id
        has_data = any(each.data.source in move.sources and each.node_id in nodes for each in located)
        return (has_data and not move.phase.arrived) or (task.service_name, task.slot) in move.slots

    moves = (each for each in view.all(DataMove) if each.phase is not MovePhase.FAILED and concerns(each))
    return max(moves, key=lambda move: (move.phase.excludes_tasks, move.created_version), default=None)


def group_location(view: View, task: Task, move: DataMove) -> list[Location]:
    """Return the location of a move's data, for a task that has no local data but must move along with it.

    The list has one entry: on the move's source node, or on its target node once the data has arrived. The
    list is empty, so that the task may run anywhere, in two cases:

    - That node was removed from the cluster.
    - The move was blocked and has not resumed, and the task shares no replicated volume with another service
      in the move.
    """
    node = view.get(Node, move.target_id if move.phase.arrived else move.source_id)
    is_stuck = move.halted and not move.phase.under_way and not move.phase.arrived
    if node is None or (is_stuck and not _has_volume_of_others(view, task, move)):
        return []
    return [Location(Data(DataKind.VOLUME, move.sources[0]), node.id, node.display_name, node)]


def _has_volume_of_others(view: View, task: Task, move: DataMove) -> bool:
    own = {each.source for each in data_of(task) if not each.is_local}
    return any(
        each.source in own
        for name, slot in (move.slots if own else ())
        if name != task.service_name and (service := view.by_name(Service, name))
        for each in data_of_spec(service.id, service.spec, slot)
    )


def why_move_blocks(view: View, task: Task, move: DataMove, location: Location) -> str:
    """Return why a move keeps a task from starting on the node that has its data now, or ""."""
    node = location.node
    if move.phase.arrived or node is None:
        return ""
    drained = node.spec.availability is Availability.DRAIN and not move.keeps_tasks
    if move.phase is MovePhase.BLOCKED:
        state = "is drained" if drained else unfit(task.spec, node).removeprefix("it ")
        if state and (former := former_name(view, task, node)):
            state = f"was renamed from {former}, and {state}"
        return state and f"{location}, which {state}. The data can't move: {move.obstacle or move.error}"
    waits = move.phase.excludes_tasks or drained or unfit(task.spec, node) or (task.moves and move.asked)
    return describe(view, move) if waits else ""


def moves_of(view: View, service: Service) -> list[DataMove]:
    """Return the moves that include a slot of this service. A service without the guard has none."""
    moves = view.all(DataMove) if is_guarded(service.spec.labels) else ()
    return [move for move in moves if any(name == service.spec.name for name, _ in move.slots)]


def describe(view: View, move: DataMove) -> str:
    """Return a sentence for the user about a move's progress, or about what blocks the move."""
    source, target = (_host(view, id) for id in (move.source_id, move.target_id))
    volumes = [each for each in move.sources if not each.startswith("/")]
    what = f"volume{'s' * (len(volumes) > 1)} {', '.join(volumes)}" if volumes else "the data"
    if task := awaited(view, move):
        return f"the move of {what} from node {source} to {target} waits for {task}"
    match move.phase:
        case MovePhase.BLOCKED:
            return f"{what} can't move from node {source}: {move.obstacle or move.error}"
        case MovePhase.FAILED:
            return f"{what} could not move from node {source}: {move.error}"
        case MovePhase.WAITING if move.error:
            then = move.obstacle if move.obstacle not in ("", move.error) else "Shoal will retry"
            return f"{what} could not move from node {source}: {move.error}; {then}"
        case MovePhase.WAITING:
            return f"{what} will move from node {source}" + (f": {move.obstacle}" if move.obstacle else "")
        case MovePhase.COPYING if move.size:
            done = f"{move.copied * 100 // move.size}% of {size_text(move.size)}"
            return f"copying {what} from node {source} to {target}: {done}"
        case MovePhase.COPYING:
            return f"copying {what} from node {source} to {target}"
        case MovePhase.STOPPING | MovePhase.FINISHING | MovePhase.INSTALLING:
            return f"copying the last changes of {what} from node {source} to {target}"
        case MovePhase.RETIRING if move.error:
            return f"node {source} can't set aside its old copy of {what}: {move.error}"
    return f"{what} moved from node {source} to {target}"


def _host(view: View, node_id: str) -> str:
    node = view.get(Node, node_id)
    return node.display_name if node is not None else node_id
