"""These sentences say why nobody can have a replicated volume, and what a user can do. Pure."""

from cluster.extensions.failover import NEVER
from cluster.objects import LeftBehind, Mirror, ReplicatedVolume, VolumeCopy
from cluster.seams import SECOND
from cluster.values.quantities import duration_text
from manager.audit.volumes import utc
from manager.replicated_volumes.failover import fenced, newest_copy, too_old, wait
from manager.replicated_volumes.nodes import Nodes, host, owner_host, reached
from manager.replicated_volumes.states import Phase, phase, unavailable


def blocked(nodes: Nodes, volume: ReplicatedVolume, down: int | None = None) -> str:
    """Say why nobody can have the data now, and what to do; "" if its owner is up. With the owner's downtime
    in ns, say how much of the delay is left."""
    if not unavailable(nodes, volume):
        return ""
    if volume.sync is not None:
        return _mirror_blocked(nodes, volume, volume.sync, down)
    name, copy = volume.id, newest_copy(nodes, volume)
    away = f"the content of volume {name} is on {owner_host(nodes, volume)}, which is away"
    if phase(volume) is Phase.OWNER_UNKNOWN:
        away = f"the content of volume {name} has moved since the managers' backup, or is lost on its node"
    if better := _better_than_copy(nodes, volume, copy):
        return f"{away}; {better}"
    if copy is None:
        hosts = ", ".join(host(nodes, each.node_id) for each in volume.copies)
        copies = f", and its copies on {hosts} are away, too" if hosts else " without a copy"
        if volume.set_aside:
            copies += f" (`shoal volume inspect {name}` lists IDs for `shoal restore set-aside --force`)"
        if left := left_behind(nodes, volume):
            there = host(nodes, left[-1].node_id)
            return (
                f"{away}{copies}: bring it back, or go on with the older data that a move left on {there}: "
                f"`shoal volume failover --force --node {there} {name}`"
            )
        return (
            f"{away}{copies}: bring it back, restore a backup with `shoal restore volume {name} --force`, "
            f"or give the content up: remove its service, then `docker volume rm {name}`"
        )
    there = host(nodes, copy.node_id)
    by_hand = f"`shoal volume failover {'' if fenced(nodes, volume, copy) else '--force '}{name}`"
    if wait(volume) >= NEVER:
        return f"{away}, and no copy takes over unasked: bring it back, or take that on {there}: {by_hand}"
    if too_old(volume, copy):
        age = duration_text((volume.lost_at - copy.at) // SECOND * SECOND)
        return f"{away}; the copy on {there} was {age} old by then: bring it back, or take that: {by_hand}"
    return (
        f"{away}; the copy on {there} takes over once it has been down for {duration_text(wait(volume))}"
        f"{_left(wait(volume), down)}. If its machine is off for good, {by_hand} does that now"
    )


def _left(delay: int, down: int | None) -> str:
    if down is None:
        return ""
    if (seconds := -((down - delay) // SECOND)) > 0:
        return f" ({duration_text(seconds * SECOND)} left)"
    return " (that is over: it waits until this is safe, and until a node can run the service)"


def unfinished(volume: ReplicatedVolume) -> str:
    """Say why nobody may use a volume that is being filled; "" if it is not."""
    return volume.unfinished and (
        f"volume {volume.id} is being filled: if that was interrupted, "
        f"`shoal restore set-aside {volume.id} {volume.unfinished}` finishes it"
    )


def _mirror_blocked(nodes: Nodes, volume: ReplicatedVolume, sync: Mirror, down: int | None) -> str:
    name, owner, there = volume.id, owner_host(nodes, volume), host(nodes, sync.secondary)
    force = f"`shoal volume failover --force {name}`"
    strange = sync.unheard and not sync.claimants and all(nodes.get(each) is None for each in sync.unheard)
    if strange and sync.brought_by and sync.brought_by in (volume.node_id, sync.secondary):
        return (
            f"{host(nodes, sync.brought_by)} has brought a copy of volume {name}, which may be outdated, and "
            f"the other one is not in this cluster: {force} takes it, and `shoal volume rm {name}` deletes it"
        )
    if sync.unheard:
        hosts = ", ".join(host(nodes, each) for each in sync.unheard)
        claimants = ", ".join(host(nodes, each) for each in sync.claimants)
        choices = (
            f"`shoal volume failover --force --node {host(nodes, each)} {name}`" for each in sync.claimants
        )
        later = f". A later copy is reported by {claimants}: if you trust that, run {' or '.join(choices)}"
        return (
            f"volume {name} may have changed since the managers were restored, and {hosts} has not reported "
            f"on it: bring that back, or go on without it: {force}{later if claimants else ''}"
        )
    up = reached(nodes, volume.node_id)
    lost = f"the primary of volume {name} is {owner}, " + ("whose copy has failed" if up else "which is away")
    if sync.in_sync and not reached(nodes, sync.secondary):
        return f"{lost}, and its secondary {there} is away: bring one of them back"
    if sync.in_sync and (up or volume.delay < NEVER):
        after = f" after {duration_text(volume.delay)}" if volume.delay and not up else ""
        return f"{lost}; the secondary {there} takes over{after}{after and _left(volume.delay, down)}"
    if sync.in_sync:
        return f"{lost}: bring it back, or let {there} take over without loss: `shoal volume failover {name}`"
    has_copy = sync.outdated_at or sync.rooms.get(sync.secondary)
    whole = [there] if has_copy and sync.secondary not in sync.unusable else []
    if hosts := " or ".join([*whole, *(host(nodes, each.node_id) for each in volume.left_behind)]):
        return f"{lost}, and the copy on {hosts} is outdated: bring it back, or accept the loss: {force}"
    if up and (volume.overtaken or any(not each.incomplete for each in volume.set_aside)):
        return (
            f"{lost}. The other nodes set their data aside when they are up (`shoal volume inspect {name}`): "
            f"scale the service to 0, then `shoal restore set-aside --force {name} ID`, or restore a backup"
        )
    return f"{lost}, and there is no other whole copy: bring it back, or restore a backup"


def _better_than_copy(nodes: Nodes, volume: ReplicatedVolume, copy: VolumeCopy | None) -> str:
    """Say how to go on with data that is newer than the newest copy; "" if none is known."""
    if volume.ahead:
        hosts = ", ".join(sorted(host(nodes, each) for each in volume.ahead))
        return f"{hosts} has newer data: wait until that is set aside, within 2 minutes"
    overtaken = (
        each for each in volume.set_aside if each.reason == "overtaken" and reached(nodes, each.node_id)
    )
    data = max(overtaken, key=lambda each: each.modified, default=None)
    if (
        phase(volume) is not Phase.OWNER_UNKNOWN
        or data is None
        or (copy is not None and data.modified <= copy.at)
    ):
        return ""
    return (
        f"the newest data that is known, last written at {utc(data.modified)}, is set aside on "
        f"{host(nodes, data.node_id)}. If no node that is away can have newer data, scale the service to 0, "
        f"then `shoal restore set-aside --force {volume.id} {data.id}`"
    )


def left_behind(nodes: Nodes, volume: ReplicatedVolume) -> list[LeftBehind]:
    """Return the folders that moves left and that nobody is about to remove, the newest last."""
    there = (each for each in volume.left_behind if volume.most_copies and reached(nodes, each.node_id))
    return sorted(there, key=lambda each: each.at)
