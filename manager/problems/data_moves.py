"""Reports the progress of data moves between nodes, and moves that keep failing."""

from collections.abc import Iterator

from cluster.objects import DataClaim, DataMove, Service
from cluster.objects.data_move import MovePhase
from cluster.objects.notifications import Told
from cluster.values.problem import AFTER_NODE_DOWN, FIRST_COPY_TIMEOUT, Area, Kind, Level, Problem, copy_time
from manager.data.moving import describe
from manager.data.stop_order import awaited
from manager.explain.formatting import host, sentence
from manager.problems.snapshot import Detector, Snapshot
from manager.store import View
from manager.store.tables import stack_of

_ADVICE = "The data is intact on its original node. Fix the cause, or keep the data on that node."
MOVE = Kind(
    "data-move",
    "move",
    Area.DATA,
    Level.WARNING,
    meaning="A move of local volumes to another node keeps failing or is stuck. Each attempt is listed as "
    "planned work for 15 minutes, plus one second for every 5 MiB of data.",
    cure=_ADVICE,
    ended="The move of {subject} is no longer pending.",
    hold=AFTER_NODE_DOWN,
    explained=True,
)


def move_problems(view: View, seen: View, now: int, *, restricted: bool) -> Iterator[Problem]:
    """Yield the moves of which a user should know. A team sees those of its services."""
    for move in view.all(DataMove):
        services = [seen.by_name(Service, name) for name in sorted({name for name, _ in move.slots})]
        if restricted and not (services and all(services)):
            continue
        known = [each for each in services if each is not None]
        problem = Problem(
            f"move/{move.id}",
            sentence(describe(view, move)),
            "Keep both nodes running until the move has finished.",
            kind=MOVE,
            subject=", ".join(move.sources),
            subject_id=move.id,
            stack=stack_of(known[0]) if known else move.stack,
            services=tuple(each.id for each in known),
            nodes=(move.source_id, move.target_id),
        )
        if len(move.failed_on) > 1 or move.phase is MovePhase.FAILED or (move.error and move.obstacle):
            again = sentence(f"previous attempt: {move.error}") + " " if move.phase.under_way else ""
            yield problem._replace(advice=again + _ADVICE, causes=("failing",))
        elif move.phase is MovePhase.RETIRING and move.error:
            advice = (
                "The tasks already use the data on the new node. Stop the container that still uses the "
                "old copy."
            )
            yield problem._replace(advice=advice, causes=("retiring",))
        elif move.phase.under_way and now - move.since > 2 * FIRST_COPY_TIMEOUT + copy_time(move.size):
            advice = (
                "The move is taking too long. Check the disks of both nodes and the network between them."
            )
            yield problem if awaited(view, move) else problem._replace(advice=advice)
        elif move.phase.under_way or move.phase is MovePhase.WAITING:
            yield problem.planned()


def _outcome(snapshot: Snapshot, told: Told) -> str:
    view, sources = snapshot.view, told.subject.split(", ")
    if (move := view.get(DataMove, told.subject_id)) is not None:
        return describe(view, move)
    hosts = sorted({host(view, e.node_id) for e in view.all(DataClaim) if e.source in sources and e.node_id})
    return f"The move of {told.subject} has ended: the data is on {', '.join(hosts)}." if hosts else ""


DETECTOR = Detector(
    (MOVE,), lambda at: move_problems(at.view, at.seen, at.now, restricted=bool(at.who)), _outcome
)
