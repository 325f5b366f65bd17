"""A network policy is taken only where it would be enforced. Pure."""

from cluster.errors import FailedPrecondition, InvalidArgument
from cluster.extensions.http import is_routed
from cluster.extensions.network_policy import FEATURE, LABEL, NOT_ENFORCED, policy
from cluster.networks.drivers import HOST
from cluster.objects import Network, Node
from cluster.spec import ServiceSpec
from manager.store import View


def check_enforced(view: View, spec: ServiceSpec, stored: ServiceSpec | None = None) -> None:
    """Refuse a policy that the service's networks, or some node, would pass over.

    Raises InvalidArgument or FailedPrecondition. `stored`: what the service has now.
    """
    if not (text := policy(spec.labels)):
        return
    if stored is not None and policy(stored.labels) == text:
        if _has_filter(view, stored) and not _has_filter(view, spec):
            raise InvalidArgument(NOT_ENFORCED)
        return
    if not _has_filter(view, spec):
        raise InvalidArgument(NOT_ENFORCED)
    described = (node.description for node in view.all(Node) if node.description.hostname)
    if older := sorted(each.hostname for each in described if FEATURE not in each.engine.knows):
        more = f" and {len(older) - 1} more" if len(older) > 1 else ""
        raise FailedPrecondition(
            f"label {LABEL} would not be enforced: the version of Shoal on node {older[0]}{more} knows no "
            "network policies; upgrade or remove such nodes first"
        )


def _has_filter(view: View, spec: ServiceSpec) -> bool:
    """Return whether the service's tasks are in a network of the cluster, where nodes filter for them."""
    targets = (each.target for each in spec.task_template.networks or spec.networks or ())
    attached = (view.get(Network, target) or view.by_name(Network, target) for target in targets)
    networks = [network for network in attached if network is not None]
    if any(network.driver == HOST for network in networks):
        return False
    in_ingress = is_routed(spec.labels) or any(port.publish_mode != "host" for port in spec.ports)
    return in_ingress or any(not network.predefined for network in networks)
