"""Chooses the nodes that keep copies of a replicated volume. Pure."""

from collections import Counter

from cluster.objects import Node, ReplicatedVolume
from manager.constraint.enforcer import unfit
from manager.replicated_volumes.nodes import able, knows_leases, reached
from manager.replicated_volumes.users import service_of
from manager.store import View


def receivers(view: View, volume: ReplicatedVolume) -> tuple[str, ...]:
    """Return the nodes that are to have copies: where the service may run, those that have some, then the
    ones with the fewest. While the owner is down, nobody can get a copy, and they stay."""
    nodes = view.by_id(Node)
    if volume.removed or not volume.node_id or not volume.most_copies:
        return ()
    if not reached(nodes, volume.node_id):
        return tuple(each for each in volume.receivers if nodes.get(each) is not None)
    having = {copy.node_id for copy in volume.copies}
    others = (other for other in view.all(ReplicatedVolume) if other.id != volume.id)
    burden = Counter(node_id for other in others for node_id in other.receivers)
    service = service_of(view, volume)
    eligible = [
        node
        for node in view.all(Node)
        if node.id != volume.node_id
        and able(node)
        and volume.id not in node.description.local_volumes
        and (node.id not in volume.overtaken or knows_leases(nodes, node.id))
    ]
    eligible.sort(
        key=lambda node: (
            service is not None and bool(unfit(service.spec.task_template, node)),
            node.id not in volume.receivers,
            node.id not in having,
            node.id not in volume.folders,
            burden[node.id],
            node.id,
        )
    )
    return tuple(sorted(node.id for node in eligible[: volume.most_copies]))
