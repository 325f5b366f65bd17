"""These functions make and change the record of a sync volume. Pure."""

import zlib
from itertools import count

from msgspec.structs import replace

from cluster.objects import SYNC_VOLUMES, Mirror, Node, ReplicatedVolume
from cluster.seams import SECOND
from cluster.volumes.replicated import Wanted
from manager.replicated_volumes.nodes import host
from manager.store import View

FIRST_MINOR = 1000
"""Lower device numbers are left to other users of DRBD."""
_SPREAD = 100_000
"""Names choose among this many numbers, so that volumes seldom want the same one: those that are created
at once, and those that a node brings from elsewhere."""


def mirror(volume: ReplicatedVolume) -> Mirror:
    """Return the mirror of a sync volume."""
    assert volume.sync is not None, f"{volume.id} is no sync volume"
    return volume.sync


def members(volume: ReplicatedVolume) -> tuple[str, ...]:
    """Return the primary and the secondary, as far as there are any."""
    return tuple(filter(None, (volume.node_id, mirror(volume).secondary)))


def cluster_generation(view: View) -> int:
    """Return how often the managers were restored or forced to go on alone."""
    cluster = view.cluster()
    return cluster.generation if cluster is not None else 0


def cluster_id(view: View) -> str:
    """Return the cluster's id, which restored managers keep."""
    cluster = view.cluster()
    return cluster.id if cluster is not None else ""


def unsupported(view: View, name: str, node_id: str) -> str:
    """Say why a node can't keep a sync volume; "" if it can."""
    node = view.get(Node, node_id)
    if node is not None and SYNC_VOLUMES in node.description.engine.knows:
        return ""
    there = host(view.by_id(Node), node_id)
    return f"{there} can't store sync volume {name}. Run `shoal doctor` on that node to see what is missing"


def minors(view: View) -> set[int]:
    """Return the device numbers that volumes have."""
    return {each.sync.minor for each in view.all(ReplicatedVolume) if each.sync is not None}


def created(view: View, name: str, asked: Wanted, node_id: str, now: int) -> ReplicatedVolume:
    """Return the record of a new volume. Its epochs begin above those of any earlier volume of that name."""
    taken, lowest = minors(view), FIRST_MINOR + zlib.crc32(name.encode()) % _SPREAD
    first = now // SECOND + 1
    sync = Mirror(
        size=asked.size,
        minor=next(minor for minor in count(lowest) if minor not in taken),
        rebuild_after=asked.rebuild_after,
        epoch=first,
        cluster_generation=cluster_generation(view),
    )
    return ReplicatedVolume(
        id=name,
        node_id=node_id,
        generation=first,
        removed_in=first - 1,
        most_copies=0,
        labels=asked.labels,
        folders=(node_id,),
        sync=sync,
    )


def wanted(volume: ReplicatedVolume, asked: Wanted) -> ReplicatedVolume:
    """Return the record with a task's options, if it has any. The size never falls."""
    if not asked.size:
        return volume
    sync = mirror(volume)
    sync = replace(sync, size=max(sync.size, asked.size), rebuild_after=asked.rebuild_after)
    return replace(volume, labels=asked.labels, sync=sync)


def next_epoch(volume: ReplicatedVolume, now: int, *, in_sync: bool) -> ReplicatedVolume:
    """Return the record in the next epoch, in which reports on earlier ones decide nothing."""
    sync = mirror(volume)
    outdated_at = 0 if in_sync else now if sync.in_sync else sync.outdated_at
    sync = replace(sync, epoch=sync.epoch + 1, in_sync=in_sync, outdated_at=outdated_at, failover_by="")
    return replace(volume, sync=sync)


def paired(volume: ReplicatedVolume, primary: str, secondary: str) -> ReplicatedVolume:
    """Return the record with these two nodes; the caller raises the epoch."""
    if primary != volume.node_id:
        volume = replace(volume.owned_by(primary), errors=volume.errors)
    volume = replace(
        volume, folders=tuple(dict.fromkeys(filter(None, (*volume.folders, primary, secondary))))
    )
    left = tuple(each for each in volume.left_behind if each.node_id != secondary)
    return replace(volume, left_behind=left, sync=replace(mirror(volume), secondary=secondary, troubled_at=0))


def repaired(volume: ReplicatedVolume, now: int) -> ReplicatedVolume:
    """Return the record in which the secondary sets its copy aside, and gets the primary's anew."""
    sync = mirror(volume)
    assert sync.verification is not None
    sync = replace(sync, verification=replace(sync.verification, different=0, repaired=sync.secondary))
    return overtaken(next_epoch(replace(volume, sync=sync), now, in_sync=False), sync.secondary)


def overtaken(volume: ReplicatedVolume, *node_ids: str) -> ReplicatedVolume:
    """Note that these nodes may have writes that the volume lacks, and must set their files aside."""
    return replace(volume, overtaken=tuple(sorted({*volume.overtaken, *node_ids})))
