"""These are the problems of the managers and their quorum. Pure."""

from collections.abc import Iterator, Mapping

from cluster.objects import Node
from cluster.objects.notifications import Told
from cluster.states import NodeState, Role
from cluster.values.problem import Area, Kind, Level, Problem
from cluster.values.quantities import span
from manager import health
from manager.dispatcher.queries.observed import Observed
from manager.explain.formatting import host
from manager.health import ClusterHealth, ManagerHealth
from manager.problems.nodes import acting_role
from manager.problems.snapshot import Detector, Snapshot
from manager.raft import RaftStatus
from manager.store import View

NO_CONNECTION = Kind(
    "no-connection",
    "node",
    Area.QUORUM,
    Level.CRITICAL,
    meaning="A worker cannot reach any manager. Its tasks keep running.",
    cure="Check that the managers are running, and that the worker can reach them on port 2377/tcp.",
    ended="Node {subject} is connected to the managers again.",
)
"""Only a worker's own overview has this kind. For the managers, that node is down."""


def lost_connection(node: str, reason: str, since: int) -> Problem:
    """Return the problem of a worker that reaches no manager."""
    text = f"This node has no connection to the managers: {reason}."
    return Problem("no-connection", text, "", kind=NO_CONNECTION, subject=node, since=since)


def _detect(snapshot: Snapshot) -> Iterator[Problem]:
    view, observed = snapshot.view, snapshot.observed
    managers = {node.id: node for node in view.all(Node) if acting_role(node) is Role.MANAGER}
    if observed.trouble:
        yield health.no_writes(observed.trouble, alone=len(managers) == 1)
    if observed.managers is not None:
        yield from _of_reports(observed.managers, managers, observed, snapshot.now)
        return
    if observed.raft is not None:
        yield from health.frequent_elections([election_health(view, observed.raft)])
    down = [node for node in managers.values() if node.status.state is NodeState.DOWN]
    if down and (left := len(managers) - len(down)) <= len(managers) // 2 + 1:
        yield health.at_risk(left, len(managers), min(down, key=_latest_loss_first).id)


def _of_reports(
    cluster: ClusterHealth, managers: Mapping[str, Node], observed: Observed, now: int
) -> Iterator[Problem]:
    """A node that is being promoted or demoted has no problems as a manager."""
    reports = [
        each
        for each in cluster.managers
        if each.id in managers and (managers[each.id].spec.role is Role.MANAGER or each.role == "leader")
    ]
    reports.sort(key=lambda each: _latest_loss_first(managers[each.id]))
    expiries = {each.id: each.certificate_expires for each in reports}
    for problem in health.manager_problems(reports, cluster.quorum, now):
        of_node = observed.certificates.get(id := problem.subject_id)
        # The nodes' detector knows when that same certificate is overdue.
        of_nodes = problem.kind is health.CERTIFICATE and of_node and of_node.expires <= expiries[id]
        if not of_nodes and not (problem.kind is health.NO_WRITES and observed.trouble):
            yield problem


def _latest_loss_first(node: Node) -> tuple[bool, int]:
    """It is the latest loss that puts the quorum at risk, and a node that is not down yet was lost last."""
    return node.status.state is NodeState.DOWN, -node.status.down_at


def _outcome(snapshot: Snapshot, told: Told) -> str:
    node = snapshot.view.get(Node, told.subject_id)
    return f"Node {told.subject} is no longer a manager." if node and node.spec.role is Role.WORKER else ""


def election_health(view: View, status: RaftStatus) -> ManagerHealth:
    """Return the part of a manager's health that is about elections."""
    silence, own, slowness = status.silence, host(view, status.node_id), ""
    if silence is not None and silence.frozen:
        slowness = (
            f"{own} was frozen for {span(silence.length)} because of a lack of CPU or memory, or a slow disk"
        )
    elif silence is not None and silence.peer_id:
        slowness = (
            f"{own} heard nothing from {host(view, silence.peer_id)} for {span(silence.length)}, so one of "
            "them is overloaded or their link is slow"
        )
    elif silence is not None:
        slowness = (
            f"{own} got too few votes within {span(silence.length)} in a leader election, which indicates a "
            "slow network or slow disks"
        )
    return ManagerHealth(
        id=status.node_id,
        elections=status.elections,
        election_timeout=status.election_timeout,
        slowness=slowness,
    )


DETECTOR = Detector(
    (
        health.NO_QUORUM,
        health.NO_WRITES,
        health.AT_RISK,
        health.ELECTIONS,
        health.UNREACHABLE,
        health.TOO_OLD,
        health.LEFT_BEHIND,
        health.FOLLOWER_NO_WRITES,
        health.LAG,
        health.SLOW_DISK,
        health.NO_ROOM,
        health.CERTIFICATE,
        health.WRONG_ADDRESS,
    ),
    _detect,
    _outcome,
)
