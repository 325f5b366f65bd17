"""A failover gives a replicated volume another owner. Here are all of its decisions, in their order. Pure.

1. The owner's node goes down. `with_owner_state` notes that: the phase is OWNER_DOWN.
2. The controller lets `wait` pass, and writes `waited`: the phase is OVERDUE. By then the lease of an async
   volume's owner has run out at the managers.
3. With copies, the owner may have extended its lease by promises from the copies' nodes. Each node waits
   until its own have run out, so that the owner's watchdog has killed the writers, and calls RELEASE:
   `released`. If a task waits, `due` then makes the newest copy the present data, by `failed_over`.
4. With DRBD there are no leases: a primary can't write alone unless the managers first record its secondary
   as outdated. While `secondary_due`, the secondary's order is to cut its connection. Its report that it has,
   and that its copy is whole, leads to `taken_over`.
5. The scheduler places the task near the new owner, and its node calls TAKE as for any start. When the former
   owner returns, it sets its data aside (copies) or catches up (DRBD).

A user can shorten this: see `Backend.by_hand`. docs/concepts/guarantees.md has the argument for its safety.
"""

from collections.abc import Iterable

from msgspec.structs import replace

from cluster.extensions.failover import NEVER
from cluster.objects import Failover, LeftBehind, Node, ReplicatedVolume, VolumeCopy
from cluster.states import NodeState
from cluster.volumes.replicated import max_age, volumes_of
from manager.constraint.enforcer import unfit
from manager.failover.delay import failover_delay
from manager.failover.pauses import grace_delay
from manager.replicated_volumes.nodes import Nodes, able, host, reached
from manager.replicated_volumes.states import COPY_TAKES_OVER, SECONDARY_TAKES_OVER, Phase, phase, unavailable
from manager.replicated_volumes.sync_records import mirror, next_epoch, paired
from manager.replicated_volumes.users import service_of
from manager.store import View

MAX_FAILOVERS = 100
"""The latest are kept in a volume's record; the audit log has the others."""

# --- 1. The owner goes down ------------------------------------------------------------------------------


def with_owner_state(view: View, volume: ReplicatedVolume, now: int) -> ReplicatedVolume:
    """Return the record with its owner's name, address and outage, and its service's failover delay."""
    owner = view.get(Node, volume.node_id)
    delay, lost_at = delay_of(view, volume) if volume.node_id else 0, _lost_at(view, volume, now)
    return replace(
        volume,
        hostname=owner.description.hostname if owner is not None else volume.hostname,
        address=owner.status.address if owner is not None else volume.address,
        delay=delay,
        lost_at=lost_at,
        waited=volume.waited if (delay, lost_at) == (volume.delay, volume.lost_at) else 0,
    )


def _lost_at(view: View, volume: ReplicatedVolume, now: int) -> int:
    owner = view.get(Node, volume.node_id)
    if not volume.node_id or (owner is not None and owner.status.state is not NodeState.DOWN):
        return 0
    return (owner.status.down_at if owner is not None else 0) or volume.lost_at or now


# --- 2. The delay passes ---------------------------------------------------------------------------------


def delay_of(view: View, volume: ReplicatedVolume) -> int:
    """Return the volume's failover delay in ns; without a service it never fails over."""
    service = service_of(view, volume)
    if service is None:
        return NEVER
    usual = failover_delay(service.spec, volume.node_id, view.by_id(Node).items())
    return max(usual, grace_delay(service.spec, view.get(Node, volume.node_id)))


def wait(volume: ReplicatedVolume) -> int:
    """Return for how long (ns) the owner must be down before another node takes over."""
    if phase(volume) is Phase.OWNER_UNKNOWN:
        return NEVER
    return max(volume.delay, volume.leased) if volume.delay and volume.sync is None else volume.delay


def waited(volume: ReplicatedVolume) -> ReplicatedVolume:
    """Note that the owner has been down for that long, in its present outage."""
    return replace(volume, waited=volume.lost_at)


def _waiting_task(view: View, volume: ReplicatedVolume) -> Iterable[str]:
    """Return the names of all volumes of a task that waits for this one and could run; else none."""
    service = service_of(view, volume)
    if service is None:
        return ()
    if not any(able(node) and not unfit(service.spec.task_template, node) for node in view.all(Node)):
        return ()
    tasks = (task for task in view.tasks_of_service(service.id) if not task.desired_state.stops)
    return next((names for task in tasks if volume.id in (names := volumes_of(task))), ())


# --- 3. A copy takes over --------------------------------------------------------------------------------


def released(volume: ReplicatedVolume, node_id: str, lost_at: int) -> ReplicatedVolume:
    """Note that a node's promises to the owner have run out; of an earlier outage that counts no more."""
    if lost_at != volume.lost_at:
        return volume
    copies = (replace(each, released=lost_at) if each.node_id == node_id else each for each in volume.copies)
    return replace(volume, copies=tuple(copies))


def due(view: View, volume: ReplicatedVolume, now: int) -> list[ReplicatedVolume]:
    """Return the records after the failover that is due: this volume's, and those of the other volumes that
    its task has lost. None of them goes back to a copy unless all can."""
    nodes, after = view.by_id(Node), []
    if _successor(nodes, volume) is None:
        return []
    for other in filter(None, (view.get(ReplicatedVolume, name) for name in _waiting_task(view, volume))):
        if unavailable(nodes, other):
            if (copy := _successor(nodes, other)) is None:
                return []
            after.append(failed_over(nodes, other, copy, "", now))
    return after


def _successor(nodes: Nodes, volume: ReplicatedVolume) -> VolumeCopy | None:
    """Return the copy that may take over unasked at present."""
    copy = newest_copy(nodes, volume)
    usable = copy is not None and fenced(nodes, volume, copy) and not too_old(volume, copy)
    return copy if usable else None


def newest_copy(nodes: Nodes, volume: ReplicatedVolume) -> VolumeCopy | None:
    """Return the newest of the copies that can be reached."""
    kept = volume.most_copies or phase(volume) is Phase.OWNER_UNKNOWN
    there = [copy for copy in volume.copies if kept and reached(nodes, copy.node_id)]
    return max(there, key=lambda copy: (copy.at, copy.node_id), default=None)


def fenced(nodes: Nodes, volume: ReplicatedVolume, copy: VolumeCopy) -> bool:
    """Tell whether the owner is down and has stopped its writers, as far as its service asks for that."""
    return not reached(nodes, volume.node_id) and COPY_TAKES_OVER.open_to(volume, copy.node_id)


def too_old(volume: ReplicatedVolume, copy: VolumeCopy) -> bool:
    """Tell whether a copy lacks too much to take over unasked."""
    return volume.lost_at - copy.at > max_age(volume)


def failed_over(
    nodes: Nodes, volume: ReplicatedVolume, copy: VolumeCopy | LeftBehind, by: str, now: int
) -> ReplicatedVolume:
    """Make a copy the present data. Every folder that may have later writes is overtaken."""
    after = volume.outranking(now).owned_by(copy.node_id)
    copies = tuple(each for each in after.copies if each.at <= copy.at and not each.newer)
    left = tuple(each for each in after.left_behind if each.at <= copy.at and not each.newer)
    older = {copy.node_id, *(each.node_id for each in copies), *(each.node_id for each in left)}
    failover = Failover(
        generation=after.generation,
        at=now,
        copy_at=copy.at,
        lost_at=volume.lost_at,
        from_node_id=volume.node_id,
        from_host=volume.hostname or host(nodes, volume.node_id),
        to_host=host(nodes, copy.node_id),
        by=by,
    )
    return replace(
        after,
        task_id="",
        copies=copies,
        left_behind=left,
        overtaken=tuple(each for each in volume.folders if each not in older),
        failovers=(*volume.failovers, failover)[-MAX_FAILOVERS:],
    )


# --- 4. The secondary takes over -------------------------------------------------------------------------


def secondary_due(view: View, volume: ReplicatedVolume) -> bool:
    """Tell whether the secondary is to take over. A failed copy, or a user's request, needs no delay."""
    secondary, nodes = mirror(volume).secondary, view.by_id(Node)
    if not (reached(nodes, secondary) and SECONDARY_TAKES_OVER.open_to(volume, secondary)):
        return False
    if phase(volume) is not Phase.OVERDUE:
        return True
    return not reached(nodes, volume.node_id) and bool(_waiting_task(view, volume))


def taken_over(volume: ReplicatedVolume, now: int) -> ReplicatedVolume:
    """Return the record after the secondary has cut its connection and found its copy whole."""
    swapped = paired(volume, mirror(volume).secondary, volume.node_id)
    return replace(next_epoch(swapped, now, in_sync=False), task_id="")
