"""Reports machines that were refused because another one has their node's identity. Pure."""

from collections.abc import Iterator

from cluster.objects import Node
from cluster.protocol.clones import clone_advice
from cluster.values.problem import Problem
from manager.dispatcher.queries.observed import Observed
from manager.problems.nodes import node_kind, of_node
from manager.problems.snapshot import Detector
from manager.store import View

CLONED = node_kind(
    "node-cloned",
    meaning="Two machines use the same node identity, for example after a disk was cloned. The managers "
    "refuse the second machine.",
    cure="To keep the refused machine, shut down the other one and run `shoal swarm reclaim` on the "
    "refused machine. Otherwise run `shoal swarm leave` on the refused machine.",
    ended="Node {subject} no longer has a clone.",
)


def clone_problems(view: View, observed: Observed) -> Iterator[Problem]:
    """Yield one problem for each node that has clones."""
    for node_id, addresses in observed.clones.items():
        if (node := view.get(Node, node_id)) is not None:
            holder, clones = node.status.address, " and at ".join(addresses)
            text = (
                f"Node {node.display_name} ({holder}) shares its identity with a machine at {clones}, which "
                "is refused and runs no new tasks. Either machine may be the clone."
            )
            yield of_node(node, CLONED, "clone", text, clone_advice("on the refused machine", holder))


DETECTOR = Detector((CLONED,), lambda at: clone_problems(at.view, at.observed))
