"""Nodes are found by their conditions, so that the check of one service or task does not look at them all."""

from collections.abc import Iterator

from cluster.objects import Node
from cluster.states import NodeState

DOWN = "down"
CHANGING_ROLE = "changing role"
# The following are keys of ready nodes only.
PORT_TAKEN = "port taken"
"""Something else on the node has a port of the routing mesh."""
HTTP = "http"
HTTPS = "https"
HTTP_FAILS = "http fails"


def hostname_key(hostname: str) -> str:
    """Return the key of the nodes with this hostname."""
    return f"hostname {hostname}"


def refused_key(service_id: str, port: int) -> str:
    """Return the key of the ready nodes whose HTTP requests get no connection to a service's port."""
    return f"refused {service_id} {port}"


def condition_keys(node: Node) -> Iterator[str]:
    """Yield a node's keys."""
    description = node.description
    yield hostname_key(description.hostname)
    if node.spec.role is not node.role:
        yield CHANGING_ROLE
    if node.status.state == NodeState.DOWN:
        yield DOWN
    if node.status.state != NodeState.READY:
        return
    if description.taken_ports:
        yield PORT_TAKEN
    if description.http_port:
        yield HTTP
    if description.https_port:
        yield HTTPS
    if description.http_trouble:
        yield HTTP_FAILS
    for service_id, port in description.http_refused:
        yield refused_key(service_id, port)
