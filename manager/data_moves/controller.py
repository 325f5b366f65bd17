"""The controller's subjects are the nodes that data may have to leave."""

from collections.abc import Callable

from cluster.objects import DataClaim, DataMove, Node, Service, Task
from cluster.objects.data_move import MovePhase
from cluster.protocol.messages import ManagerMessage, VolumesChanged
from cluster.seams import SECOND, Clock, Random
from cluster.states import TaskState
from manager.controller.base import Controller
from manager.controller.plan import Change, Plan
from manager.data_moves import pulls
from manager.data_moves.nodes import orders
from manager.data_moves.steps import advance
from manager.store import Event, Store, Transaction, View

INTERVAL = 5 * SECOND
"""While a node has moves, they are looked at so often, and their nodes reminded of them."""


class _Pull(Change):
    """This change asks a move's target for the images that it has not been asked for."""

    def __init__(self, move_id: str, rng: Random, now: int) -> None:
        self._move_id, self._rng, self._now = move_id, rng, now

    def apply(self, tx: Transaction) -> None:
        """Create the tasks, if the bulk is still being copied."""
        if (move := tx.get(DataMove, self._move_id)) is not None and move.phase is MovePhase.COPYING:
            for task in list(pulls.missing(tx, move, self._rng, self._now)):
                tx.create(task)


class DataMover(Controller):
    """This controller moves the data that can't stay on its node, and notifies the nodes."""

    name = "data moves"
    watches = (Node, Service, Task, DataClaim, DataMove)
    works_on = (DataClaim, DataMove)

    def __init__(
        self, store: Store, clock: Clock, rng: Random, tell: Callable[[str, ManagerMessage], bool]
    ) -> None:
        """tell: sends a node a message, if it is connected."""
        super().__init__(store, clock)
        self._rng, self._tell = rng, tell
        self._involved: dict[str, set[str]] = {}
        """These nodes had orders at the last decision about a source. They must hear of their end."""

    def subjects(self, view: View) -> set[str]:
        """Return the nodes that have claims or moves."""
        return ({claim.node_id for claim in view.all(DataClaim)} | _sources(view)) - {""}

    def touched(self, view: View, event: Event) -> set[str]:
        """Return the nodes whose data may have to move, or to stay after all."""
        if not view.count(DataClaim) and not isinstance(event.object, DataMove):
            return _sources(view)
        match event.object:
            case Node() as node:
                return _sources(view) | ({node.id} if view.claims_at(node.id) else set())
            case Service() as service if service.spec.task_template.placement is not None:
                nodes = {task.node_id for task in view.tasks_of_service(service.id)}
                nodes.update(claim.node_id for claim in view.claims_of(service.spec.name))
                return _sources(view) | {id for id in nodes if id and view.claims_at(id)}
            case Task() as task if task.status.state >= TaskState.RUNNING:
                concerned = (
                    move for move in view.all(DataMove) if task.node_id in (move.source_id, move.target_id)
                )
                ended = task.status.state.terminal and view.claims_at(task.node_id)
                return {move.source_id for move in concerned} | ({task.node_id} - {""} if ended else set())
            case DataClaim() as claim:
                return _sources(view) | ({claim.node_id} - {""})
            case DataMove() as move:
                return _sources(view) | {move.source_id}
        return set()

    def decide(self, view: View, subject: str) -> Plan:
        """Advance the moves from one node."""
        now = self.clock.now()
        plan = advance(view, subject, now)
        moves = [move for move in view.all(DataMove) if move.source_id == subject]
        for move in moves:
            if move.phase is MovePhase.COPYING and not pulls.have_ended(view, move):
                plan.do(_Pull(move.id, self._rng, now))
        involved = {id for move in moves for id in (move.source_id, move.target_id) if orders(view, id)}
        for node_id in sorted(involved | self._involved.pop(subject, set())):
            self._tell(node_id, VolumesChanged())
        if moves:
            self._involved[subject] = involved
        if moves or plan.steps:  # a new move is not written if another node's takes the turn first
            plan.wake(self.now(subject) + INTERVAL, INTERVAL)
        return plan


def _sources(view: View) -> set[str]:
    return {move.source_id for move in view.all(DataMove)}
