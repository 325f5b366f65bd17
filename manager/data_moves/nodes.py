"""The nodes get orders by the phases of moves, and their reports end those phases. Pure."""

from msgspec.structs import replace

from cluster.objects import DataMove, Node
from cluster.objects.data_claim import DataMark
from cluster.objects.data_move import MovePhase
from cluster.volumes.moves import MoveOrder, MoveReport
from manager.data.bundles import bundles
from manager.data.location import holds
from manager.data.newest import doubt
from manager.data.stop_order import awaited
from manager.data_moves import pulls
from manager.data_moves.transitions import failed, is_idle, write
from manager.replicated_volumes.nodes import address, host
from manager.store import Transaction, View

_NEXT = {
    MovePhase.COPYING: MovePhase.STOPPING,
    MovePhase.FINISHING: MovePhase.INSTALLING,
    MovePhase.INSTALLING: MovePhase.RETIRING,
    MovePhase.RETIRING: MovePhase.DONE,
}
"""A node ends these phases: the source the last one, and the target the others."""


def orders(view: View, node_id: str) -> tuple[MoveOrder, ...]:
    """Return a node's part in all moves."""
    return tuple(filter(None, (_order(view, move, node_id) for move in view.all(DataMove))))


def _order(view: View, move: DataMove, node_id: str) -> MoveOrder | None:
    order = MoveOrder(move.id, move.since, move.phase, move.sources)
    if node_id == move.target_id and move.phase.under_way:
        if move.phase is MovePhase.INSTALLING:
            order = replace(order, marks=_marks_at_target(view, move))
        return replace(order, source_id=move.source_id, address=address(view.by_id(Node), move.source_id))
    retires = move.phase is MovePhase.RETIRING and not is_claimed(view, move, move.source_id)
    return order if node_id == move.source_id and (move.phase.under_way or retires) else None


def _marks_at_target(view: View, move: DataMove) -> dict[str, DataMark]:
    claims = (claim for source in move.sources for claim in view.claims_on(source))
    return {claim.source: claim.mark for claim in claims if claim.mark and claim.node_id == move.target_id}


def is_claimed(view: View, move: DataMove, node_id: str) -> bool:
    """Return whether a claim names this node for any of a move's volumes."""
    claims = (claim for source in move.sources for claim in view.claims_on(source))
    return any(claim.node_id == node_id and holds(view, claim) for claim in claims)


def may_copy(view: View, volume: str, source_id: str, target_id: str) -> bool:
    """Return whether a local volume is on its way from one node to the other."""
    return any(
        move.phase.under_way
        and volume in move.sources
        and (move.source_id, move.target_id) == (source_id, target_id)
        for move in view.all(DataMove)
    )


def record(tx: Transaction, node_id: str, report: MoveReport, now: int) -> None:
    """Write what a node's report changes. One of another attempt or phase changes nothing."""
    move = tx.get(DataMove, report.order.move_id)
    if move is None or (move.since, move.phase) != (report.order.attempt, report.order.phase):
        return
    reporter = move.source_id if move.phase is MovePhase.RETIRING else move.target_id
    if node_id == reporter and move.phase in _NEXT and (new := _reported(tx, move, report, now)) != move:
        write(tx, move, new)


def _reported(view: View, move: DataMove, report: MoveReport, now: int) -> DataMove:
    error = report.error[:500]
    if error and move.phase is MovePhase.RETIRING:
        return replace(move, error=error)
    if error and report.blocks and not move.asked and move.phase is MovePhase.COPYING:
        return replace(move, phase=MovePhase.BLOCKED, halted=True, since=now, error=error)
    if error:
        return failed(move, f"the copy to node {host(view.by_id(Node), move.target_id)} failed: {error}", now)
    if move.phase is MovePhase.COPYING:
        move = replace(move, copied=min(report.copied, report.size), size=report.size)
        if not pulls.have_ended(view, move) or awaited(view, move):
            return move
    return _completed(view, move, now) if report.done else move


def at_once(tx: Transaction, node_id: str, now: int) -> None:
    """Carry out the orders of a node's moves as if that took no time, for a plan."""
    for move in [each for each in tx.all(DataMove) if each.source_id == node_id and each.phase in _NEXT]:
        write(tx, move, _completed(tx, move, now))


def _completed(view: View, move: DataMove, now: int) -> DataMove:
    """Return a move once its node has carried out the phase's order."""
    if move.phase is MovePhase.FINISHING:
        if unsure := doubt(view, list(move.sources), move.source_id):
            return failed(move, unsure, now)
        whole = any(each.sources == move.sources for each in bundles(view, move.source_id))
        if not (whole and is_idle(view, move)) or is_claimed(view, move, move.target_id):
            return failed(move, "the tasks or services that use the data changed during the copy", now)
    if move.phase is MovePhase.INSTALLING:
        move = replace(move, since=now, error="", failed_on=())
    return replace(move, phase=_NEXT[move.phase])
