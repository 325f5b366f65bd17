"""Read the networks of a Compose file and its services' attachments, and convert them for the API."""

from collections.abc import Iterable, Mapping

from cluster.errors import InvalidArgument
from cluster.networks import drivers
from cluster.spec import IPAM, IPAMConfig, NetworkAttachmentConfig, NetworkSpec
from shoal.client.stacks.namespace import Namespace
from shoal.compose.sections.outside import external, named
from shoal.compose.syntax import reading
from shoal.compose.syntax.node import Node
from shoal.compose.syntax.reading import Config

PREDEFINED = frozenset({*drivers.PREDEFINED, "default"})
"""Networks that every node has; what is attached to them has no aliases."""
DEFAULT = "default"
"""The network of services that name none; it is there without being written."""

_POOL: dict[str, reading.Reader] = {
    "subnet": reading.text,
    "gateway": reading.text,
    "ip_range": reading.text,
    "aux_addresses": reading.labels,
}
_IPAM: dict[str, reading.Reader] = {
    "driver": reading.text,
    "config": lambda node: reading.items(node, lambda item: reading.section(item, _POOL)),
    "options": reading.labels,
}
_NETWORK: dict[str, reading.Reader] = {
    "name": reading.text,
    "driver": reading.text,
    "driver_opts": reading.labels,
    "ipam": lambda node: reading.section(node, _IPAM),
    "external": external,
    "internal": reading.truth,
    "attachable": reading.truth,
    "labels": reading.labels,
    "enable_ipv6": reading.truth,
    "enable_ipv4": reading.truth,
}
ATTACHMENT: dict[str, reading.Reader] = {
    "aliases": reading.strings,
    "driver_opts": reading.labels,
    "ipv4_address": reading.text,
    "ipv6_address": reading.text,
    "priority": reading.ignored,
}


def read_network(key: str, node: Node) -> Config:
    """Read a network of the file. Of an external one only the name counts."""
    return named(key, node, reading.section(node, _NETWORK, ("enable_ipv4",)))


def read_attachments(node: Node) -> dict[str, Config | None]:
    """Read a service's networks by their names in the file, each with its settings."""
    if isinstance(node.value, list):
        return dict.fromkeys(reading.strings(node))
    return reading.entries(
        node, lambda item: None if item.value is None else reading.section(item, ATTACHMENT)
    )


def attachments(
    wanted: Mapping[str, Config | None], networks: Mapping[str, Config], namespace: Namespace, service: str
) -> list[NetworkAttachmentConfig]:
    """Return a service's network attachments, with its own name as an alias. Raises InvalidArgument."""
    found = []
    for key, given in (wanted or {DEFAULT: None}).items():
        if key not in networks and key != DEFAULT:
            raise InvalidArgument(f"undefined network {key!r}: define it under networks at the top")
        target = networks.get(key, {}).get("name") or namespace.scope(key)
        options = given or {}
        aliases = [*options.get("aliases", ()), *(() if target in PREDEFINED else (service,))]
        found.append(
            NetworkAttachmentConfig(
                target=target, aliases=aliases or None, driver_opts=options.get("driver_opts")
            )
        )
    return sorted(found, key=lambda attachment: attachment.target)


def used(services: Iterable[Config]) -> list[str]:
    """Return the names in the file of all networks that services attach to."""
    return list(dict.fromkeys(key for each in services for key in each.get("networks") or (DEFAULT,)))


def spec(key: str, network: Config, namespace: Namespace) -> NetworkSpec:
    """Return the spec of a network that the stack creates. Raises InvalidArgument."""
    driver = network.get("driver") or drivers.OVERLAY
    if driver != drivers.OVERLAY:
        raise InvalidArgument(
            f"a stack makes overlay networks, and services can't use one of driver {driver} that is "
            "made here: leave driver out, or create the network first and write external: true"
        )
    ipam = network.get("ipam")
    return NetworkSpec(
        name=network.get("name") or namespace.scope(key),
        driver=driver,
        options=network.get("driver_opts"),
        labels=namespace.labels(network.get("labels")),
        internal=network.get("internal", False),
        attachable=network.get("attachable", False),
        enable_ipv6=network.get("enable_ipv6", False),
        enable_ipv4=network.get("enable_ipv4"),
        ipam=None
        if ipam is None
        else IPAM(
            driver=ipam.get("driver", ""),
            options=ipam.get("options"),
            config=[
                IPAMConfig(
                    subnet=pool.get("subnet", ""),
                    gateway=pool.get("gateway", ""),
                    ip_range=pool.get("ip_range", ""),
                    auxiliary_addresses=pool.get("aux_addresses"),
                )
                for pool in ipam.get("config", ())
            ]
            or None,
        ),
    )
