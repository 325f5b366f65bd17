"""These sentences explain why HTTP requests don't reach a service: no node takes them, or a certificate is
missing."""

from collections.abc import Iterator
from enum import IntEnum
from typing import NamedTuple

from cluster.errors import InvalidArgument
from cluster.extensions.http import PORT, HttpRoute, acme_secret, http_routes, never_matches
from cluster.objects import Node, Secret, Service
from cluster.pki.http_certificates import certificate_of, covers
from cluster.spec.payload import payload_bytes
from manager.allocator.routes import password_fault
from manager.allocator.shared_ports import withheld_ports
from manager.allocator.stand_ins import former_certificates, waiting
from manager.certificate_status import is_for_another, public_part
from manager.constraint.ingress import BLOCKED, FAILED, OFF, ingress_of, node_state
from manager.controller.board import CERTIFICATES, Board
from manager.store import View
from manager.store.node_keys import HTTP, HTTP_FAILS, HTTPS, refused_key
from manager.store.tables import stack_of

ENABLE_INGRESS = "Run `shoal ingress enable`; `shoal ingress status` shows each node."


class HttpCause(IntEnum):
    """Requests fail for these causes. A service is reported with its first."""

    WRONG_PORT = 1
    SECRET = 2
    ROUTE = 3
    NO_INGRESS = 4
    INGRESS_FAILS = 5
    NO_CERTIFICATE = 6


class HttpFault(NamedTuple):
    """A fault keeps requests from a service. `node_id`: the node whose ingress fails."""

    cause: HttpCause
    why: str
    advice: str = ""
    node_id: str = ""


def http_faults(view: View, service: Service, board: Board | None = None) -> Iterator[HttpFault]:
    """Yield why requests don't reach the service."""
    routes = http_routes(service.spec)
    for route in routes:
        yield from _of_route(view, service, route, board)
        yield from _withheld(view, service, route)
    for route in routes:
        if route.password and (fault := password_fault(view, route.password)):
            yield HttpFault(HttpCause.SECRET, f"{route.names[0]} answers 503 to everybody: {fault}")
        if fault := never_matches(route.path):
            yield HttpFault(HttpCause.ROUTE, f"only the literal path {route.path} is routed; {fault}")
    yield from (HttpFault(HttpCause.WRONG_PORT, *each) for each in zip(*mistaken(view, service), strict=True))


def unreached(view: View, service: Service, board: Board | None = None) -> tuple[list[str], list[str]]:
    """Return why requests don't get to the service's tasks, and what to do; both are empty if all is well."""
    faults = [each for each in http_faults(view, service, board) if each.cause is not HttpCause.WRONG_PORT]
    advice = (each.advice for each in faults if each.advice)
    return list(dict.fromkeys(each.why for each in faults)), list(dict.fromkeys(advice))


def _withheld(view: View, service: Service, route: HttpRoute) -> Iterator[HttpFault]:
    """Within a stack, a route beside the published port is a step of the handover, and no fault."""
    ingress = ingress_of(view.cluster())
    port = ingress.https_port if route.tls else ingress.http_port
    holder = withheld_ports(view).get(port)
    if holder is not None and (stack_of(holder) or holder.id) != (stack_of(service) or service.id):
        why = f"requests for {route.hosts[0]} go to another service, which publishes port {port}"
        yield HttpFault(HttpCause.ROUTE, why, "`shoal ingress status` says how to hand the port over.")


def _of_route(view: View, service: Service, route: HttpRoute, board: Board | None) -> list[HttpFault]:
    if not view.has_node_with(HTTPS if route.tls else HTTP):
        why = f"no node takes {'HTTPS' if route.tls else 'HTTP'} requests for {route.hosts[0]}"
        return [HttpFault(HttpCause.NO_INGRESS, why, _ingress_advice(view, by_tls=bool(route.tls)))]
    errors = [
        HttpFault(
            HttpCause.INGRESS_FAILS,
            f"node {node.display_name} takes no HTTP requests: {node.description.http_trouble}",
            "",
            node.id,
        )
        for node in view.nodes_with(HTTP_FAILS)
    ]
    if errors:
        return errors
    if route.tls and not route.acme_hosts:
        return [HttpFault(HttpCause.SECRET, why) for why in _wrong(view, route.tls, route.hosts)]
    held = {host: view.by_name(Secret, acme_secret(host)) for host in route.acme_hosts}
    hosts = [host for host, each in held.items() if each is None or is_for_another(public_part(each), host)]
    reasons = board.reasons[CERTIFICATES] if board is not None else {}
    because = {host: f": {reasons[host]}" if host in reasons else "" for host in hosts}
    return [
        HttpFault(HttpCause.NO_CERTIFICATE, f"there is no certificate for {host} yet{meanwhile}{reason}")
        for host, reason in because.items()
        for meanwhile in (_meanwhile(view, service, route, host),)
    ]


def _meanwhile(view: View, service: Service, route: HttpRoute, host: str) -> str:
    """Return a remark on what is served until a route has its certificate for `host`, or ""."""
    host = host if host in route.hosts else route.hosts[0]  # it waits for a wildcard
    if former := former_certificates(view, service).get(host):
        return f" (the one in secret {former.spec.name} is served until then)"
    if (note := waiting(view, service).get(host)) and not (note.secret or route.password):
        return " (plain HTTP is served until then, or until shoald restarts)"
    return ""


def _ingress_advice(view: View, *, by_tls: bool) -> str:
    """Return what to do when no node takes requests. If the ingress is enabled, that names the cause."""
    ingress = ingress_of(view.cluster())
    if not ingress.enabled:
        return ENABLE_INGRESS
    if not (ingress.https_port if by_tls else ingress.http_port):
        option = "--https-port 443" if by_tls else "--http-port 80"
        return f"The ingress has no port for these requests: run `shoal ingress enable {option}`."
    nodes = ((*node_state(ingress, node), node.display_name) for node in view.all(Node))
    state, cause, name = min(
        nodes, key=lambda each: (each[0] not in (FAILED, BLOCKED), each[0] == OFF, each[2])
    )
    cause = cause.rstrip(".") or f"it is {state}"
    return (
        f"The ingress is enabled, but no node serves it. On node {name}: {cause}. `shoal ingress status` "
        "shows each node."
    )


def serves_http(view: View) -> bool:
    """Return whether a node's ingress takes requests, and does not fail."""
    return any(not node.description.http_trouble for key in (HTTP, HTTPS) for node in view.nodes_with(key))


def _wrong(view: View, name: str, hosts: tuple[str, ...]) -> list[str]:
    """Return what is wrong with the certificate that a user has stored in a secret."""
    secret = view.by_name(Secret, name)
    if secret is None:
        return [f"there is no secret {name} with its certificate"]
    try:
        certificate = certificate_of(payload_bytes(secret.spec.data))
    except (InvalidArgument, ValueError) as error:
        return [f"secret {name} is no certificate for it: {error}"]
    others = [host for host in hosts if not covers(certificate, host)]
    return [f"the certificate in secret {name} is not for {host}" for host in others[:1]]


def mistaken(view: View, service: Service) -> tuple[list[str], list[str]]:
    """Return the HTTP ports at which the service's tasks are known not to listen, and what to do."""
    why, advice = [], []
    for port, label in {each.port: each.label(PORT) for each in reversed(http_routes(service.spec))}.items():
        nodes = sorted(node.display_name for node in view.nodes_with(refused_key(service.id, port)))
        if nodes:
            why.append(
                f"HTTP requests at node {nodes[0]} cannot connect to port {port} of the service's tasks"
            )
            advice.append(
                f"Set {label} to the port at which the program listens, on all addresses (0.0.0.0)."
            )
    return why, advice
