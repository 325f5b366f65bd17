"""A host name or published port may move from one service to another within one change. Pure."""

from msgspec.structs import replace

from cluster.extensions.http import http_routes, routed_names, with_hosts
from cluster.spec import PortConfig, ServiceSpec


def port_claim(port: PortConfig) -> str:
    """Return a published port as `claims` names it."""
    return f"{port.published_port}/{port.protocol or 'tcp'}"


def claims(spec: ServiceSpec) -> set[str]:
    """Return what a service may have to hand over: its host names with their path, and its published
    ports."""
    return {*routed_names(spec), *(port_claim(port) for port in spec.ports if port.published_port)}


def without_claims(spec: ServiceSpec, given_up: set[str]) -> ServiceSpec:
    """Return the spec without these host names and ports."""
    if given_up.intersection(routed_names(spec)):
        hosts = {
            route.name: [host for host in route.hosts if host + route.path not in given_up]
            for route in http_routes(spec)
        }
        spec = replace(spec, labels=with_hosts(spec, hosts))
    if spec.endpoint_spec is not None and spec.endpoint_spec.ports:
        ports = [port for port in spec.endpoint_spec.ports if port_claim(port) not in given_up]
        spec = replace(spec, endpoint_spec=replace(spec.endpoint_spec, ports=ports or None))
    return spec
