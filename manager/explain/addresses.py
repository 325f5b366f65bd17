"""A stack is reached from outside at its routes' host names and its published ports. Pure."""

from collections.abc import Iterator, Sequence
from contextlib import suppress
from ipaddress import ip_address, ip_network
from itertools import islice

import msgspec

from cluster.api.stacks.maintenance import MaintenanceState
from cluster.extensions.affinity import affinity
from cluster.extensions.autoscaling import scaling
from cluster.extensions.http import http_routes
from cluster.extensions.publish import is_interface, places
from cluster.extensions.readiness import outer_ports, published_targets, readiness
from cluster.objects import Node, Service
from cluster.spec import PortConfig
from cluster.states import NodeState
from cluster.volumes.local_data import local_names
from manager.constraint.ingress import ingress_of
from manager.controller.board import Board
from manager.data.first_starts import unopened_port
from manager.explain.failover import left_data
from manager.explain.http import serves_http, unreached
from manager.orchestrator.jobs.job import is_job
from manager.orchestrator.replicated import replicas
from manager.replicated_volumes.problems import hostname
from manager.stacks.maintenance import state_of
from manager.store import View
from manager.store.tables import stack_of

_SHOWN = 5


class Address(msgspec.Struct, frozen=True, rename="pascal"):
    """An address is a URL, whose scheme is the protocol for a port. `every_node`: any node's address does."""

    service: str
    url: str = msgspec.field(name="URL")
    every_node: bool = False


class Addresses(msgspec.Struct, frozen=True, omit_defaults=True, rename="pascal"):
    """These are a stack's addresses; the warnings say why one does not answer."""

    addresses: list[Address]
    warnings: list[str]
    domain: str = ""
    """This is the base domain, while the ingress is enabled, and serves or has the stack's routes."""
    unchecked: list[str] = []
    """In a safe stack without routes, these published services have no health or readiness check."""
    maintenance: MaintenanceState | None = None
    base_domain: str = ""
    """A route without a host name gets one below this domain, whether or not the ingress serves it."""


def addresses(view: View, stack: str, board: Board | None = None) -> Addresses:
    """Return the addresses of a stack's services."""
    services = [each for each in view.all(Service) if stack_of(each) == stack]
    services.sort(key=lambda each: each.spec.name)
    unique = dict.fromkeys(at for each in services for at in (*_routes(view, each), *_ports(view, each)))
    shown = {each.service for each in unique}
    whys = ((each.spec.name, _unanswered(view, each)) for each in services if each.spec.name in shown)
    dead = [f"service {name}: {why}" for name, why in whys if why]
    ingress = ingress_of(view.cluster())
    routed = any(http_routes(each.spec) for each in services)
    domain = ingress.domain if ingress.enabled and (routed or serves_http(view)) else ""
    unchecked = [] if routed else [each.spec.name for each in services if _is_unchecked(view, each)]
    maintenance = state_of(view, stack)
    warnings = [*stack_warnings(view, services, board), *dead, *maintenance.warnings]
    in_force = maintenance if maintenance.enabled else None
    return Addresses(list(unique), warnings, domain, unchecked, in_force, ingress.domain)


def _is_unchecked(view: View, service: Service) -> bool:
    if not published_targets(service.spec) or readiness(service.spec.labels):
        return False
    observed = (task.status.served for task in view.tasks_of_service(service.id) if task.running)
    return any(served is not None and not served.has_health_check for served in observed)


def _unanswered(view: View, service: Service) -> str:
    """Return why a service's addresses, or some of them, lead to nothing; "" if all is well."""
    spec, settings = service.spec, scaling(service.spec)
    tasks = [task for task in view.tasks_of_service(service.id) if task.running]
    if not tasks:
        if service.stopped:
            return "it is stopped, so nothing answers. `shoal compose start` starts it"
        if is_job(service) or (settings is not None and not settings.least):
            return ""  # it runs when its time or a request comes
        if spec.mode.replicated is not None and not replicas(service):
            return f"it has 0 replicas, so nothing answers. `shoal service scale {spec.name}=1` starts it"
        return "no task runs, so nothing answers" if view.tasks_of_service(service.id) else ""
    closed = outer_ports(spec.labels, spec.endpoint_spec) if tasks else set()
    closed.difference_update(*(task.status.listening for task in tasks))
    loopback = {port for task in tasks for port in task.status.loopback}
    watched = {
        port
        for task in tasks
        for port in outer_ports(task.service_labels, task.endpoint.spec if task.endpoint else None)
    }
    for task in tasks:
        is_only_fault = task.status.served and closed == {task.status.served.awaited_in_vain} - loopback
        if closed and is_only_fault and (unopened := unopened_port(view, task)):
            return unopened  # as the release says it, so that a deployment warns once
    texts = {
        "{} listens only on loopback (127.0.0.1), not on 0.0.0.0": closed & loopback,
        "nothing listens on {} of its tasks so far": (closed & watched) - loopback,
        "it is not known whether {} is open, because the tasks started before the port was published or "
        "routed": closed - watched,
    }
    return "; ".join(text.format(_named(ports)) for text, ports in texts.items() if ports)


def _named(ports: set[int]) -> str:
    more = f" and {len(ports) - _SHOWN} more" if len(ports) > _SHOWN else ""
    return f"port {', '.join(map(str, sorted(ports)[:_SHOWN]))}{more}"


def stack_warnings(view: View, services: Sequence[Service], board: Board | None = None) -> Iterator[str]:
    """Yield a warning for each service that requests don't reach, and for tasks apart from their data."""
    for service in services:
        why, advice = unreached(view, service, board)
        if why:
            yield " ".join([f"service {service.spec.name}: {'; '.join(why)}.", *advice])
    yield from data_warnings(view, services)


def ingress_ports(view: View) -> tuple[int, int]:
    """Return the ports at which the nodes take HTTP and HTTPS; 0 for none."""
    ingress = ingress_of(view.cluster())
    described = [node.description for node in view.all(Node)]

    def port(wanted: int, opened: set[int]) -> int:
        return wanted if wanted in opened or not opened else min(opened)  # the nodes' own settings

    return (
        port(ingress.http_port, {each.http_port for each in described} - {0}),
        port(ingress.https_port, {each.https_port for each in described} - {0}),
    )


def route_urls(service: Service, ports: tuple[int, int]) -> Iterator[str]:
    """Yield a URL for each host name of a service's routes. `ports`: what `ingress_ports` returns."""
    for route in http_routes(service.spec):
        scheme, usual, port = ("https", 443, ports[1]) if route.tls else ("http", 80, ports[0])
        for host in route.hosts:
            at = host if port in (0, usual) else f"{host}:{port}"
            yield f"{scheme}://{at}{route.path}"


def _routes(view: View, service: Service) -> Iterator[Address]:
    return (Address(service.spec.name, url) for url in route_urls(service, ingress_ports(view)))


def _ports(view: View, service: Service) -> Iterator[Address]:
    ready = [node for node in view.all(Node) if node.status.state == NodeState.READY]
    ready.sort(key=lambda node: node.created_version)
    for port in service.endpoint.ports if service.endpoint is not None else ():
        if port.publish_mode != "host" and ready:
            yield from open_at(service, port, ready, mesh=True)
    for task in view.tasks_of_service(service.id):
        node = view.get(Node, task.node_id)
        if node is not None and task.running:
            for port in task.status.ports:
                yield from open_at(service, port, [node], mesh=False)


def open_at(service: Service, port: PortConfig, nodes: list[Node], *, mesh: bool) -> Iterator[Address]:
    """Yield a port's address at the first of these nodes, or at each place to which it is restricted."""
    protocol, number = port.protocol or "tcp", port.published_port
    own = [node.status.address or node.description.hostname for node in nodes]
    only = places(service.spec.labels, protocol, number)
    for host in [_host(place, own) for place in only] or own[:1]:
        at = f"[{host}]" if ":" in host else host
        yield Address(service.spec.name, f"{protocol}://{at}:{number}", mesh and not only)


def _host(place: str, own: list[str]) -> str:
    """Return an address as it is, and a node's address for a subnet; else a placeholder that names it."""
    if "/" not in place and not is_interface(place):
        return place
    for address in own:
        with suppress(ValueError):
            if ip_address(address) in ip_network(place, strict=False):
                return address
    return f"<address in {place}>"


def data_warnings(view: View, services: Sequence[Service]) -> Iterator[str]:
    """Yield a warning for data that tasks have left, and for volumes that an affinity group has twice."""
    nodes: dict[tuple[str, str], set[str]] = {}
    for service in services:
        yield from (f"{each.why}. {each.advice}" for each in islice(left_data(view, service), _SHOWN))
        group = affinity(service.spec.labels)
        for task in view.tasks_of_service(service.id) if group else ():
            if task.running:
                for name in local_names(task, view.get(Node, task.node_id)):
                    nodes.setdefault((group, name), set()).add(hostname(view, task.node_id))
    for (group, name), hosts in sorted(nodes.items()):
        if len(hosts) > 1:
            yield (
                f"tasks of the affinity group {group} run on {', '.join(sorted(hosts)[:_SHOWN])}, and each "
                f"node has its own volume {name}. Move the tasks to one node with `shoal task move`"
            )
