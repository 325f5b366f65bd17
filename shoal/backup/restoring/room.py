"""A restore asks each node whether it can take its volumes. Replaced data stays, and frees no room."""

from collections import defaultdict
from collections.abc import Sequence
from typing import NamedTuple

from msgspec.structs import replace

from cluster.errors import Conflict
from cluster.quotas.measures import size_text
from cluster.volumes.backup import VolumeTarget
from cluster.volumes.replicated import DRIVER
from shoal.backup.node import ThisNode
from shoal.backup.volumes import ask_nodes, room_for


class Need(NamedTuple):
    """A volume's archive has so many bytes. One on its own disk has a `path`."""

    target: VolumeTarget
    size: int
    path: str = ""


async def room_obstacles(swarm: ThisNode, needs: Sequence[Need]) -> list[Conflict]:
    """Return why nodes can't take these volumes. Raises ShoalError."""
    reasons, unmounted, unanswered = [], [], set()
    by_disk: dict[tuple[str, int], list[Need]] = defaultdict(list)
    free: dict[tuple[str, int], int] = {}
    for need in needs:
        if (room := await room_for(swarm, need.target)) is None:
            if need.target.driver != DRIVER:
                unanswered.add(need.target.hostname)
            continue
        hostname = room.hostname or need.target.hostname
        if room.vacant_mount_point and not need.target.force:
            unmounted.append(_unmounted(need.target, room.vacant_mount_point))
        if room.obstacle:
            reasons.append(f"volume {need.target.name} can't be written on {hostname}: {room.obstacle}")
        else:
            placed = Need(
                replace(need.target, hostname=hostname), max(0, need.size - room.reserved), room.path
            )
            by_disk[hostname, room.disk].append(placed)
            free[hostname, room.disk] = room.free
    if unanswered:  # a node of 0.3.0 does not tell its room, but answers this
        survey, _ = await ask_nodes(swarm)
        silent = unanswered - {host.hostname for host in survey.hosts if not host.problem}
        reasons += [
            f"{name} does not answer: bring it back, or name a node with --node" for name in sorted(silent)
        ]
    shortages = (shortage(sharing, free[disk]) for disk, sharing in by_disk.items())
    return [*unmounted, *(Conflict(reason) for reason in reasons), *filter(None, shortages)]


def _unmounted(target: VolumeTarget, mount_point: str) -> Conflict:
    return Conflict(
        f"the disk of volume {target.name} is not mounted at {mount_point} on {target.hostname}, and may "
        "have newer data than the backup. Mount that disk or its replacement. Go on without a disk only if "
        "it is gone for good: the files then lie beneath the mount point, and outrank those on the disk"
    ).unless("--force")


def shortage(needs: Sequence[Need], free: int) -> Conflict | None:
    """Return the refusal of volumes that share a disk with too few `free` bytes."""
    if (size := sum(each.size for each in needs)) <= max(free, 0):
        return None
    names = ", ".join(each.target.name + (f" in {each.path}" if each.path else "") for each in needs)
    has_choice = any(each.target.driver != DRIVER for each in needs)
    or_elsewhere = ", or choose another node with --node" if has_choice else ""
    return Conflict(
        f"{needs[0].target.hostname} has no room for {names}: {size_text(size)} are needed beside the "
        f"present data, and {size_text(max(free, 0))} are free. Make room there{or_elsewhere}"
    )
