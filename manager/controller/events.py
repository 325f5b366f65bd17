"""Several controllers filter the store's events by these predicates."""

from cluster.objects import Node
from manager.store import Event


def node_matters(event: Event) -> bool:
    """Return whether a placement may depend on a node's change."""
    old, new = event.old, event.new
    if not isinstance(old, Node) or not isinstance(new, Node):
        return True
    return (
        old.status.state != new.status.state
        or old.status.address != new.status.address
        or old.spec != new.spec
        or old.role != new.role
        or old.description != new.description
    )


def drivers_matter(event: Event) -> bool:
    """Return False for a node's change that leaves its state and its CSI drivers as they are."""
    old, new = event.old, event.new
    if not isinstance(old, Node) or not isinstance(new, Node):
        return True
    return old.status.state != new.status.state or old.description.csi_drivers != new.description.csi_drivers
