"""A user fills a sync volume with other data, or converts a volume to or from one. Pure.

Files can't be swapped at one moment there. So the data is first set aside on the owner, and the record names
it in `unfinished` until all of it is in the volume: no interruption leaves half a volume in use.
"""

from msgspec.structs import replace

from cluster.errors import Conflict, InvalidArgument, NotFound
from cluster.objects import Node, ReplicatedVolume
from cluster.seams import SECOND
from cluster.volumes.replicated import ASYNC, REPLICATION, SYNC, Wanted, options
from cluster.volumes.sync import Order, Refill, Refilling, Report, Role
from manager.replicated_volumes import decide
from manager.replicated_volumes import sync_records as records
from manager.replicated_volumes.drbd.orders import no_order
from manager.replicated_volumes.drbd.restored import awaiting_nodes
from manager.replicated_volumes.nodes import host, owner_host, reached
from manager.replicated_volumes.operations import exists
from manager.replicated_volumes.states import Phase, phase
from manager.replicated_volumes.sync_admission import check_possible
from manager.replicated_volumes.users import using
from manager.store import View


def refilled(
    view: View, volume: ReplicatedVolume | None, asked: Refill, node_id: str, now: int
) -> tuple[ReplicatedVolume, Refilling]:
    """Return the record after a step; after `check`, as `begin` would make it. Raises ShoalError."""
    if volume is None or not exists(volume):
        after = _new(view, volume, asked, node_id, now)
        return after, _answer(after)
    if asked.step != "end" and not asked.convert and _lost(view, volume):
        after = _renewed(view, volume, asked, node_id, now)
        return after, _answer(after)
    _check_owner(view, volume, node_id)
    if asked.step == "end":
        if volume.unfinished != asked.source:
            raise Conflict(f"another command is already loading data into volume {volume.id}")
        after = replace(volume, unfinished="")
    else:
        _check_idle(view, volume)
        after = _converted(view, volume, asked, now) if asked.convert else volume
        after = replace(after, unfinished=asked.source, task_id="")
        if after.converted_from != asked.source:
            after = replace(after, converted_from="")
    return after, replace(_answer(after), was_sync=volume.sync is not None, unfinished=volume.unfinished)


def _answer(volume: ReplicatedVolume) -> Refilling:
    size = volume.sync.size if volume.sync is not None else 0
    return Refilling(generation=volume.generation, size=size)


def _new(
    view: View, removed: ReplicatedVolume | None, asked: Refill, node_id: str, now: int
) -> ReplicatedVolume:
    wanted = options(asked.options)._replace(labels=tuple(sorted(asked.labels.items())))
    if asked.convert or asked.step == "end" or not wanted.size:
        raise NotFound(f"no replicated volume {asked.volume}")
    if removed is not None:
        raise Conflict(f"volume {asked.volume} is being removed: try again when that is done")
    check_possible(view, asked.volume, node_id=node_id, alone=True)
    return replace(records.created(view, asked.volume, wanted, node_id, now), unfinished=asked.source)


def _lost(view: View, volume: ReplicatedVolume) -> bool:
    """Tell whether a sync volume's primary is away, or has no usable copy."""
    lost = phase(volume) is Phase.OWNER_FAILED or not reached(view.by_id(Node), volume.node_id)
    return volume.sync is not None and lost


def _renewed(view: View, volume: ReplicatedVolume, asked: Refill, node_id: str, now: int) -> ReplicatedVolume:
    """Begin a volume anew on a node. All that have files of it set them aside."""
    if not asked.force:
        raise Conflict(
            f"{owner_host(view.by_id(Node), volume)}, the primary of volume {volume.id}, is unavailable or "
            "has lost its copy. Make sure that nothing writes to the volume on that node, then add --force"
        )
    check_possible(view, volume.id, node_id=node_id, alone=True)
    old = records.mirror(volume)
    wanted = Wanted(size=old.size, rebuild_after=old.rebuild_after)
    new = records.mirror(records.created(view, volume.id, wanted, node_id, now))
    sync = replace(new, epoch=max(new.epoch, old.epoch + 1))
    after = decide.with_folder(volume, node_id).outranking(now).owned_by(node_id)
    after = records.overtaken(replace(after, converted_from=""), *volume.folders)
    return replace(
        after, sync=sync, removed_in=sync.epoch - 1, left_behind=(), task_id="", unfinished=asked.source
    )


def _check_owner(view: View, volume: ReplicatedVolume, node_id: str) -> None:
    if volume.node_id != node_id:
        nodes = view.by_id(Node)
        raise Conflict(
            f"volume {volume.id} is on {owner_host(nodes, volume)}, but the set-aside data is on "
            f"{host(nodes, node_id)}. Save the data with `shoal volume export {volume.id} FILE --set-aside "
            "ID`, and import FILE"
        )


def _check_idle(view: View, volume: ReplicatedVolume) -> None:
    if (task := using(view, volume)) is not None:
        raise Conflict(
            f"volume {volume.id} is in use by task {task.name}. Stop the service first with `docker service "
            f"scale {task.service_name}=0`"
        )


def _converted(view: View, volume: ReplicatedVolume, asked: Refill, now: int) -> ReplicatedVolume:
    name, wanted = volume.id, options(asked.options)._replace(labels=volume.labels)
    if REPLICATION not in asked.options:
        raise InvalidArgument(
            f"specify how to convert {name}: -o {REPLICATION}={ASYNC} or {REPLICATION}={SYNC}"
        )
    if bool(wanted.size) == (volume.sync is not None):
        if not volume.unfinished:
            raise Conflict(f"volume {name} has {REPLICATION}={SYNC if wanted.size else ASYNC} already")
        if volume.sync is None:
            return volume
        return replace(volume, sync=replace(volume.sync, size=max(volume.sync.size, wanted.size)))
    nodes = view.by_id(Node)
    if others := sorted(host(nodes, each) for each in {*volume.overtaken, *volume.ahead} if nodes.get(each)):
        raise Conflict(
            f"{', '.join(others)} may have writes that volume {name} lacks. Convert the volume after that "
            "data has been set aside, or after the node has been removed"
        )
    after = replace(
        decide.wanted(replace(volume, sync=None), name, wanted, now).owned_by(volume.node_id),
        copies=(),
        receivers=(),
        left_behind=(),
        folders=tuple(dict.fromkeys((*volume.folders, *volume.receivers))),
        converted_from=asked.source,
    )
    if volume.sync is not None:
        if records.mirror(awaiting_nodes(view, volume)).unheard:
            raise Conflict(f"the managers have not heard from the nodes of volume {name}: try again later")
        # Restored managers compare epochs with generations, to tell which kind of data is the later one.
        ended = max(volume.sync.epoch + 1, after.generation, now // SECOND)
        return replace(after, sync=None, mirror_ended=ended, generation=ended)
    check_possible(view, name, node_id=volume.node_id)
    new = records.mirror(records.created(view, name, wanted, volume.node_id, now))
    sync = replace(new, epoch=max(new.epoch, volume.mirror_ended + 1, after.generation))
    return replace(after, sync=sync, removed_in=sync.epoch - 1)  # files of earlier mirrors are not its own


def after_conversion(volume: ReplicatedVolume, node_id: str, report: Report) -> Order:
    """Answer a report on a volume that has no mirror, from a node with files of one that a conversion ended.

    The owner has copied them. Another node sets them aside, unless the volume has its new copies.
    """
    if not volume.mirror_ended or report.epoch > volume.mirror_ended:
        return no_order(volume.id)
    copied = node_id == volume.node_id and bool(volume.unfinished)
    whole = bool(volume.converted_from) and not volume.unfinished
    # A former primary may have been given up, and have joined anew. It forgets its role with the first order.
    ended = volume.mirror_ended
    unique = node_id in volume.overtaken or (not copied and (report.was_primary or report.epoch == ended))
    replaced = whole and decide.has_its_copies(volume) and not unique
    needless = copied or replaced or volume.removed or report.disk in ("missing", "inconsistent")
    role: Role = "none" if needless else "keep"
    said = Order(volume.id, role, ended, volume.generation, set_aside=unique, converted=True)
    return replace(said, converted_from=volume.converted_from)
