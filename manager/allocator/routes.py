"""Each HTTP route, a host name with a path, belongs to one service. Pure."""

from cluster.errors import InvalidArgument
from cluster.extensions.http import ACME, HOST, OFF, PASSWORD, PATH, TLS, HttpRoute, http_routes, routed_names
from cluster.objects import Secret, Service
from cluster.pki.http_certificates import certificate_of, covers
from cluster.spec import ServiceSpec
from cluster.spec.payload import payload_bytes
from cluster.validation.base_domain import shared_certificate, web_host
from cluster.values.booleans import yes_or_no
from cluster.values.htpasswd import users_of
from cluster.values.stack_label import STACK
from manager.constraint.ingress import ingress_of
from manager.store import View
from manager.store.service_keys import route_key
from manager.store.tables import stack_of

MAX_RESPONSE_BYTES = 8 << 20
"""All routes' pages and headers may have so many bytes: a node gets them in one message."""


def check_routes(view: View, spec: ServiceSpec, service_id: str = "") -> None:
    """Raise InvalidArgument when another service than `service_id` has a host name and path of the spec. For
    the API, before a service is created or updated. A route that stays as it is stored needs no secret."""
    routes = http_routes(spec)
    if not routes:
        return
    stored = view.get(Service, service_id)
    kept = http_routes(stored.spec) if stored else ()
    changed = [route for route in routes if route not in kept]
    ingress = ingress_of(view.cluster())
    shared, reserved = shared_certificate(ingress.domain), web_host(ingress)
    for route in changed:
        if reserved in route.hosts and not any(reserved in each.hosts for each in kept):
            raise InvalidArgument(
                f"the host name {reserved} is reserved for the cluster's web page: "
                f"choose another {route.label(HOST)}"
            )
        if route.tls not in ("", ACME) and not (route.tls == shared and route.acme_hosts):
            _check_certificate(view, route)
        if route.password and (why := password_fault(view, route.password)):
            raise InvalidArgument(f"label {route.label(PASSWORD)}: {why}")
    if (size := sum(map(_response_bytes, routes))) > sum(map(_response_bytes, kept)):
        _check_room(view, size, service_id)
    wanted = {name: route for route in routes for name in route.names}
    rivals = (each for name in wanted for each in view.services_with(route_key(name)))
    for service, held in ((each, held) for each in rivals for held in each.served_specs):
        for name in routed_names(held) if service.id != service_id else ():
            if name in wanted:
                advice = f"choose another {wanted[name].label(HOST)} or {wanted[name].label(PATH)}"
                if stack_of(service) == (spec.labels or {}).get(STACK):
                    advice += ". If that service was renamed, deploy with --prune, which removes it"
                raise InvalidArgument(
                    f"HTTP requests for {name} are led to service '{service.spec.name}' already: {advice}"
                )


def https_warnings(new: Service, old: Service | None) -> list[str]:
    """Return a warning if a site goes back to plain HTTP, by its route or by a published port."""
    if old is None:
        return []
    routes = http_routes(new.spec)
    lost = {host for route in http_routes(old.spec) if route.tls for host in route.hosts}
    lost -= {host for route in routes if route.tls for host in route.hosts}
    if routes or not new.spec.ports:
        lost &= {host for route in routes for host in route.hosts}
    if not lost:
        return []
    return [
        f"HTTPS ends for {', '.join(sorted(lost))}, and browsers that remember the redirect will fail. "
        "To avoid that, deploy this revision with `tls` in its route"
    ]


def _response_bytes(route: HttpRoute) -> int:
    pages = (route.error_page, route.error_502, route.error_503, route.error_504)
    return sum(len(text.encode()) for text in (*pages, *map("".join, route.headers)))


def _check_room(view: View, size: int, service_id: str) -> None:
    others = (
        route for each in view.all(Service) if each.id != service_id for route in http_routes(each.spec)
    )
    if size + sum(map(_response_bytes, others)) > MAX_RESPONSE_BYTES:
        raise InvalidArgument(
            f"the error pages and headers of all routes would exceed {MAX_RESPONSE_BYTES >> 20} MiB: "
            "use smaller pages, or write `error-page: off` in named routes, which inherit them"
        )


def password_fault(view: View, name: str) -> str:
    """Return why nodes can't check passwords by a secret, or ""."""
    secret = view.by_name(Secret, name)
    if secret is None:
        return f"there is no secret {name} with users and passwords"
    try:
        users_of(payload_bytes(secret.spec.data))
    except (InvalidArgument, ValueError) as error:
        return f"secret {name} is not in htpasswd form: {error}"
    return ""


def _meant(tls: str) -> str:
    """Return a hint for a word that is a valid name of a secret, and was probably meant as a switch."""
    word = tls.lower()
    if word in (ACME, "auto", "letsencrypt") or yes_or_no(word):
        return f": write {ACME} for a certificate that the cluster gets by itself, or the name of a secret"
    return f": write {OFF} for HTTP without TLS" if word in (OFF, "none") or yes_or_no(word) is False else ""


def _check_certificate(view: View, route: HttpRoute) -> None:
    secret = view.by_name(Secret, route.tls)
    if secret is None:
        raise InvalidArgument(f"label {route.label(TLS)}: there is no secret {route.tls}{_meant(route.tls)}")
    try:
        certificate = certificate_of(payload_bytes(secret.spec.data))
    except InvalidArgument as error:
        raise InvalidArgument(f"label {route.label(TLS)}: secret {route.tls}: {error}") from error
    if missing := [host for host in route.hosts if not covers(certificate, host)]:
        raise InvalidArgument(
            f"label {route.label(TLS)}: the certificate in secret {route.tls} is not for {missing[0]}"
        )
