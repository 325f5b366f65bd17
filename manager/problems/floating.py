"""These are the problems of floating addresses. Pure."""

from collections.abc import Iterator

from cluster.objects import Node
from cluster.objects.notifications import Told
from cluster.seams import SECOND
from cluster.states import Availability, NodeState
from cluster.values.problem import DRAINED_FOR, Area, Kind, Level, Problem
from manager.floating.standing import ALONE, SILENT, UNSERVED, WAITS, Standing, problems
from manager.problems.snapshot import Detector, Snapshot

_TO_SETTLE = 25 * SECOND
"""How long an address may take to get a holder and a standby, in addition to its command's timeout."""
FLOATING = Kind(
    "floating-address",
    "floating address",
    Area.CLUSTER,
    Level.WARNING,
    meaning="A floating address has no standby node, or a node reports an error for it. The problem is "
    "critical while no node serves the address. A move of the address is listed as planned work for 25 s "
    "plus the timeout of its command. A drained standby node is planned work for 30 minutes.",
    cure="Fix the cause given in the message, or add an ingress node that can hold the address.",
    ended="Floating address {subject} is served, and has a standby.",
    critical_from=1,
)


def _detect(snapshot: Snapshot) -> Iterator[Problem]:
    for standing in snapshot.addresses:
        for address, text in problems([standing]):
            problem = Problem(
                f"floating/{address}",
                text,
                "Fix the cause, or add an ingress node that can hold the address.",
                severity=int(not standing.holder),
                plain=_without_output(snapshot, address, text),
                kind=FLOATING,
                subject=address,
                causes=tuple(sorted(set(standing.faults) - {SILENT, WAITS})),
            )
            yield (
                problem if set(problem.causes) - {UNSERVED, ALONE} else _in_flux(snapshot, standing, problem)
            )


def _in_flux(snapshot: Snapshot, standing: Standing, problem: Problem) -> Problem:
    """Return a problem that a lost node, a drain or a move would explain."""
    nodes = list(snapshot.view.all(Node))
    if lost := [e.id for e in nodes if e.status.state is NodeState.DOWN and e.id in standing.silent_nodes]:
        return problem._replace(nodes=tuple(lost))
    if standing.holder and any(each.spec.availability is Availability.DRAIN for each in nodes):
        return problem.planned(DRAINED_FOR)
    return problem.planned(_TO_SETTLE + (standing.timeout if standing.moved_by == "command" else 0))


def _without_output(snapshot: Snapshot, address: str, text: str) -> str:
    for heard in list(snapshot.board.floating.nodes.values()):
        if (claim := heard.report.claims.get(address)) and claim.output:
            text = text.replace(f" ({claim.output})", "")
    return text


def _outcome(snapshot: Snapshot, told: Told) -> str:
    standing = next((each for each in snapshot.addresses if each.address == told.subject), None)
    if standing is None:
        return f"Floating address {told.subject} was removed."
    return f"Floating address {told.subject} is served by {standing.holder}, and has a standby."


DETECTOR = Detector((FLOATING,), _detect, _outcome)
