"""Filters are the conditions that a node must meet for a task, in SwarmKit's order, each with its message."""

from collections import Counter
from collections.abc import Collection, Iterable, Mapping
from textwrap import shorten

from msgspec import Struct

from cluster.extensions.container import ContainerOptions, container_options
from cluster.objects import SYNC_VOLUMES, Node, Task
from cluster.spec import Platform
from cluster.volumes.replicated import is_sync
from cluster.volumes.replicated import mounts as replicated_mounts
from manager.constraint import expression
from manager.constraint.enforcer import available
from manager.scheduler.nodes import HostPort, NodeInfo, generic_amounts, host_ports, reservations
from manager.scheduler.volumes import Volumes, WantedVolumes

READY, RESOURCES, PLUGINS, ENCRYPTION, DEVICES, CONSTRAINTS, PLATFORM, HOST_PORTS, MAX_REPLICAS, VOLUMES = (
    range(10)
)
DISK, DRBD = 10, 11

_WORDING = {
    READY: ("ready", "{nodes} not available for new tasks"),
    RESOURCES: ("resources", "insufficient resources on {nodes}"),
    PLUGINS: ("plugins", "missing plugin on {nodes}"),
    ENCRYPTION: ("encryption", "encrypted networks not possible on {nodes}"),
    DEVICES: ("devices", "missing device on {nodes}"),
    CONSTRAINTS: ("constraints", "scheduling constraints not satisfied on {nodes}"),
    PLATFORM: ("platform", "unsupported platform on {nodes}"),
    HOST_PORTS: ("host-ports", "host-mode port already in use on {nodes}"),
    MAX_REPLICAS: ("max-replicas", "max replicas per node limit exceed"),
    VOLUMES: ("volumes", "cannot fulfill requested CSI volume mounts on {nodes}"),
    DISK: ("disk", "disk too full on {nodes}"),
    DRBD: ("DRBD", "sync volumes not possible on {nodes}"),
}
"""Each filter's name, and its phrase in a task's error."""
_MAX_ERRORS, _MAX_ERROR_LENGTH = 2, 160
"""How much of what nodes say is in a task's error, and how long each may be."""


class Requirements(Struct, frozen=True):
    """Requirements are what every task of a group asks of a node."""

    service_id: str
    nano_cpus: int
    memory_bytes: int
    generic: Mapping[str, int]
    named: frozenset[tuple[str, str]]
    plugins: frozenset[tuple[str, str]]
    encryption: bool
    options: ContainerOptions
    constraints: tuple[expression.Constraint, ...]
    platforms: tuple[Platform, ...]
    ports: frozenset[HostPort]
    max_replicas: int
    volumes: WantedVolumes | None = None
    sync_volumes: bool = False
    ran_on: str = ""
    """This node takes the task even if its disk is too full, since it ran the task before it."""

    @classmethod
    def of(
        cls,
        task: Task,
        drivers: Mapping[str, str],
        encrypted: Collection[str] = (),
        volumes: Volumes | None = None,
    ) -> "Requirements":
        """Return the requirements of a task; `drivers` says what driver each network has, `encrypted` names
        the networks whose nodes must be able to encrypt, `volumes` are the cluster's.

        Raises InvalidArgument when a constraint can't be read.
        """
        reserved = reservations(task)
        placement = task.spec.placement
        return cls(
            service_id=task.service_id,
            nano_cpus=reserved.nano_cpus,
            memory_bytes=reserved.memory_bytes,
            generic=generic_amounts(reserved.generic_resources) if reserved.generic_resources else {},
            named=frozenset(
                (named.kind, named.value)
                for resource in reserved.generic_resources or ()
                if (named := resource.named_resource_spec) is not None
            ),
            plugins=frozenset(_plugins(task, drivers)),
            encryption=any(attachment.network_id in encrypted for attachment in task.networks),
            options=container_options(task.service_labels),
            constraints=expression.parse(placement.constraints or ()) if placement else (),
            platforms=tuple(placement.platforms or ()) if placement else (),
            ports=host_ports(task),
            max_replicas=placement.max_replicas if placement else 0,
            volumes=(volumes or Volumes()).wanted(task),
            sync_volumes=any(map(is_sync, replicated_mounts(task.spec.container_spec))),
            ran_on=task.ran_on,
        )


def _plugins(task: Task, drivers: Mapping[str, str]) -> Iterable[tuple[str, str]]:
    for attachment in task.networks:
        if attachment.network_id in drivers:
            yield "Network", drivers[attachment.network_id]
    for mount in task.spec.mounts:
        driver = mount.volume_options.driver_config if mount.volume_options else None
        if driver is not None and driver.name:
            yield "Volume", driver.name
    log_driver = task.spec.log_driver or task.log_driver
    if log_driver is not None and log_driver.name not in ("", "none"):
        yield "Log", log_driver.name


def names(refusals: Mapping[int, int]) -> dict[str, int]:
    """Refusals by the filter's name, for logs."""
    return {_WORDING[filter][0]: nodes for filter, nodes in refusals.items()}


def refusal(info: NodeInfo, needs: Requirements, already: int = 0) -> int | None:
    """Return the first filter that refuses one more task on the node, on which `already` tasks of the same
    group are being placed; None when the node is suitable."""
    node = info.node
    if not available(node):
        return READY
    if not _resources_suffice(info, needs, already):
        return RESOURCES
    if not plugins_present(node.description.engine.plugins, needs.plugins):
        return PLUGINS
    if needs.encryption and not node.description.encryption.works:
        return ENCRYPTION
    if needs.options.lacking(node.description.devices):
        return DEVICES
    if not expression.matches(needs.constraints, node):
        return CONSTRAINTS
    if not runs(node.description.platform, needs.platforms):
        return PLATFORM
    if needs.ports and (already or any(info.ports[port] > 0 for port in needs.ports)):
        return HOST_PORTS
    if needs.max_replicas and info.active_by_service[needs.service_id] + already >= needs.max_replicas:
        return MAX_REPLICAS
    if needs.volumes is not None and needs.volumes.on(node) is None:
        return VOLUMES
    if needs.sync_volumes and SYNC_VOLUMES not in node.description.engine.knows:
        return DRBD
    return DISK if node.description.disk_full and node.id != needs.ran_on else None


def _resources_suffice(info: NodeInfo, needs: Requirements, already: int) -> bool:
    count = already + 1
    return (
        (not needs.nano_cpus or needs.nano_cpus * count <= info.free_cpus)
        and (not needs.memory_bytes or needs.memory_bytes * count <= info.free_memory)
        and all(not n or n * count <= info.free_generic(kind) for kind, n in needs.generic.items())
        and (not needs.named or (not already and names_free(info, needs.named)))
    )


def names_free(info: NodeInfo, named: Iterable[tuple[str, str]]) -> bool:
    """Return whether the node has these generic resources, (kind, name), and no task has them."""
    return all(name in info.free_names(kind) for kind, name in named)


def plugins_present(offered: Collection[tuple[str, str]], plugins: Iterable[tuple[str, str]]) -> bool:
    """Return whether these plugins are there. A node that names none of a kind has those built in."""
    kinds = {kind for kind, _ in offered}
    return all(plugin in offered for plugin in plugins if plugin[0] in kinds)


def runs(node: Platform, platforms: Collection[Platform]) -> bool:
    """Return whether a node of this platform runs what is for one of these; none named: for all."""
    return not platforms or any(_matches(node, wanted) for wanted in platforms)


def _matches(node: Platform, wanted: Platform) -> bool:
    return (not wanted.os or wanted.os.lower() == node.os.lower()) and (
        not wanted.architecture or _architecture(wanted) == _architecture(node)
    )


def _architecture(platform: Platform) -> str:
    return expression.architecture(platform.architecture)


def unencrypted(node: Node) -> str:
    """Return why the node can't encrypt networks."""
    return node.description.encryption.trouble or "it has not reported whether it can"


def explain(
    refusals: Mapping[int, int], errors: Collection[str] = (), of_volumes: Collection[str] = ()
) -> str:
    """Return why no node is suitable, in Swarm's words: the commonest reason first, then in filter order.

    `errors`: what nodes that can't encrypt say of it. `of_volumes`: why volumes can't be had.
    """
    details = {ENCRYPTION: errors, VOLUMES: of_volumes}
    reasons = sorted(Counter(refusals).items(), key=lambda item: (-item[1], item[0]))
    phrases = [phrase(filter, nodes) + _why(details.get(filter, ())) for filter, nodes in reasons if nodes]
    return f"no suitable node ({'; '.join(phrases)})" if phrases else "no suitable node"


def phrase(filter: int, nodes: int) -> str:
    """Say that a filter refuses so many nodes."""
    return _WORDING[filter][1].format(nodes="1 node" if nodes == 1 else f"{nodes} nodes")


def _why(errors: Collection[str]) -> str:
    details = [shorten(error, _MAX_ERROR_LENGTH, placeholder=" …") for error in sorted(errors)]
    return f": {', and '.join(details[:_MAX_ERRORS])}" if details else ""
