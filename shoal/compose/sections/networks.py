"""Read the networks of a Compose file and its services' attachments, and convert them for the API."""

from collections.abc import Iterable, Mapping

from cluster.errors import InvalidArgument
from cluster.networks import drivers
from cluster.spec import IPAM, IPAMConfig, NetworkAttachmentConfig, NetworkSpec
from shoal.client.stacks.namespace import Namespace
from shoal.compose.sections.outside import external, named
from shoal.compose.syntax import reading
from shoal.compose.syntax.long_form import LongAttachment, LongNetwork, LongService
from shoal.compose.syntax.node import Node

PREDEFINED = frozenset({*drivers.PREDEFINED, "default"})
"""Networks that every node has; what is attached to them has no aliases."""
DEFAULT = "default"
"""The network of services that name none; it is there without being written."""


def read_network(key: str, node: Node) -> LongNetwork:
    """Read a network of the file. Of an external one only the name counts."""
    return named(key, node, reading.record(node, LongNetwork, {"external": external}))


def read_attachments(node: Node) -> dict[str, LongAttachment | None]:
    """Read a service's networks by their names in the file, each with its settings."""
    if isinstance(node.value, list):
        return dict.fromkeys(reading.strings(node))
    return reading.entries(
        node, lambda item: None if item.value is None else reading.record(item, LongAttachment)
    )


def attachments(
    wanted: Mapping[str, LongAttachment | None],
    networks: Mapping[str, LongNetwork],
    namespace: Namespace,
    service: str,
) -> list[NetworkAttachmentConfig]:
    """Return a service's network attachments, with its own name as an alias. Raises InvalidArgument."""
    attached = []
    for key, given in (wanted or {DEFAULT: None}).items():
        if key not in networks and key != DEFAULT:
            raise InvalidArgument(f"undefined network {key!r}: define it under networks at the top")
        target = networks.get(key, {}).get("name") or namespace.scope(key)
        options = given or {}
        aliases = [*options.get("aliases", ()), *(() if target in PREDEFINED else (service,))]
        attached.append(
            NetworkAttachmentConfig(
                target=target, aliases=aliases or None, driver_opts=options.get("driver_opts")
            )
        )
    return sorted(attached, key=lambda attachment: attachment.target)


def used(services: Iterable[LongService]) -> list[str]:
    """Return the names in the file of all networks that services attach to."""
    return list(dict.fromkeys(key for each in services for key in each.get("networks") or (DEFAULT,)))


def spec(key: str, network: LongNetwork, namespace: Namespace) -> NetworkSpec:
    """Return the spec of a network that the stack creates. Raises InvalidArgument."""
    driver = network.get("driver") or drivers.OVERLAY
    if driver != drivers.OVERLAY:
        raise InvalidArgument(
            f"a stack makes overlay networks, and services can't use one of driver {driver} that is "
            "made here: leave driver out, or create the network first and write external: true"
        )
    ipam = network.get("ipam", {})
    pools = [
        IPAMConfig(
            subnet=pool.get("subnet", ""),
            gateway=pool.get("gateway", ""),
            ip_range=pool.get("ip_range", ""),
            auxiliary_addresses=pool.get("aux_addresses"),
        )
        for pool in ipam.get("config", ())
    ]
    addresses = IPAM(driver=ipam.get("driver", ""), options=ipam.get("options"), config=pools or None)
    return NetworkSpec(
        name=network.get("name") or namespace.scope(key),
        driver=driver,
        options=network.get("driver_opts"),
        labels=namespace.labels(network.get("labels")),
        internal=network.get("internal", False),
        attachable=network.get("attachable", False),
        enable_ipv6=network.get("enable_ipv6", False),
        enable_ipv4=network.get("enable_ipv4"),
        ipam=addresses if "ipam" in network else None,
    )
