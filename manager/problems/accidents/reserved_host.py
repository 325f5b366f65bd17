"""A route that was stored before its host name was reserved for the web page is a problem."""

from collections.abc import Iterator

from cluster.extensions.http import HOST, http_routes
from cluster.validation.base_domain import web_host
from cluster.values.problem import Area, Kind, Level, Problem
from manager.constraint.ingress import ingress_of
from manager.problems.snapshot import Detector, Snapshot
from manager.store.service_keys import host_key
from manager.store.tables import stack_of

RESERVED_HOST = Kind(
    "route-reserved",
    "route",
    Area.SERVICES,
    Level.WARNING,
    meaning="A service has a route for `shoal.DOMAIN`, the host name reserved for Shoal's web page. The "
    "route works, but if it belongs to a team, the web page has no trusted certificate.",
    cure="Give the route another host name.",
    ended="Service {subject} no longer routes the web page's host name.",
)


def _detect(snapshot: Snapshot) -> Iterator[Problem]:
    host = web_host(ingress_of(snapshot.view.cluster()))
    for service in snapshot.seen.services_with(host_key(host)) if host else ():
        if labels := [route.label(HOST) for route in http_routes(service.spec) if host in route.hosts]:
            yield Problem(
                f"reserved-host/{service.id}",
                f"Service {service.spec.name} routes {host}, which is reserved for the cluster's web page "
                "and its certificate.",
                f"Set a different host name in {' and '.join(labels)}, then deploy or update the service.",
                kind=RESERVED_HOST,
                subject=service.spec.name,
                subject_id=service.id,
                stack=stack_of(service),
                services=(service.id,),
            )


DETECTOR = Detector((RESERVED_HOST,), _detect)
