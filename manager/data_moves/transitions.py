"""These are the changes of a move's phase that both the controller and the nodes' reports cause. Pure."""

from msgspec.structs import replace

from cluster.objects import DataMove, Task
from cluster.objects.data_move import MovePhase
from cluster.volumes.task_data import data_of
from manager.data.claims import relocate
from manager.data.marks import successor_mark
from manager.data.writers import writes
from manager.store import Transaction, View

MAX_FAILURES = 6
"""A move remembers so many failed attempts."""


def failed(move: DataMove, error: str, now: int) -> DataMove:
    """Return a move whose attempt has ended."""
    return replace(
        move,
        phase=MovePhase.FAILED if move.asked else MovePhase.WAITING,
        since=now,
        error=error,
        failed_on=(*move.failed_on, move.target_id)[-MAX_FAILURES:],
    )


def is_idle(view: View, move: DataMove) -> bool:
    """Return whether all tasks that go along, or use the data, have ended on the source."""
    return not any(
        (task.service_name, task.slot) in move.slots
        or any(each.source in move.sources for each in data_of(task))
        for task in view.tasks_on_node(move.source_id)
        if writes(task) and task.one_off is None
    )


def write(tx: Transaction, old: DataMove | None, new: DataMove | None) -> None:
    """Put `new` in the place of `old`; None is no move. Claims and pulls follow."""
    if old is not None:
        was_flipped = old.phase is MovePhase.INSTALLING or old.phase.arrived
        if new is not None and was_flipped != (new.phase is MovePhase.INSTALLING or new.phase.arrived):
            way = (old.target_id, old.source_id) if was_flipped else (old.source_id, old.target_id)
            for source in old.sources:
                # On the way back the generation rises again, as the target may have installed its copy.
                mark = successor_mark(tx, source, way[0], new.since)
                relocate(tx, source, *way, mark, marked=not was_flipped)
        goes_on = new is not None and new.phase.under_way and new.since == old.since
        for pull in () if goes_on else tx.pulls_for(old.id):
            tx.delete(Task, pull.id)
        tx.delete(DataMove, old.id) if new is None else tx.update(new)
    elif new is not None:
        tx.create(new)
