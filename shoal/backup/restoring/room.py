"""Checks that the nodes have disk space for the volumes to restore.

Replaced data is set aside, so it frees no space.
"""

from collections import defaultdict
from collections.abc import Sequence
from typing import NamedTuple

from msgspec.structs import replace

from cluster.errors import Conflict
from cluster.objects.restore import RestoreStep
from cluster.quotas.measures import size_text
from cluster.volumes.backup import VolumeTarget
from cluster.volumes.replicated import DRIVER
from shoal.backup.node import ThisNode
from shoal.backup.restoring.source import Source
from shoal.backup.volumes import ask_nodes, room_for


class Need(NamedTuple):
    """The disk space needed to restore the volume `target`.

    `size` is the size of the volume's archive in bytes. `dump_size` is the size of a dump that will be loaded
    into the volume, and serves as an estimate for the database's files. `path` is the volume's device or
    folder if the volume has its own disk, and otherwise "".
    """

    target: VolumeTarget
    size: int
    path: str = ""
    dump_size: int = 0


async def room_obstacles(swarm: ThisNode, needs: Sequence[Need]) -> list[Conflict]:
    """Return an error for each reason why the volumes can't be written, such as a full or unmounted disk.

    Raises ShoalError.
    """
    reasons, unmounted, unanswered = [], [], set()
    by_disk: dict[tuple[str, int], list[Need]] = defaultdict(list)
    free: dict[tuple[str, int], int] = {}
    for need in needs:
        if (room := await room_for(swarm, need.target)) is None:
            if need.target.driver != DRIVER:
                unanswered.add((need.target.hostname, need.target.node_id))
            continue
        hostname = room.hostname or need.target.hostname
        if room.vacant_mount_point and not need.target.force:
            unmounted.append(_unmounted(need.target, room.vacant_mount_point))
        if room.obstacle:
            reasons.append(f"volume {need.target.name} can't be written on {hostname}: {room.obstacle}")
        else:
            size, dump_size = (max(0, each - room.reserved) for each in (need.size, need.dump_size))
            placed = Need(replace(need.target, hostname=hostname), size, room.path, dump_size)
            by_disk[hostname, room.disk].append(placed)
            free[hostname, room.disk] = room.free
    if unanswered:  # the question can fail on a node that is up, too
        survey, _ = await ask_nodes(swarm)
        answering = {
            name for host in survey.hosts if not host.problem for name in (host.hostname, host.node_id)
        }
        silent = {name for name, id in unanswered if (id or name) not in answering}
        reasons += [
            f"node {name} does not answer. Start it again, or choose another node with --node"
            for name in sorted(silent)
        ]
    shortages = (shortage(sharing, free[disk]) for disk, sharing in by_disk.items())
    return [*unmounted, *(Conflict(reason) for reason in reasons), *filter(None, shortages)]


def _unmounted(target: VolumeTarget, mount_point: str) -> Conflict:
    return Conflict(
        f"the disk of volume {target.name} is not mounted at {mount_point} on {target.hostname}, and may "
        "have newer data than the backup. Mount that disk or its replacement. Continue without a disk only "
        "if it is permanently lost: the files are then restored into the mount point's directory, and "
        "Shoal treats the data on the disk as outdated"
    ).unless("--force")


def shortage(needs: Sequence[Need], free: int) -> Conflict | None:
    """Return an error if the volumes of one disk need more than its `free` bytes, or None if they fit."""
    archives, dumps = sum(each.size for each in needs), sum(each.dump_size for each in needs)
    if (size := archives + dumps) <= max(free, 0):
        return None
    names = ", ".join(each.target.name + (f" in {each.path}" if each.path else "") for each in needs)
    has_choice = any(each.target.driver != DRIVER for each in needs)
    or_elsewhere = ", or choose another node with --node" if has_choice else ""
    advice = f"Free up space on that node{or_elsewhere}"
    if own := next((each for each in needs if each.path), None):
        advice = (
            "Enlarge that disk or free up space on it, or restore a copy into the node's data directory with "
            f"`shoal restore volume {own.target.name} --as {own.target.name}-restored`"
        )
    estimate = (
        f". This includes {size_text(dumps)} for databases, estimated from the size of their dumps"
        if dumps
        else ""
    )
    refusal = Conflict(
        f"{needs[0].target.hostname} has too little disk space for {names}: the restore needs "
        f"{size_text(size)} in addition to the current data, and {size_text(max(free, 0))} are free. "
        f"{advice}{estimate}"
    )
    return refusal.unless("--allow-unready") if archives <= max(free, 0) else refusal


async def image_size(source: Source, step: RestoreStep) -> int:
    """Return the size in bytes of the image archive that a step restores. Raises ShoalError."""
    return next(e.stored.size for e in (await source.manifest(step.backup)).images if e.id == step.name)


def low_space_warnings(what: str, size: int, free: int) -> list[str]:
    """Return a list with one warning if `size` bytes exceed the `free` space on this manager, or else [].

    `what` names the data, such as "images". This is not an obstacle, because images share layers, and so may
    need less than `size`.
    """
    if size <= max(free, 0):
        return []
    return [
        f"this manager may have too little disk space for {what}: they take {size_text(size)} in the "
        f"backup, and {size_text(max(free, 0))} are available for them in its data directory"
    ]
