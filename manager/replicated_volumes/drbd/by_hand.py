"""A user makes another node the primary of a sync volume, with or without loss. Pure."""

from msgspec.structs import replace

from cluster.errors import FailedPrecondition
from cluster.objects import Failover, Node, ReplicatedVolume
from manager.replicated_volumes import sync_records as records
from manager.replicated_volumes.drbd import restored
from manager.replicated_volumes.failover import MAX_FAILOVERS
from manager.replicated_volumes.nodes import Nodes, host, owner_host, reached
from manager.replicated_volumes.states import ReplicaRole, role
from manager.replicated_volumes.sync_records import mirror
from manager.store import View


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
            f"volume {volume.id} is on {owner}, which is up. To move the volume, drain the node or use "
            "`shoal task move`"
        )
    copies = _copies(nodes, volume, now)
    if node_id in sync.claimants and reached(nodes, node_id):  # only a user who names it vouches for it
        copies[node_id] = min(volume.updated_at or now, now)
    chosen = node_id or next(iter(copies), "")
    if chosen not in copies:
        where = f"on {host(nodes, node_id)} " if node_id else ""
        raise FailedPrecondition(f"volume {volume.id} has no complete copy {where}that can be reached")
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
    if role(volume, chosen) is ReplicaRole.IN_SYNC:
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
