"""Managers from a backup learn from the nodes what has become of a sync volume. Pure.

A pair changes only by an order to one of its nodes. So the record is current once both of its nodes have
reported no later epoch; a later one names another pair, whose other node must be heard in turn.
"""

from msgspec.structs import replace

from cluster.objects import Node, ReplicatedVolume
from cluster.seams import SECOND
from cluster.volumes.replicated import Wanted
from cluster.volumes.sync import Report
from manager.replicated_volumes.decide import gone, with_folder
from manager.replicated_volumes.nodes import reached
from manager.replicated_volumes.operations import exists, holders
from manager.store import View
from manager.sync_volumes import records
from manager.sync_volumes.records import members, mirror

REBUILD_AFTER = 300 * SECOND
"""A volume that is found on a node has this option until a task names its own."""
MAX_ID = 100


def doubted(view: View, volume: ReplicatedVolume) -> ReplicatedVolume:
    """Return the record with both nodes unheard, if the managers were restored since it was checked."""
    sync, generation = mirror(volume), records.cluster_generation(view)
    if sync.cluster_generation == generation:
        return volume
    return replace(volume, sync=replace(sync, cluster_generation=generation, unheard=members(volume)))


def found(view: View, node_id: str, report: Report, now: int) -> ReplicatedVolume | None:
    """Return a record for a volume that was created after the backup; None if the node has no such files."""
    if not _names_pair(node_id, report) or report.room <= 0:
        return None
    asked = Wanted(size=report.room, rebuild_after=REBUILD_AFTER)
    volume = records.created(view, report.volume, asked, node_id, now)
    sync = replace(mirror(volume), epoch=0, unheard=(node_id,))
    return replace(volume, removed_in=0, sync=sync)


def converted(
    view: View, volume: ReplicatedVolume, node_id: str, report: Report, now: int
) -> ReplicatedVolume:
    """Return an async volume's record with a mirror, if a report shows that it got one after the backup."""
    later = report.epoch > max(volume.generation, volume.mirror_ended) and records.cluster_generation(view)
    trusted = node_id in holders(volume) or not reached(view.by_id(Node), volume.node_id)
    if not (later and trusted and exists(volume)) or (new := found(view, node_id, report, now)) is None:
        return volume
    return replace(
        with_folder(volume, node_id),
        generation=max(volume.generation + 1, new.generation),
        sync=new.sync,
        most_copies=0,
        copies=(),
        receivers=(),
        left_behind=(),
        leased=0,
        storage="",
        task_id="",
    )


def heard(view: View, volume: ReplicatedVolume, node_id: str, report: Report, now: int) -> ReplicatedVolume:
    """Return the record with what a report shows of the time since a backup."""
    volume = _joined_anew(view, doubted(view, volume), node_id, report)
    sync = mirror(volume)
    trusted = node_id in members(volume) or bool(sync.unheard) or volume.removed
    if trusted and report.epoch > sync.epoch and _names_pair(node_id, report):
        volume = _adopted(volume, node_id, report, now)
    sync = mirror(volume)
    if not sync.unheard and report.epoch > sync.epoch and node_id in volume.folders and not volume.removed:
        return certain(replace(volume, sync=replace(sync, epoch=report.epoch)), now)  # or it obeys no order
    if node_id not in sync.unheard:
        return volume
    if report.unfinished and node_id == volume.node_id:
        volume = replace(volume, unfinished=report.unfinished[:MAX_ID])
    if report.epoch == sync.epoch and not report.was_primary:  # it has accepted its place
        volume = replace(volume, overtaken=tuple(each for each in volume.overtaken if each != node_id))
    unheard = tuple(each for each in sync.unheard if each != node_id)
    if unheard:  # the epoch stays the pair's, also if this node has left the pair in a later one
        return replace(volume, sync=replace(sync, unheard=unheard))
    return certain(replace(volume, sync=replace(sync, epoch=max(sync.epoch, report.epoch))), now)


def certain(volume: ReplicatedVolume, now: int) -> ReplicatedVolume:
    """End the doubt, in an epoch above any that former managers gave out. The primary shows anew that the
    secondary is in sync."""
    sync = mirror(volume)
    sync = replace(sync, unheard=(), epoch=max(sync.epoch, now // SECOND))
    return records.next_epoch(replace(volume, sync=sync), now, in_sync=False)


def _names_pair(node_id: str, report: Report) -> bool:
    paired = report.was_primary or bool(report.twin)
    return report.epoch > 0 and report.disk != "missing" and paired and report.twin != node_id


def _adopted(volume: ReplicatedVolume, node_id: str, report: Report, now: int) -> ReplicatedVolume:
    """Take the pair of the report's epoch. A former primary may have been failed over by force."""
    pair = (node_id, report.twin) if report.was_primary else (report.twin, node_id)
    if volume.node_id not in ("", pair[0]):
        volume = replace(records.overtaken(volume, volume.node_id), task_id="")
    volume = records.paired(records.next_epoch(volume, now, in_sync=False), *pair)
    sync = mirror(volume)
    sync = replace(
        sync,
        epoch=report.epoch,
        paired_in=report.paired_in,
        minor=report.minor or sync.minor,
        size=max(sync.size, report.room),
        unheard=members(volume),
    )
    return replace(volume, removed=False, sync=sync)


def _joined_anew(view: View, volume: ReplicatedVolume, node_id: str, report: Report) -> ReplicatedVolume:
    """Put a machine that has its files under a new node id in the place of its former id."""
    node, pair = view.get(Node, node_id), members(volume)
    if node is None or node_id in pair or report.disk == "missing" or report.epoch <= volume.removed_in:
        return volume
    former = next((each for each in pair if _was(view, volume, each, node)), None)
    if former is None or (former == volume.node_id and not report.was_primary):
        return volume
    sync = mirror(volume)

    def renamed(each: str) -> str:
        return node_id if each == former else each

    if former in volume.overtaken:
        volume = records.overtaken(volume, node_id)
    volume = records.paired(gone(volume, former), renamed(volume.node_id), renamed(sync.secondary))
    unheard = tuple({*map(renamed, sync.unheard), node_id})
    return replace(volume, sync=replace(mirror(volume), unheard=tuple(sorted(unheard))))


def _was(view: View, volume: ReplicatedVolume, former_id: str, node: Node) -> bool:
    former, name = view.get(Node, former_id), node.description.hostname
    if former is None:
        there = (volume.address, volume.hostname) == (node.status.address, name)
        return former_id == volume.node_id and bool(volume.address) and there
    same = bool(node.status.address) and node.same_machine(former) and former.description.hostname == name
    return same and not reached(view.by_id(Node), former_id)
