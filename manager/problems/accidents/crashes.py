"""Repeated crashes of Shoal's own processes are a problem. The nodes count them. Pure."""

from collections.abc import Iterator

from cluster.objects import Node
from cluster.objects.node import CRASH_ADVICE
from cluster.values.problem import Problem
from manager.problems.nodes import node_kind, of_node
from manager.problems.snapshot import Detector, Snapshot

SHOAL_CRASHES = node_kind(
    "shoal-crashes",
    meaning="A node's shoald, manager or HAProxy process crashed or was killed three times within an hour. "
    "The problem is listed for 10 minutes after the last crash.",
    cure=CRASH_ADVICE,
    ended="Shoal's processes on node {subject} no longer crash.",
    hold=0,  # a manager that keeps crashing may not last any longer
)


def _detect(snapshot: Snapshot) -> Iterator[Problem]:
    for node in snapshot.view.all(Node):
        if crashes := node.description.crashes:
            text = f"On node {node.display_name}, {'; '.join(each.text for each in crashes)}."
            problem = of_node(node, SHOAL_CRASHES, "crashes", text, CRASH_ADVICE)
            yield problem._replace(causes=tuple(each.process for each in crashes), nodes=(node.id,))


DETECTOR = Detector((SHOAL_CRASHES,), _detect)
