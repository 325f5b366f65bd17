"""Whole zones and proxy configurations, assembled from the parts that the network plane keeps."""

from collections.abc import Callable, Iterable, Mapping, Sequence

from cluster.protocol.dataplane import EndpointRecord, ServiceRecord
from netplane.model import Routed
from netplane.names.dns.zone import (
    Resident,
    Zone,
    by_service,
    containers_part,
    merge,
    prefix_of,
    service_part,
)
from netplane.relays.http_backends import backends, usual_options
from netplane.relays.http_config import Configuration, assembled, flags, frame


def build_zone(
    network: str,
    services: Iterable[ServiceRecord],
    endpoints: Iterable[EndpointRecord],
    residents: Iterable[Resident],
    serving: Callable[[str], tuple[str, ...]],
    subnet6: str = "",
) -> Zone:
    """Build the whole zone of the network called `network`. `serving` returns the addresses of a service's
    tasks that take connections."""
    prefix6 = prefix_of(subnet6)
    known = {service.service_id: service for service in services}
    tasks = by_service(endpoints)
    parts = [containers_part(network, tasks.pop("", ()), residents, prefix6)]
    for service_id in known.keys() | tasks.keys():
        parts.append(
            service_part(
                network, known.get(service_id), tasks.get(service_id, ()), serving(service_id), prefix6
            )
        )
    return merge(parts)


def http_configuration(
    services: Mapping[str, Routed],
    certificates: Sequence[str] = (),
    acme_account: str = "",
    https_port: int = 443,
    hosts: Sequence[tuple[str, ...]] = (),
) -> Configuration:
    """Generate the proxy's configuration for `services`, which are keyed by their ingress virtual IPs.

    Args: https_port: the port for redirects to HTTPS. hosts: for each certificate the host names that it is
    served for; if not given, all that it lists.
    """
    state = flags(known=True, acme_account=acme_account)
    text = assembled(frame(), backends(services, https_port), usual_options(https_port), state)
    return text._replace(certificates=tuple(certificates), hosts=tuple(hosts))
