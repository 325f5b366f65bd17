"""These functions say which nodes the cluster's HTTP ingress runs on, and why one does not serve. Pure."""

from cluster.objects import Cluster, Node
from cluster.objects.ingress import Ingress, NodeIngress
from cluster.states import NodeState
from manager.constraint.expression import matches, parse

SERVING, STARTING, STOPPING, FAILED, DOWN, OFF = "serving", "starting", "stopping", "failed", "down", "off"
BLOCKED = "blocked"


def ingress_of(cluster: Cluster | None) -> Ingress:
    """Return the cluster's settings, or the defaults while there is no cluster object."""
    return cluster.ingress if cluster is not None else Ingress()


def selects(ingress: Ingress, node: Node) -> bool:
    """Return whether the node is to open the cluster's ports."""
    return ingress.enabled and matches(parse(ingress.constraints), node)


def node_ingress(ingress: Ingress, node: Node | None) -> NodeIngress:
    """Return what the leader tells a node."""
    if node is None or not selects(ingress, node):
        return NodeIngress(edge=ingress.edge)
    shared = tuple(port for port, _ in ingress.shared_ports)
    return NodeIngress(
        http_port=ingress.http_port, https_port=ingress.https_port, edge=ingress.edge, shared_ports=shared
    )


def node_state(ingress: Ingress, node: Node) -> tuple[str, str]:
    """Return a node's state in one word, and a sentence with the reason or a remark."""
    described, wanted = node.description, node_ingress(ingress, node)
    has_ports, selected = bool(described.http_port or described.https_port), selects(ingress, node)
    if not has_ports and not selected:
        unmet = [str(each) for each in parse(ingress.constraints) if not each.matches(node)]
        return OFF, f"it does not meet {', '.join(unmet)}" if ingress.enabled else ""
    if node.status.state != NodeState.READY:
        return DOWN, f"the node is {node.status.state.value}"
    if described.ingress != wanted:
        return STARTING if selected or described.own_http_ports else STOPPING, ""
    if described.http_trouble:
        return FAILED, described.http_trouble
    if described.http_blocked and has_ports:
        return BLOCKED, "; ".join(f"{what}: {remedy}" for what, remedy in described.http_blocked)
    if described.own_http_ports:
        own = f"its daemon's settings have {' and '.join(described.own_http_ports)}"
        return SERVING if has_ports else OFF, own
    return SERVING, ""
