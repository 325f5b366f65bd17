"""The HTTP ingress shares a port with the service that published it first. Pure.

The ingress listens behind the routing mesh, and gets new connections whenever the service does not publish
the port. So the port changes hands, in either direction, without ever being closed.
"""

from collections.abc import Iterable

from msgspec.structs import replace

from cluster.errors import InvalidArgument
from cluster.extensions.http import http_routes, is_routed
from cluster.objects import Secret, Service
from cluster.objects.ingress import Ingress
from cluster.spec import PortConfig
from manager.allocator.ports import check_ingress_ports, ports_of
from manager.allocator.stand_ins import is_usable, waiting
from manager.constraint.ingress import ingress_of
from manager.store import View
from manager.store.node_keys import HTTP, HTTPS
from manager.store.service_keys import port_key
from manager.store.tables import stack_of


def publisher(view: View, port: int) -> Service | None:
    """Return the service that publishes a TCP port on the routing mesh."""
    return next(iter(view.services_with(port_key("tcp", port, "ingress"))), None)


def withheld_ports(view: View) -> dict[int, Service]:
    """Return the ports of the ingress whose connections still go to a service."""
    shared = ingress_of(view.cluster()).shared_ports
    return {port: service for port, _ in shared if (service := publisher(view, port)) is not None}


def with_shared_ports(view: View, before: Ingress, after: Ingress) -> Ingress:
    """Return new settings with the ports that they share. Raises ShoalError if a port can't be had."""
    added = after.ports - before.ports
    new = {port: service.spec.name for port in added if (service := publisher(view, port)) is not None}
    check_ingress_ports(view, added - new.keys())
    kept = {port: name for port, name in before.shared_ports if port in after.ports}
    return replace(after, shared_ports=tuple(sorted((kept | new).items())))


def check_taking_back(view: View, old: Service | None, new: Service) -> None:
    """Refuse to publish a shared port again if the service would get the requests of another stack."""
    ingress = ingress_of(view.cluster())
    for port, name in ingress.shared_ports:
        if name != new.spec.name or not _publishes(new, port) or (old and _publishes(old, port)):
            continue
        stack = stack_of(new)
        others = (s for s in view.all(Service) if s.id != new.id and (not stack or stack_of(s) != stack))
        if any(is_routed(spec.labels) for each in others for spec in each.served_specs):
            raise InvalidArgument(
                f"port '{port}' can't be published again: the routes of other stacks need it now. "
                "Deploy this revision with a route in place of the port"
            )


def as_routed(view: View, service: Service) -> Service:
    """Return a service that takes a shared port back with its former routes, until the port is allocated."""
    before = service.previous_spec
    if before is None or service.endpoint is None or is_routed(service.spec.labels):
        return service
    pending = _tcp(service.spec.ports) - _tcp(service.endpoint.ports)
    takes_back = any(port in pending for port, _ in ingress_of(view.cluster()).shared_ports)
    return replace(service, spec=before) if takes_back else service


def handover_warnings(view: View, old: Service | None, new: Service, now: int) -> list[str]:
    """Return a warning if a site is down after its route has replaced a published port. `now` in ns."""
    ingress, routes = ingress_of(view.cluster()), http_routes(new.spec)
    dropped = _tcp(old.spec.ports) - _tcp(new.spec.ports) if old and routes else set()
    if not (port := min(dropped & {80, 443, *ingress.ports}, default=0)):
        return []
    if not (ingress.enabled or view.has_node_with(HTTP) or view.has_node_with(HTTPS)):
        return [
            f"the whole site goes down, as it gives up port {port} and the ingress is off. "
            "To avoid that, run `shoal ingress enable` first"
        ]
    served = waiting(view, new)
    down = {
        host
        for route in routes
        for host in route.hosts
        if route.acme_hosts
        and not (host in served and (served[host].secret or not route.password))
        and not is_usable(view.by_name(Secret, route.secret_for(host)), host, now)
    }
    if not down or 443 in _tcp(new.spec.ports):  # then the service itself goes on serving HTTPS
        return []
    return [
        f"requests for {', '.join(sorted(down))} fail from the removal of port {port} until the certificate "
        "is issued. To go on serving plain HTTP, deploy the route without `tls` first"
    ]


def _tcp(ports: Iterable[PortConfig]) -> set[int]:
    return {each.published_port for each in ports if (each.protocol or "tcp") == "tcp"}


def _publishes(service: Service, port: int) -> bool:
    return any((each.protocol, each.published_port) == ("tcp", port) for each in ports_of(service))
