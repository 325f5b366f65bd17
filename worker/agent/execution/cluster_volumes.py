"""Turns a task's cluster volumes into bind mounts or devices of its container."""

from collections.abc import Awaitable, Callable, Iterable, Mapping
from pathlib import Path

from cluster.objects import Task
from cluster.spec import Mount
from worker.agent.execution.node_access import Access
from worker.agent.executor import TaskRejected
from worker.model.edits import DeviceNode, Edits, joined

ClusterVolumes = Callable[[Task], Awaitable[Mapping[str, Path]]]
"""A callback publishes a task's cluster volumes here and returns paths by target. Raises TaskRejected."""


async def no_volumes(task: Task) -> Mapping[str, Path]:
    """Reject the task; this is the default on a node without CSI drivers."""
    raise TaskRejected("this node has no cluster volumes")


def as_binds(mounts: Iterable[Mount], volumes: Mapping[str, Path]) -> list[Mount]:
    """Return the mounts with cluster volumes as bind mounts of host paths, omitting block devices."""
    binds = []
    for mount in mounts:
        if mount.type != "cluster":
            binds.append(mount)
        elif not (path := volumes[mount.target]).is_block_device():
            binds.append(Mount(type="bind", source=str(path), target=mount.target, read_only=mount.read_only))
    return binds


def with_devices(access: Access, task: Task, volumes: Mapping[str, Path]) -> Access:
    """Return `access` extended by the task's cluster volumes that are block devices."""
    devices = tuple(
        DeviceNode(path=each.target, host_path=str(path), permissions="r" if each.read_only else "")
        for each in task.volumes
        if (path := volumes[each.target]).is_block_device()
    )
    return access._replace(edits=joined((access.edits, Edits(device_nodes=devices)))) if devices else access
