"""A service may run in the network of another one, as Compose's `network_mode: service:NAME` asks.

The service that has the network is the *owner*, and a service that uses it is a *follower*.
`manager/sidecars` states the rules.
"""

import re
from typing import NamedTuple

from cluster.errors import InvalidArgument
from cluster.extensions.depends_on import COMPLETED, HEALTHY, dependency, depends_on, whole_name
from cluster.extensions.http import is_routed
from cluster.extensions.network_policy import policy
from cluster.extensions.options import Extension, Labels, Option, Who
from cluster.spec import ContainerSpec, DNSConfig, ServiceSpec

LABEL = "shoal.network-of"
_NAME = re.compile(r"[\w.-]{1,63}", re.ASCII)


class Owner(NamedTuple):
    """A follower's owner, by its name. A follower may ask to start only when the owner is healthy."""

    name: str
    must_be_healthy: bool = False

    def __str__(self) -> str:
        return f"{self.name}:{HEALTHY}" if self.must_be_healthy else self.name


def _parse(text: str) -> Owner:
    named = dependency(text)
    if not _NAME.fullmatch(named.name) or named.condition == COMPLETED or named.restart or not named.required:
        raise InvalidArgument(f"write NAME or NAME:{HEALTHY}, not {text!r}")
    return Owner(named.name, named.condition == HEALTHY)


def owner_of(labels: Labels) -> Owner | None:
    """Return the owner of the service or task with these labels, with its full name; None if it has none."""
    owner = _OWNER.get(labels)
    return owner and owner._replace(name=whole_name(ServiceSpec(labels=dict(labels or {})), owner.name))


def _check(spec: ServiceSpec) -> None:
    if (owner := _OWNER.get(spec.labels)) is None:
        return
    if whole_name(spec, owner.name) == spec.name:
        raise InvalidArgument(f"label {LABEL}: a service cannot use its own network")
    container = spec.task_template.container_spec or ContainerSpec()
    dns = container.dns_config or DNSConfig()  # `docker service update` sends an empty one
    of_network = {
        "published ports": spec.ports,
        "an HTTP route": is_routed(spec.labels),
        "a network policy": policy(spec.labels),
        "a host name": container.hostname,
        "DNS settings": dns.nameservers or dns.search or dns.options,
        "extra hosts": container.hosts,
    }
    if own := next((what for what, given in of_network.items() if given), ""):
        raise InvalidArgument(
            f"label {LABEL}: the service runs in the network of {owner.name}, so it cannot have {own}: "
            f"move that setting to {owner.name}"
        )
    # The owner's task may become ready only when the follower listens, so that wait could last for ever.
    if any(each.name == owner.name and each.condition == HEALTHY for each in depends_on(spec.labels)):
        raise InvalidArgument(
            f"label {LABEL}: to wait for the health check of {owner.name}, write "
            f"{LABEL}={owner.name}:{HEALTHY}, and remove that condition from the service's dependencies"
        )


_OWNER = Option(
    LABEL,
    _parse,
    f"Run in the network of another service of the stack, as a sidecar: SERVICE or SERVICE:{HEALTHY}",
    "vpn",
    on_nodes=True,
)
SIDECAR = Extension(
    "Sidecar", "reference/sidecars.md", [_OWNER], who=Who.TEAM, build=_check, replaces_tasks=True
)
