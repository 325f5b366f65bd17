"""Services are found by what they may claim, so that the check of one does not look at all the others.

Most keys only narrow the search: they stand for any spec that the service still has.
"""

from collections.abc import Iterator

from cluster.extensions.autoscaling import MAX
from cluster.extensions.depends_on import depends_on, whole_name
from cluster.extensions.http import http_routes
from cluster.extensions.rebalance import may_move
from cluster.extensions.sidecar import owner_of
from cluster.objects import Service
from cluster.spec import ServiceSpec
from cluster.spec.image_names import repository_of
from cluster.values.logins import registry_in
from cluster.values.stack_label import STACK
from cluster.volumes.file_servers import is_file_server
from cluster.volumes.task_data import mount_key

STAND_IN = "stand-in"
"""A service has this key if a former certificate may stand in for one of its host names."""
GLOBAL = "global"
REBALANCED = "rebalanced"
AUTOSCALED = "autoscaled"
ACME = "acme"
"""The service wants certificates from the authority."""
DEVICE = "device"
"""A volume of the service may be a folder or device of its node."""


def port_key(protocol: str, number: int, mode: str) -> str:
    """Return the key of the services that publish a port in this mode."""
    return f"port {protocol or 'tcp'} {number} {mode or 'ingress'}"


def route_key(name: str) -> str:
    """Return the key of the services that have a host name with a path."""
    return f"route {name}"


def host_key(host: str) -> str:
    """Return the key of the services that have a host name or wildcard, with any path."""
    return f"host {host}"


def below_key(domain: str) -> str:
    """Return the key of the services that have a host name below a domain."""
    return f"below {domain}"


def secret_key(name: str) -> str:
    """Return the key of the services whose routes have their certificate or passwords in a secret."""
    return f"secret {name.lower()}"


def awaited_key(name: str) -> str:
    """Return the key of the services that wait for the one of this name."""
    return f"awaits {name.lower()}"


def follower_key(name: str) -> str:
    """Return the key of the services that use the network of the one with this name."""
    return f"follows {name.lower()}"


def writer_key(key: str) -> str:
    """Return the key of the services that have a writable mount with this `mount_key`."""
    return f"writes {key}"


def previous_key(reference: str) -> str:
    """Return the key of the services whose previous spec names a network, secret or config."""
    return f"previous {reference}"


def login_key(stack: str, source: str = "") -> str:
    """Return the key of a stack's services that have a login; `source` is a repository or a registry."""
    return f"login {stack} {source}"


def in_stack(key: str, stack: str) -> str:
    """Return the key of one stack's services with a key."""
    return f"{key}\0{stack}"


def parents(host: str) -> list[str]:
    """Return the domains above a host name."""
    parts = host.split(".")
    return [".".join(parts[begin:]) for begin in range(1, len(parts))]


def claim_keys(service: Service) -> set[str]:
    """Return a service's keys. One that is changing its stack counts as a stranger to both."""
    specs = [spec for spec in (*service.served_specs, service.previous_spec) if spec is not None]
    keys = {key for spec in specs for key in _keys(spec)}
    for port in service.endpoint.ports if service.endpoint else ():
        keys.add(port_key(port.protocol, port.published_port, port.publish_mode))
    keys.update(
        key for each in service.stand_ins if each.secret for key in (STAND_IN, secret_key(each.secret))
    )
    stack, *others = {(spec.labels or {}).get(STACK, "") for spec in specs}
    if not others:
        keys |= {in_stack(key, stack) for key in keys}
    if (labels := service.spec.labels) and service.registry_auth:
        image = service.spec.task_template.image
        keys.update(
            login_key(labels.get(STACK, ""), each) for each in ("", repository_of(image), registry_in(image))
        )
    return keys


def _keys(spec: ServiceSpec) -> Iterator[str]:
    if spec.mode.global_ is not None or spec.mode.global_job is not None:
        yield GLOBAL
    if may_move(spec.labels):
        yield REBALANCED
    if MAX in (spec.labels or ()):
        yield AUTOSCALED
    for port in spec.ports:
        yield port_key(port.protocol, port.published_port, port.publish_mode)
    for route in http_routes(spec):
        yield from map(secret_key, filter(None, (route.tls, *route.secrets, route.password)))
        yield from map(route_key, route.names)
        if route.acme_hosts:
            yield ACME
        for host in route.hosts:
            yield host_key(host)
            yield from map(below_key, parents(host))
    yield from (awaited_key(whole_name(spec, each.name)) for each in depends_on(spec.labels))
    if (owner := owner_of(spec.labels)) is not None:
        yield follower_key(owner.name)
    for mount in spec.task_template.mounts:
        driver = mount.volume_options.driver_config if mount.volume_options else None
        if driver and driver.options and driver.options.get("device") and not is_file_server(driver.options):
            yield DEVICE
        if mount.source and not mount.read_only:
            yield writer_key(mount_key(mount))
