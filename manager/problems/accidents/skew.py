"""These problems name the nodes whose clocks differ from the others'. Pure."""

from collections.abc import Iterator
from statistics import median_low

from cluster.objects import Node
from cluster.seams import SECOND
from cluster.system.wall_clock import MAX_SKEW
from cluster.values.problem import Problem
from manager.explain.formatting import sentence
from manager.guidance import SET_CLOCK, skew_text
from manager.problems.nodes import leader_name, node_kind, of_node
from manager.problems.snapshot import Detector, Snapshot

CLOCK_SKEW = node_kind(
    "clock-skew",
    meaning=f"A node's clock differs from the leader's by more than {MAX_SKEW // SECOND} s. If most nodes "
    "agree with each other but not with the leader, the problem is reported for the leader.",
    cure=sentence(SET_CLOCK),
    ended="The clock of node {subject} no longer differs from the others.",
    shown=5,
)


def _detect(snapshot: Snapshot) -> Iterator[Problem]:
    view, observed = snapshot.view, snapshot.observed
    if not observed.skews:
        return
    leader = (observed.raft.node_id,) if observed.raft is not None else ()
    skews = {**dict.fromkeys((*leader, *observed.connected), 0), **observed.skews}
    usual, reference = median_low(skews.values()), "most nodes"
    agreeing = sum(abs(skew - usual) <= MAX_SKEW for skew in skews.values())
    if not (usual and leader and agreeing > len(skews) // 2):
        usual, reference = 0, leader_name(view, observed)
    for node_id, skew in skews.items():
        if abs(skew - usual) > MAX_SKEW and (node := view.get(Node, node_id)) is not None:
            text = f"The clock of node {node.display_name} is {skew_text(skew - usual)} that of {reference}."
            yield of_node(node, CLOCK_SKEW, "clock", text, CLOCK_SKEW.cure)._replace(nodes=(node_id,))


DETECTOR = Detector((CLOCK_SKEW,), _detect)
