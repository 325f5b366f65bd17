"""In a failover the secondary of a sync volume becomes the primary. Pure."""

from msgspec.structs import replace

from cluster.errors import FailedPrecondition
from cluster.extensions.failover import NEVER
from cluster.objects import Failover, Node, ReplicatedVolume
from cluster.volumes.replicated import volumes_of
from manager.constraint.enforcer import unfit
from manager.replicated_volumes.failover import MAX_FAILOVERS
from manager.replicated_volumes.nodes import Nodes, able, host, owner_host, reached
from manager.replicated_volumes.users import service_of
from manager.store import View
from manager.sync_volumes import records, restored
from manager.sync_volumes.records import mirror


def due(view: View, volume: ReplicatedVolume) -> bool:
    """Tell whether the secondary is to take over."""
    sync, nodes = mirror(volume), view.by_id(Node)
    if not _lossless(nodes, volume):
        return False
    if volume.node_id in sync.unusable or sync.failover_by:
        return True
    waited = not volume.delay or (volume.delay < NEVER and volume.waited == volume.lost_at)
    if reached(nodes, volume.node_id) or not volume.lost_at or not waited:
        return False
    service = service_of(view, volume)
    if service is None:
        return False
    tasks = (task for task in view.tasks_of_service(service.id) if not task.desired_state.stops)
    fits = any(able(node) and not unfit(service.spec.task_template, node) for node in view.all(Node))
    return fits and any(volume.id in volumes_of(task) for task in tasks)


def taken_over(volume: ReplicatedVolume, now: int) -> ReplicatedVolume:
    """Return the record after the secondary has cut its connection and found its copy whole."""
    swapped = records.paired(volume, mirror(volume).secondary, volume.node_id)
    return replace(records.next_epoch(swapped, now, in_sync=False), task_id="")


def by_hand(
    view: View, volume: ReplicatedVolume, node_id: str, user: str, now: int, *, force: bool
) -> tuple[ReplicatedVolume, Failover]:
    """Return the record after a user has chosen a node's copy ("": the secondary's), and what that loses.

    A secondary that is in sync is only asked to take over. Raises FailedPrecondition.
    """
    volume, nodes = restored.awaiting_nodes(view, volume), view.by_id(Node)
    sync, owner = mirror(volume), owner_host(nodes, volume)
    if reached(nodes, volume.node_id) and volume.node_id not in sync.unusable and not sync.unheard:
        raise FailedPrecondition(
            f"volume {volume.id} is on {owner}, which is up: a drain or `shoal task move` moves it"
        )
    copies = _copies(nodes, volume, now)
    if node_id in sync.claimants and reached(nodes, node_id):  # only a user who names it vouches for it
        copies[node_id] = min(volume.updated_at or now, now)
    chosen = node_id or next(iter(copies), "")
    if chosen not in copies:
        where = f"on {host(nodes, node_id)} " if node_id else ""
        raise FailedPrecondition(f"volume {volume.id} has no whole copy {where}that can be reached")
    failover = Failover(
        generation=volume.generation + 1,
        at=now,
        copy_at=copies[chosen],
        lost_at=volume.lost_at,
        from_node_id=volume.node_id,
        from_host=volume.hostname or host(nodes, volume.node_id),
        to_host=host(nodes, chosen),
        by=user,
    )
    if chosen == sync.secondary and _lossless(nodes, volume):
        return replace(volume, sync=replace(sync, failover_by=user)), failover
    if not force:
        raise FailedPrecondition(
            f"the copy of volume {volume.id} on {failover.to_host} may lack acknowledged writes. Make sure "
            f"that the other node's machine is off, then add --force to accept the loss"
        )
    after = restored.certain(records.paired(volume, chosen, ""), now)
    after = replace(
        after,
        generation=failover.generation,
        task_id="",
        left_behind=(),
        overtaken=tuple(each for each in after.folders if each != chosen),
        failovers=(*volume.failovers, failover)[-MAX_FAILOVERS:],
        sync=replace(mirror(after), outdated_at=0),
        converted_from="",
    )
    return after, failover


def _lossless(nodes: Nodes, volume: ReplicatedVolume) -> bool:
    sync = mirror(volume)
    usable = reached(nodes, sync.secondary) and sync.secondary not in sync.unusable
    return sync.in_sync and usable and not sync.unheard


def _copies(nodes: Nodes, volume: ReplicatedVolume, now: int) -> dict[str, int]:
    """Return the time up to which each whole copy has all writes, by node id, the best first."""
    sync, copies = mirror(volume), dict[str, int]()
    if sync.unheard:  # nothing is known of the time since the record was written
        known = min(volume.updated_at or now, sync.outdated_at or now)
        copies = {each: known for each in records.members(volume) if each not in sync.unheard}
    elif sync.in_sync or sync.outdated_at:
        copies[sync.secondary] = sync.outdated_at or now
    elif sync.rooms.get(sync.secondary):  # restored managers may not know since when it is outdated
        copies[sync.secondary] = volume.created_at
    for each in sorted(volume.left_behind, key=lambda each: -each.at):
        if each.node_id not in sync.unchecked:
            copies.setdefault(each.node_id, each.at)
    return {id: at for id, at in copies.items() if reached(nodes, id) and id not in sync.unusable}
