"""A network policy is taken only where it would be enforced, and gaps in teams' walls are told. Pure."""

from collections.abc import Iterator

from cluster.errors import InvalidArgument
from cluster.extensions.http import is_routed
from cluster.extensions.network_policy import NOT_ENFORCED, policy
from cluster.networks.drivers import BRIDGE, HOST
from cluster.objects import Network
from cluster.objects.user import team_stacks
from cluster.spec import ServiceSpec
from cluster.values.stack_label import STACK
from manager.store import View


def check_enforced(view: View, spec: ServiceSpec, stored: ServiceSpec | None = None) -> None:
    """Refuse a policy that the service's networks would pass over.

    Raises InvalidArgument. `stored`: what the service has now.
    """
    if not (text := policy(spec.labels)):
        return
    if stored is not None and policy(stored.labels) == text:
        if _has_filter(view, stored) and not _has_filter(view, spec):
            raise InvalidArgument(NOT_ENFORCED)
        return
    if not _has_filter(view, spec):
        raise InvalidArgument(NOT_ENFORCED)


def needs_walls(view: View, spec: ServiceSpec) -> bool:
    """Return whether a service is a team's, and its tasks are on their nodes' default bridge."""
    cluster = view.cluster()
    if cluster is None or (spec.labels or {}).get(STACK) not in team_stacks(cluster.users):
        return False
    if networks := _networks(view, spec):
        return any(network.predefined and network.driver == BRIDGE for network in networks)
    return not _in_ingress(spec)


def wall_warnings(view: View, spec: ServiceSpec, stored: ServiceSpec | None = None) -> Iterator[str]:
    """Yield a sentence if the running tasks of a team's service are not isolated."""
    if not needs_walls(view, spec):
        return
    if stored is None or stored.task_template != spec.task_template:
        return
    if (stored.labels or {}).get(STACK) != (spec.labels or {}).get(STACK):
        yield (
            f"the running tasks of service {spec.name} reach on the default bridge what they did before it "
            f"was this team's: replace them with `shoal service update --force {spec.name}`"
        )


def _has_filter(view: View, spec: ServiceSpec) -> bool:
    """Return whether the service's tasks are in a network of the cluster, where nodes filter for them."""
    networks = _networks(view, spec)
    if any(network.driver == HOST for network in networks):
        return False
    return _in_ingress(spec) or any(not network.predefined for network in networks)


def _networks(view: View, spec: ServiceSpec) -> list[Network]:
    targets = (each.target for each in spec.task_template.networks or spec.networks or ())
    attached = (view.get(Network, target) or view.by_name(Network, target) for target in targets)
    return [network for network in attached if network is not None]


def _in_ingress(spec: ServiceSpec) -> bool:
    return is_routed(spec.labels) or any(port.publish_mode != "host" for port in spec.ports)
