"""While a host name waits for its certificate by ACME, the one that it had stands in. Pure."""

from collections.abc import Iterable

from msgspec.structs import replace

from cluster.extensions.http import HttpRoute, http_routes
from cluster.objects import Secret, Service
from cluster.objects.service import StandIn
from cluster.rbac import CERTIFICATE_OF, SHARED
from cluster.spec import ServiceSpec
from cluster.values.stack_label import STACK
from manager.certificate_status import is_for_another, public_part, validity_of
from manager.store import View
from manager.store.tables import stack_of


def with_stand_ins(view: View, old: Service, new: Service, now: int) -> Service:
    """Return `new` with a note of how `old` served each name that now awaits a certificate. `now` in ns."""
    if stack_of(old) != stack_of(new):
        return replace(new, stand_ins=())
    before = _by_host(old.served_specs)
    noted = waiting(view, old)  # even if `new` needs none, as it may be rolled back
    for host, route in _by_host([new.spec]).items():
        if not route.acme_hosts or host not in before:
            continue
        name, awaited = before[host].secret_for(host), route.secret_for(host)
        present, former = view.by_name(Secret, awaited), view.by_name(Secret, name) if name else None
        if name == awaited or is_usable(present, host, now):
            continue
        note = StandIn(host=host, awaited=awaited, unusable_id=present.id if present else "")
        if host in noted:
            noted[host] = replace(noted[host], awaited=awaited, unusable_id=note.unusable_id)
        elif former is not None:
            noted[host] = replace(note, secret=name, access=_access(former))
        elif not name:
            noted[host] = note
    return replace(new, stand_ins=tuple(noted.values())) if noted or new.stand_ins else new


def waiting(view: View, service: Service) -> dict[str, StandIn]:
    """Return the stand-ins whose host names still await their certificates, by host name."""
    if not service.stand_ins:
        return {}
    routes = (route for spec in service.served_specs for route in http_routes(spec))
    wanted = {(host, route.secret_for(host)) for route in routes for host in route.hosts}
    return {
        each.host: each
        for each in service.stand_ins
        if (each.host, each.awaited) in wanted
        and ((present := view.by_name(Secret, each.awaited)) is None or present.id == each.unusable_id)
    }


def former_certificates(view: View, service: Service) -> dict[str, Secret]:
    """Return the secrets that stand in, by host name. One whose owner or sharing has changed does not."""
    return {
        host: secret
        for host, each in waiting(view, service).items()
        if each.secret
        and (secret := view.by_name(Secret, each.secret)) is not None
        and _access(secret) == each.access
    }


def is_usable(secret: Secret | None, host: str, now: int) -> bool:
    """Return whether a secret has a certificate for a host name that has not expired. `now` in ns."""
    pem = public_part(secret)
    validity = validity_of(pem)
    return validity is not None and validity.end > now and not is_for_another(pem, host)


def _access(secret: Secret) -> tuple[str, ...]:
    return tuple((secret.spec.labels or {}).get(each, "") for each in (STACK, SHARED, CERTIFICATE_OF))


def _by_host(specs: Iterable[ServiceSpec]) -> dict[str, HttpRoute]:
    """Return the last route of each host name, preferring those with TLS."""
    routes = sorted((each for spec in specs for each in http_routes(spec)), key=lambda each: bool(each.tls))
    return {host: route for route in routes for host in route.hosts}
