"""Refuses synchronous replication where it can't work, and options that don't fit a volume.

A volume never changes its replication in silence, and never shrinks. Pure.
"""

from cluster.errors import Conflict, FailedPrecondition, InvalidArgument
from cluster.objects import SYNC_VOLUMES, Node, ReplicatedVolume, Service
from cluster.spec import TaskSpec
from cluster.volumes import tunnels
from cluster.volumes.replicated import ASYNC, DRIVER, REPLICATION, SIZE, SYNC, Wanted, is_sync, size_option
from manager.constraint.enforcer import unfit
from manager.replicated_volumes.nodes import able
from manager.replicated_volumes.users import wanted_volumes
from manager.store import View

MAX_NAMED = 5
"""A refusal names so many nodes."""


def check_service(view: View, old: Service | None, new: Service, *, shrinking: bool) -> None:
    """Refuse what a write newly asks of a service's volumes. Raises ShoalError.

    With `shrinking`, a size may be less than the volume's, which then stays: a rollback brings such a size.
    """
    _check_drivers(old, new)
    before = wanted_volumes(old) if old is not None else {}
    for name, wanted in wanted_volumes(new).items():
        volume, asked = _existing(view, name), wanted.size or wanted.capacity
        if volume is not None:
            check_replication(volume, wanted)
            if not shrinking and (
                name not in before or asked not in (before[name].size, before[name].capacity)
            ):
                check_size(volume, asked)
        elif wanted.size and not (name in before and before[name].size):
            _check_port(view, name, new)
            check_possible(view, name, task=new.spec.task_template)


def check_replication(volume: ReplicatedVolume, wanted: Wanted) -> None:
    """Raise Conflict unless a volume is replicated in the way that is asked for."""
    name = volume.id
    if volume.sync is None and wanted.size:
        raise Conflict(
            f"volume {name} has {REPLICATION}={ASYNC}: scale its service to 0, and run `shoal volume convert "
            f"{name} -o {REPLICATION}={SYNC} -o {SIZE}={size_option(wanted.size)}` first"
        )
    if volume.sync is not None and not wanted.size:
        raise Conflict(
            f"volume {name} has {REPLICATION}={SYNC}: give it the options {REPLICATION}={SYNC} and "
            f"{SIZE}={size_option(volume.sync.size)}, or scale its service to 0, and run "
            f"`shoal volume convert {name} -o {REPLICATION}={ASYNC}` first"
        )


def check_size(volume: ReplicatedVolume, size: int) -> None:
    """Raise InvalidArgument if a volume is larger than `size`, in bytes; 0 asks for no size."""
    present = volume.capacity if volume.sync is None else volume.sync.size
    if not present and 0 < size < volume.size:
        raise InvalidArgument(
            f"volume {volume.id} holds {size_option(volume.size)}, which is more than "
            f"{SIZE}={size_option(size)}: choose a larger size, or delete files first"
        )
    if 0 < size < present:
        has = size_option(present)
        raise InvalidArgument(
            f"volume {volume.id} has {SIZE}={has}, and can't shrink to {size_option(size)}: ask for {has} or "
            "more, or export its data and import that into a smaller volume"
        )


def check_possible(
    view: View, name: str, *, task: TaskSpec | None = None, node_id: str = "", alone: bool = False
) -> None:
    """Raise FailedPrecondition unless two nodes can keep a new sync volume.

    Both must fit `task`, and one must be `node_id`, if these are given. With `alone`, one will do: after
    a disaster, the data comes back before the other nodes do.
    """
    for service in view.all(Service):
        _check_port(view, name, service)
    if (cluster := view.cluster()) is not None and (port := _port(view)) in cluster.ingress.ports:
        raise FailedPrecondition(
            f"volume {name}: {REPLICATION}={SYNC} needs port {port}: give the HTTP ingress another port"
        )
    faults = {node.id: _fault(node, task) for node in view.all(Node)}
    fitting = [id for id, fault in faults.items() if not fault]
    if len(fitting) >= (1 if alone else 2) and node_id in ("", *fitting):
        return
    blamed = [node for node in view.all(Node) if faults[node.id] and (len(fitting) < 2 or node.id == node_id)]
    named = sorted(f"{node.display_name} {faults[node.id]}" for node in blamed)
    why = "; ".join(named[:MAX_NAMED]) or "the cluster has only one node"
    advice = "`shoal doctor` on a node says what to install there"
    if sum(not _fault(node, None) for node in view.all(Node)) >= 2 > len(fitting):
        advice = "Let the service's constraints allow a second node"
    raise FailedPrecondition(
        f"volume {name}: {REPLICATION}={SYNC} needs two nodes that can store the volume, but {why}. "
        f"{advice}; or add a node, or use {REPLICATION}={ASYNC}"
    )


def _port(view: View) -> int:
    cluster = view.cluster()
    return tunnels.port(cluster.data_path_port if cluster is not None else 0)


def _check_port(view: View, name: str, service: Service) -> None:
    port = _port(view)
    endpoints = filter(None, (service.endpoint, *(each.endpoint_spec for each in service.served_specs)))
    ports = (each for endpoint in endpoints for each in endpoint.ports or ())
    if any(each.published_port == port and each.protocol != "sctp" for each in ports):
        raise FailedPrecondition(
            f"volume {name}: {REPLICATION}={SYNC} needs port {port} on its nodes, which service "
            f"{service.spec.name} publishes. Change the service's published port"
        )


def _check_drivers(old: Service | None, new: Service) -> None:
    """Refuse the option for the local driver, which would ignore it where it has such a volume already."""
    before = old.spec.task_template.mounts if old is not None else ()
    for mount in new.spec.task_template.mounts:
        driver = mount.volume_options.driver_config if mount.volume_options else None
        if driver is not None and driver.name in ("", "local") and is_sync(mount) and mount not in before:
            raise InvalidArgument(
                f"volume {mount.source}: {REPLICATION}={SYNC} needs the driver {DRIVER}: set the volume's "
                "driver"
            )


def _fault(node: Node, task: TaskSpec | None) -> str:
    if SYNC_VOLUMES not in node.description.engine.knows:
        return "lacks DRBD or its tools"
    if not able(node):
        return "is not ready and active"
    return "does not fit the service's placement" if task is not None and unfit(task, node) else ""


def _existing(view: View, name: str) -> ReplicatedVolume | None:
    volume = view.get(ReplicatedVolume, name)
    return volume if volume is not None and not volume.removed and volume.node_id else None
