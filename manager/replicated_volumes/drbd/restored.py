"""Managers from a backup learn from the nodes what has become of a sync volume. Pure.

A pair changes only by an order to one of its nodes. So the record is current once both of its nodes have
reported no later epoch; a later one names another pair, whose other node must be heard in turn. Any other
node could lie, so it is believed only once a node of the pair has said that it is in no pair any more.
"""

from msgspec.structs import replace

from cluster.objects import Node, ReplicatedVolume
from cluster.seams import SECOND
from cluster.volumes.replicated import MAX_SIZE, Wanted
from cluster.volumes.sync import Report
from manager.replicated_volumes import sync_records as records
from manager.replicated_volumes.decide import gone, with_folder
from manager.replicated_volumes.nodes import reached
from manager.replicated_volumes.operations import exists, is_holding_machine
from manager.replicated_volumes.sync_records import members, mirror
from manager.store import View

REBUILD_AFTER = 300 * SECOND
"""A volume that is found on a node has this option until a task names its own."""
MAX_ID = 100
UNKNOWN_TWIN = "(unknown)"
"""This stands for the other node of a volume that was removed while its own node was out of the cluster."""


def awaiting_nodes(view: View, volume: ReplicatedVolume) -> ReplicatedVolume:
    """Return the record with both nodes unheard, if the managers were restored since it was checked."""
    sync, generation = mirror(volume), records.cluster_generation(view)
    if sync.cluster_generation == generation:
        return volume
    sync = replace(sync, cluster_generation=generation, unheard=members(volume), parted=False)
    return replace(volume, sync=sync, converted_from="")  # other data may have been imported since


def as_brought(view: View, report: Report) -> Report:
    """Return a report on an unknown volume so that it draws no other node of the cluster into a pair."""
    return report if _may_name(view, report.twin) else replace(report, twin=UNKNOWN_TWIN)


def adopted(view: View, node_id: str, report: Report, now: int) -> ReplicatedVolume | None:
    """Return a record for a volume that a node brings, or that was created after the backup; else None."""
    if not _names_pair(node_id, report) or report.room <= 0 or not _may_name(view, report.twin):
        return None
    asked = Wanted(size=min(report.room, MAX_SIZE), rebuild_after=REBUILD_AFTER)
    volume = records.created(view, report.volume, asked, node_id, now)
    sync = replace(mirror(volume), epoch=0, unheard=(node_id,), brought_by=node_id)
    return replace(volume, removed_in=0, sync=sync)


def converted(
    view: View, volume: ReplicatedVolume, node_id: str, report: Report, now: int
) -> ReplicatedVolume:
    """Return an async volume's record with a mirror, if a report shows that it got one after the backup."""
    later = report.epoch > max(volume.generation, volume.mirror_ended) and records.cluster_generation(view)
    trusted = is_holding_machine(view, volume, node_id)
    if not (later and trusted and exists(volume)) or (new := adopted(view, node_id, report, now)) is None:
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
    volume = _joined_anew(view, awaiting_nodes(view, volume), node_id, report)
    sync = mirror(volume)
    member, later = node_id in members(volume), report.epoch > sync.epoch
    if later and _names_pair(node_id, report):
        if not (member or node_id in sync.unheard or sync.parted or volume.removed):
            claimants = tuple(sorted({*sync.claimants, node_id})) if sync.unheard else ()
            return replace(volume, sync=replace(sync, claimants=claimants))
        if report.twin not in members(volume) and not _may_name(view, report.twin):
            return volume
        volume = _adopted(view, volume, node_id, report, now)
    elif member and later and not sync.unheard:
        return certain(replace(volume, sync=replace(sync, epoch=report.epoch)), now)  # or it obeys no order
    elif member and node_id in sync.unheard and (later or report.disk == "missing"):
        unheard = tuple(dict.fromkeys((*sync.unheard, *sync.claimants)))
        volume = replace(volume, sync=replace(sync, parted=True, unheard=unheard, claimants=()))
    sync = mirror(volume)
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
    sync = replace(sync, unheard=(), claimants=(), parted=False, epoch=max(sync.epoch, now // SECOND))
    return records.next_epoch(replace(volume, sync=sync), now, in_sync=False)


def _names_pair(node_id: str, report: Report) -> bool:
    paired = report.was_primary or bool(report.twin)
    return report.epoch > 0 and report.disk != "missing" and paired and report.twin != node_id


def _may_name(view: View, twin: str) -> bool:
    """Tell whether a report may bring a node into a pair. Only restored managers can have forgotten one."""
    return bool(records.cluster_generation(view)) or view.get(Node, twin) is None


def _adopted(
    view: View, volume: ReplicatedVolume, node_id: str, report: Report, now: int
) -> ReplicatedVolume:
    """Take the pair of the report's epoch. A former primary may have been failed over by force.

    If another volume has the reported device number, the nodes restart their devices under the record's.
    """
    free = report.minor >= records.FIRST_MINOR and report.minor not in records.minors(view)
    pair = (node_id, report.twin) if report.was_primary else (report.twin, node_id)
    if volume.node_id not in ("", pair[0]):
        volume = replace(records.overtaken(volume, volume.node_id), task_id="")
    volume = records.paired(records.next_epoch(volume, now, in_sync=False), *pair)
    sync = mirror(volume)
    sync = replace(
        sync,
        epoch=report.epoch,
        paired_in=report.paired_in,
        minor=report.minor if free else sync.minor,
        size=max(sync.size, min(report.room, MAX_SIZE)),
        unheard=members(volume),
        parted=False,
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
