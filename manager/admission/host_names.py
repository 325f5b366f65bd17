"""A spec that a user sends gets its host name below the base domain here, and nowhere else. Pure."""

from cluster.errors import InvalidArgument
from cluster.extensions.http import HOST, HTTP
from cluster.objects import Service
from cluster.spec import ServiceSpec
from cluster.validation.base_domain import lacks_host, with_host, with_present_variable
from manager.constraint.ingress import ingress_of
from manager.store import View


def named(view: View, spec: ServiceSpec, old: Service | None) -> ServiceSpec:
    """Return the spec with a host name, if its route has none. Raises InvalidArgument without a base domain.

    A stored service whose route has no host name stays private.
    """
    if not lacks_host(spec):
        return with_present_variable(spec, old.spec) if old else spec
    if old is not None and any(each and lacks_host(each) for each in (old.spec, old.previous_spec)):
        return spec
    if not (ingress := ingress_of(view.cluster())).domain:
        label = min(filter(HTTP.find, spec.labels or ()))
        raise InvalidArgument(
            f"label {label} requires the label {HOST}, because the cluster has no base domain. Add "
            f"{HOST}=NAME, or have an admin run `shoal ingress enable --domain DOMAIN`"
        )
    return with_host(spec, ingress)
