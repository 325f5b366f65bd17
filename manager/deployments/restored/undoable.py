"""Determines what undoing a restore must put back, and whether all of that still exists. Pure.

Both the plan of an undo and every message that suggests an undo use these functions. So no message suggests
an undo that would be refused.
"""

from collections.abc import Iterator

from msgspec.structs import replace

from cluster.objects import ClusterImage, Config, Deployment, Node, ReplicatedVolume, Secret, Service
from cluster.objects.cluster_image import images_of
from cluster.objects.deployment import DeploymentStatus
from cluster.objects.restore import Earlier, FinishedRestore, Origin, Write
from cluster.states import NodeState
from cluster.values.timestamps import rfc3339
from cluster.volumes.catalog import SetAsideBy
from cluster.volumes.holdings import holdings
from cluster.volumes.set_aside import copy_name, stamp_in
from manager.data.newest import has_data_of
from manager.deployments.kinds.services import way_back
from manager.deployments.releases import history, needs_of
from manager.replicated_volumes.operations import exists
from manager.store import View
from manager.store.tables import stack_of
from manager.versions.payloads import used_by


def is_undoable(view: View, stamp: str) -> bool:
    """Return whether a finished restore can still be undone. `stamp` identifies the restore."""
    finished = cluster.undoable_restores if (cluster := view.cluster()) else ()
    return any(each.origin.stamp == stamp and not any(obstacles(view, each.origin)) for each in finished)


def set_aside_by(view: View, name: str, node_id: str, stamp: str = "") -> SetAsideBy | None:
    """Return the restore that left a volume's old data in the given volume or copy, or None.

    Before a restore overwrites a volume, it keeps ("sets aside") the old data for an undo. The old data is in
    one of three places, which the arguments identify:

    - a renamed copy of a local volume: pass the copy's `name`;
    - the original local volume, if the restore wrote on another node: pass its `name` and `node_id`;
    - a copy within a replicated volume: pass the volume's `name` and the copy's `stamp`.

    The result's `id` is "" if the restore is no longer among the cluster's `undoable_restores`.
    """
    if (cluster := view.cluster()) is None:
        return None
    for each in reversed(cluster.undoable_restores):
        origin = each.origin
        written = {write.node_id for write in origin.writes if write.volume == name}
        if stamp:
            is_needed = bool(written) and stamp == origin.stamp
        elif written:
            was_used = any((claim.source, claim.node_id) == (name, node_id) for claim in origin.claims)
            is_needed = was_used and written.isdisjoint(("", node_id))
        else:
            is_needed = any(copy_name(write.volume, origin.stamp) == name for write in origin.writes)
        if is_needed:
            return _by(each, name, each.id)
    stamp = stamp or stamp_in(name)
    makers = (each for each in cluster.finished_restores if each.origin.stamp == stamp)
    return next((_by(each, name, "") for each in makers), None)


def _by(finished: FinishedRestore, name: str, id: str) -> SetAsideBy:
    title = finished.action
    if finished.source:
        is_drilled = any(
            name in (each, copy_name(each, finished.origin.stamp)) for each in finished.over_drill
        )
        title += ", over an earlier drill's data" if is_drilled else ", over the stack's own data"
    return SetAsideBy(id=id, title=title, time=rfc3339(finished.origin.at))


def obstacles(view: View, origin: Origin) -> Iterator[str]:
    """Yield each reason why a restore cannot be undone, such as a deleted copy of a volume's old data.

    `origin` is the restore's record of the state before it began, and of what it has changed.
    """
    for write in writes_of(view, origin):
        yield from _volume_obstacles(view, origin, write)
    for stack in restored_stacks(view, origin):
        yield from _stack_obstacles(view, origin, stack)


def restored_stacks(view: View, origin: Origin) -> list[str]:
    """Return the sorted names of the stacks whose service specs a restore has replaced.

    `origin` is the restore's record of the state before it began, and of what it has changed.
    """
    present = filter(None, (view.by_name(Service, name) for name in origin.services))
    released = (
        stack
        for stack in {*map(stack_of, present)} - {""}
        if any(each.policy.is_restore for each in releases_since(view, stack, origin))
    )
    return sorted({*origin.stacks, *released})


def releases_since(view: View, stack: str, origin: Origin) -> list[Deployment]:
    """Return the stack's releases created since a restore began, newest first. `origin` marks that moment."""
    return [each for each in history(view, stack) if each.created_version > origin.version]


def earlier_services(view: View, stack: str, origin: Origin) -> dict[str, Service | None]:
    """Return {name: service before the change} for the services that releases changed since a restore began.

    `origin` marks the start of the restore. If a service changed several times, the value is from before the
    first change. The value is None if the first change created the service.
    """
    steps = (step for each in releases_since(view, stack, origin) for step in view.steps_of(each.id))
    changed = (step for step in steps if step.changed and (step.service or step.before))
    return {step.name: way_back(step.before) if step.before else None for step in changed}


def needed_to_go_back(view: View, stack: str) -> set[str]:
    """Return the ids of the secrets, configs and cluster images needed to abort or undo a stack's restore."""
    if (cluster := view.cluster()) is None:
        return set()
    origins = [
        each.origin for each in cluster.undoable_restores if stack in restored_stacks(view, each.origin)
    ]
    if (restore := cluster.restore) is not None:
        origins += filter(None, (restore.origin, restore.returns_to))
    services = (each for origin in origins for each in earlier_services(view, stack, origin).values())
    return {id for each in services if each is not None for id in needs_of(each.spec)}


def writes_of(view: View, origin: Origin) -> list[Write]:
    """Return one `Write` entry for each volume whose data a restore may have replaced.

    `origin` is the restore's record of its changes. Only the entries of local volumes have a `node_id`.
    """
    found: dict[tuple[str, str], Write] = {}
    for write in origin.writes:
        is_replicated = exists(view.get(ReplicatedVolume, write.volume))
        if write.earlier or write.node_id or is_replicated:  # else the step found no node
            placed = replace(write, node_id="") if is_replicated and not write.earlier else write
            key = placed.volume, placed.node_id
            found[key] = placed if placed.earlier else found.get(key, placed)
    return list(found.values())


def why_out_of_reach(view: View, origin: Origin | None, name: str) -> str:
    """Return a message if a replicated volume has moved to another node since the restore began, or else "".

    The volume's earlier data stayed on the old node, so an undo cannot put it back.
    """
    volume, owner = view.get(ReplicatedVolume, name), origin.owners.get(name) if origin else None
    if volume is None or owner in (None, volume.node_id):
        return ""
    node = view.get(Node, owner or "")
    return (
        f"volume {name} has moved away from {node.display_name if node else 'a removed node'}, which had its "
        "earlier data. If `shoal volume ls --set-aside` lists that data, `shoal restore set-aside` brings "
        "it back"
    )


def _volume_obstacles(view: View, origin: Origin, write: Write) -> Iterator[str]:
    name, replicated = write.volume, view.get(ReplicatedVolume, write.volume)
    if not write.node_id:
        copies = {(each.id, each.node_id) for each in replicated.set_aside} if replicated else set()
        if replicated is None or not exists(replicated):
            yield f"volume {name} was removed"
        elif moved_away := why_out_of_reach(view, origin, name):
            yield moved_away
        elif write.earlier is Earlier.FILES and (origin.stamp, replicated.node_id) not in copies:
            yield f"the copy {origin.stamp} of volume {name} was removed"
        return
    node, copy_of_local = view.get(Node, write.node_id), copy_name(name, origin.stamp)
    if node is None:
        yield f"the node on which volume {name} was restored has been removed"
        return
    held, earlier = holdings(node), {each.id: each for each in origin.claims if each.source == name}
    places = {each.node_id for each in origin.writes} | {each.node_id for each in earlier.values()}
    by_hand = f"`shoal volume export {copy_of_local} FILE` and `shoal volume import {name} FILE`"
    advice = f". To go back by hand, use {by_hand}" if copy_of_local in held.filled else ""
    if node.status.state is not NodeState.READY:
        yield f"volume {name} is on {node.display_name}, which is down"
    elif write.earlier is Earlier.FILES and copy_of_local not in held.filled and not held.is_cut_off:
        yield f"{node.display_name} no longer has the copy {copy_of_local}"
    elif exists(replicated):
        yield f"volume {name} has become a replicated volume{advice}"
    elif moved := [each for each in view.claims_on(name) if each.node_id and each.node_id not in places]:
        yield f"volume {name} has moved from {node.display_name} to {moved[0].hostname}{advice}"
    for claim in earlier.values():
        home = view.get(Node, claim.node_id)
        is_untouched = all((e.volume, e.node_id) != (name, claim.node_id) for e in origin.writes)
        had_data = claim.used and claim.id not in origin.refused
        if home is not None and is_untouched and had_data and not has_data_of(home, claim):
            yield f"{home.display_name} no longer has the earlier data of volume {name}"
            return


def _stack_obstacles(view: View, origin: Origin, stack: str) -> Iterator[str]:
    for release in releases_since(view, stack, origin):
        if release.first and not release.policy.is_restore:
            yield f"stack {stack} has been removed and deployed anew"
        elif release.status is not DeploymentStatus.REVERTED and not view.steps_of(release.id):
            yield f"the services of stack {stack} from before release {release.number} are forgotten"
    for name, earlier in earlier_services(view, stack, origin).items():
        images = images_of(earlier.spec.task_template) if earlier else ()
        if any(view.get(ClusterImage, id) is None for id in images):
            yield f"the cluster no longer has the earlier image of service {name}"
        payloads = used_by(earlier.spec) if earlier else ()
        if any(view.get(Secret, id) is None and view.get(Config, id) is None for id in payloads):
            yield f"the cluster no longer has the earlier secrets and configs of service {name}"
