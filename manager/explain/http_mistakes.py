"""These sentences explain that a service's HTTP port is not the one at which its tasks listen."""

from cluster.extensions.http import PORT, http_routes
from cluster.objects import Node, Service
from cluster.states import NodeState
from manager.store import View


def mistaken(view: View, service: Service) -> tuple[list[str], list[str]]:
    """Return why requests don't reach the service, and what to do; both are empty if nothing is known."""
    why, advice = [], []
    for port, label in {each.port: each.label(PORT) for each in reversed(http_routes(service.spec))}.items():
        nodes = sorted(
            node.display_name
            for node in view.all(Node)
            if node.status.state == NodeState.READY and (service.id, port) in node.description.http_refused
        )
        if nodes:
            why.append(f"HTTP requests at node {nodes[0]} get no connection to port {port} of its tasks")
            advice.append(
                f"Set {label} to the port at which the program listens, on all addresses (0.0.0.0)."
            )
    return why, advice
