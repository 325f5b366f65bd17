"""Users may mount, fill, replace and remove a replicated volume beside its service. Pure."""

import heapq
import shlex
from collections.abc import Iterator

from msgspec.structs import replace

from cluster.errors import Conflict, Forbidden, InvalidArgument, NotFound
from cluster.objects import SYNC_VOLUMES, LeftBehind, Mirror, Node, ReplicatedVolume
from cluster.objects.replicated_volume import UNKNOWN_OWNER
from cluster.states import Role, TaskState
from cluster.volumes.holdings import holdings
from cluster.volumes.replicated import (
    REPLICATION,
    SYNC,
    Folder,
    Locate,
    Located,
    Mounted,
    Replace,
    Replaced,
    Wanted,
    options,
)
from manager.data.node_names import argument_for
from manager.replicated_volumes import decide
from manager.replicated_volumes.mounts import why_local
from manager.replicated_volumes.nodes import (
    able,
    address,
    host,
    owner_host,
    reached,
)
from manager.replicated_volumes.outage import blocked, unfinished
from manager.replicated_volumes.states import EXISTING, phase
from manager.replicated_volumes.users import services_naming, using
from manager.store import View

MAX_SET_ASIDE = 100
"""Of one volume on one node, the latest are listed."""


def exists(volume: ReplicatedVolume | None) -> bool:
    """Tell whether a record stands for a volume that has data."""
    return phase(volume) in EXISTING


def created(volume: ReplicatedVolume | None, folder: Folder, node_id: str, now: int) -> ReplicatedVolume:
    """Return the record of a new volume that begins with a node's folder. Raises InvalidArgument."""
    asked = options(folder.options)._replace(labels=tuple(sorted(folder.labels.items())))
    return decide.begun(decide.wanted(volume, folder.volume, asked, now), node_id)


def reported(view: View, volume: ReplicatedVolume, folder: Folder, node_id: str) -> ReplicatedVolume:
    """Note that a node has a folder of the volume, what that is, and what the node has set aside."""
    if volume.sync is not None and _converted_since(view, volume, folder, node_id):
        volume = _without_mirror(volume, volume.sync, folder, node_id)
    if volume.sync is not None:  # its node reports all else at …/sync
        if volume.removed or not (folder.set_aside or node_id in volume.folders):
            return volume
        if node_id not in volume.folders:
            volume = replace(volume, sync=volume.sync.expecting(node_id, volume.sync.epoch + 1))
        return _with_set_aside(volume, folder, node_id)
    unseen = any(begin <= folder.owned < end for begin, end in volume.skipped)
    if unseen:
        volume = replace(volume, obsolete=tuple(each for each in volume.obsolete if each != node_id))
    if volume.removed:
        if folder.owned < volume.generation and not unseen:
            return volume
        # Whoever removed it did not know of this data: the managers are from a backup.
        volume = decide.begun(replace(volume, generation=max(volume.generation, folder.owned)), node_id)
    if _has_the_data(view, volume, folder, node_id):
        old, volume = volume.node_id, replace(volume, generation=folder.owned).owned_by(node_id)
        overtaken = tuple(each for each in volume.folders if each == old or each in volume.overtaken)
        volume = replace(volume, task_id="", overtaken=overtaken, converted_from="")
    for other in volume.folders:  # the same machine before it joined anew
        if other != volume.node_id and not reached(view.by_id(Node), other) and _same(view, other, node_id):
            volume = decide.gone(_inherited(volume, folder, other, node_id), other)
    if folder.blank:
        volume = no_copy(volume, node_id)
    ahead = {id: generation for id, generation in volume.ahead.items() if id != node_id}
    if node_id != volume.node_id and folder.owned > volume.generation:
        ahead[node_id] = folder.owned
        if not reached(view.by_id(Node), volume.node_id):
            volume = replace(decide.ownerless(volume), address="")
    return _with_set_aside(replace(volume, ahead=ahead), folder, node_id)


def _converted_since(view: View, volume: ReplicatedVolume, folder: Folder, node_id: str) -> bool:
    """Tell whether a node owns a sync volume as an async one, which it became after the managers' backup."""
    cluster = view.cluster()
    later = cluster is not None and cluster.generation > 0 and folder.owned > volume.generation
    trusted = is_holding_machine(view, volume, node_id) or (volume.sync is not None and volume.sync.parted)
    return later and trusted and exists(volume)


def _without_mirror(volume: ReplicatedVolume, sync: Mirror, folder: Folder, node_id: str) -> ReplicatedVolume:
    """Make a node the owner of an async volume. Whatever the mirror's nodes still have is set aside."""
    return replace(
        volume.owned_by(node_id),
        generation=folder.owned,
        sync=None,
        mirror_ended=max(folder.owned, sync.epoch + 1),
        most_copies=Wanted().copies,
        every=Wanted().every,
        left_behind=(),
        overtaken=tuple(sorted({volume.node_id, *volume.overtaken} - {node_id})),
        task_id="",
        unfinished="",
        converted_from="",
    )


def _with_set_aside(volume: ReplicatedVolume, folder: Folder, node_id: str) -> ReplicatedVolume:
    own = [replace(each, node_id=node_id) for each in folder.set_aside[-MAX_SET_ASIDE:]]
    ids = {(each.id, each.at) for each in own}
    others = (each for each in volume.set_aside if each.node_id != node_id and (each.id, each.at) not in ids)
    # A node's new data goes after its known data, as a wrong clock may have dated either.
    places = {(each.id, each.at): place for place, each in enumerate(volume.set_aside)}
    own.sort(key=lambda each: (places.get((each.id, each.at), len(places)), each.at, each.id))
    listed = heapq.merge(others, own, key=lambda each: (each.at, each.id))
    return replace(decide.with_folder(volume, node_id), set_aside=tuple(listed))


def _inherited(volume: ReplicatedVolume, folder: Folder, old_id: str, node_id: str) -> ReplicatedVolume:
    """List the copy that a machine had under an earlier id under its new one.

    A folder that is not marked as a copy, as an earlier release left it, may hold anything: it takes over
    only by hand, and is set aside rather than overwritten.
    """
    copy = next((each for each in volume.copies if each.node_id == old_id), None)
    if copy is None or folder.blank or folder.owned >= volume.generation or node_id in _having(volume):
        return volume
    if folder.present:
        left = LeftBehind(node_id=node_id, at=copy.at, newer=True)
        overtaken = tuple(dict.fromkeys((*volume.overtaken, node_id)))
        return replace(volume, left_behind=(*volume.left_behind, left), overtaken=overtaken)
    receivers = {node_id if each == old_id else each for each in volume.receivers}
    copy = replace(copy, node_id=node_id, newer=True, released=0)
    return replace(volume, copies=(*volume.copies, copy), receivers=tuple(sorted(receivers)))


def _having(volume: ReplicatedVolume) -> set[str]:
    """Return the nodes that are known to have the data, as it is or was."""
    copies = {each.node_id for each in volume.copies} | {each.node_id for each in volume.left_behind}
    return {volume.node_id, *copies}


def lists_data(volume: ReplicatedVolume, node_id: str) -> bool:
    """Tell whether the record lists data that a node without a folder can't have."""
    if volume.sync is not None:  # the node reports on its copy at …/sync
        return any(each.node_id == node_id for each in volume.set_aside)
    return no_copy(volume, node_id) != volume


def no_copy(volume: ReplicatedVolume, node_id: str) -> ReplicatedVolume:
    """Note that a node has nothing of the data, whatever managers from a backup believe."""
    ahead = {id: generation for id, generation in volume.ahead.items() if id != node_id}
    return replace(volume.without(node_id), overtaken=volume.overtaken, ahead=ahead)


def _has_the_data(view: View, volume: ReplicatedVolume, folder: Folder, node_id: str) -> bool:
    """Tell whether a node that is not the owner has the present data all the same.

    It is the owner's machine under a new id, as after a leave or a restore of the managers. Or it was to keep
    a copy, and the data has moved to it since the backup from which the managers were restored. If the
    backup does not have the volume, that may be any node.
    """
    if volume.node_id == node_id or folder.owned < volume.generation:
        return False
    owner, node = view.get(Node, volume.node_id), view.get(Node, node_id)
    if node is not None and (node.same_machine(owner) if owner is not None else _was_there(volume, node)):
        return True
    task = using(view, volume)
    idle = task is None or task.status.state < TaskState.STARTING
    trusted = is_holding_machine(view, volume, node_id)
    return folder.owned > volume.generation and idle and (trusted or volume.rediscovered)


def _was_there(volume: ReplicatedVolume, node: Node) -> bool:
    """Tell whether a node is the machine of a volume's removed owner. Behind NAT, addresses repeat."""
    named = node.nat is None or node.description.hostname == volume.hostname
    return bool(volume.address) and node.status.address == volume.address and named


def _same(view: View, one: str, other: str) -> bool:
    """Tell whether two nodes are one machine, by their addresses."""
    first, second = view.get(Node, one), view.get(Node, other)
    if one == other or first is None or second is None:
        return False
    return first.same_machine(second)


def holders(volume: ReplicatedVolume) -> set[str]:
    """Return the nodes that the managers have given the data."""
    if volume.sync is not None:  # any node that reports files is among its `overtaken`
        return {*_having(volume), volume.sync.secondary}
    return {*_having(volume), *volume.receivers, *volume.overtaken}


def is_holding_machine(view: View, volume: ReplicatedVolume, node_id: str) -> bool:
    """Tell whether the managers gave the data to a node's machine, under this node ID or an earlier one.

    The machine that restores the managers gets a new ID, so the backup knows only its earlier one.
    """
    return any(each == node_id or _same(view, each, node_id) for each in holders(volume))


def mounted(view: View, volume: ReplicatedVolume, node_id: str) -> Mounted:
    """Say whether a container on a node may have the volume: only beside the present data, while that
    stays."""
    nodes, name, task = view.by_id(Node), volume.id, using(view, volume)
    if volume.unfinished:
        return Mounted(exists=True, refusal=unfinished(volume))
    if volume.node_id != node_id:
        why = blocked(nodes, volume) or (
            f"the data of replicated volume {name} is on {owner_host(nodes, volume)}, not on this node: "
            f"run the container there, or use `shoal volume export {name}` and `shoal volume import {name}`"
        )
        return Mounted(exists=True, refusal=why)
    if task is not None and task.node_id != node_id:
        return Mounted(exists=True, refusal=f"volume {name} is moving to {host(nodes, task.node_id)}")
    if volume.sync is not None:
        return Mounted(True, blocked(nodes, volume), volume.generation, sync=True)
    return Mounted(True, "", volume.generation, has_copies=volume.had_data, plain=volume.plain)


def removed(view: View, volume: ReplicatedVolume, node_id: str, *, force: bool) -> ReplicatedVolume:
    """Return the record after a user of a node has removed the volume. Raises Forbidden, Conflict."""
    if node_id not in holders(volume) and not is_manager(view, node_id):
        raise Forbidden(f"remove {volume.id}: it is on other nodes. Remove it there, or on a manager")
    return removed_if_unused(view, volume, node_id, force=force)


def removed_if_unused(
    view: View, volume: ReplicatedVolume, node_id: str = "", *, force: bool = False
) -> ReplicatedVolume:
    """Return the record after the volume's removal; `node_id` has checked its containers. Raises Conflict."""
    if (user := using(view, volume)) is not None:
        raise Conflict(f"remove {volume.id}: volume is in use by task {user.name}")
    if services := services_naming(view, volume.id):
        names = ", ".join(service.spec.name for service in services)
        raise Conflict(f"remove {volume.id}: volume is in use by service {names}")
    nodes = view.by_id(Node)
    if volume.in_use and volume.node_id != node_id and (reached(nodes, volume.node_id) or not force):
        raise Conflict(f"remove {volume.id}: volume is in use by a container on {owner_host(nodes, volume)}")
    if not force and (unique := list(_unique_data(view, volume))):
        raise Conflict(
            f"remove {volume.id}: {'; '.join(unique)} (`shoal volume inspect {volume.id}`). To remove the "
            "volume anyway, add --force"
        )
    return decide.removed(volume)


def _unique_data(view: View, volume: ReplicatedVolume) -> Iterator[str]:
    """Yield, in words, the data that a volume has beside the present data, and that is nowhere else."""
    nodes = view.by_id(Node)
    for node_id in sorted(volume.ahead):
        yield f"{host(nodes, node_id)} has newer data"
    lost = {each.from_node_id for each in volume.failovers if not each.acknowledged_at}
    kept = {each.node_id for each in volume.set_aside}
    for node_id in sorted(lost.intersection(volume.overtaken) - kept):
        yield f"{host(nodes, node_id)} has writes that were lost in a failover"
    if UNKNOWN_OWNER in lost and not kept:
        yield "a node that has not joined may have writes that were lost in a failover"
    if volume.set_aside:
        yield "it has data that was set aside"


def replaced(
    view: View, volume: ReplicatedVolume | None, asked: Replace, node_id: str, now: int
) -> tuple[ReplicatedVolume | None, Replaced]:
    """Let a node put a user's data in the volume's place. Raises Conflict, InvalidArgument."""
    nodes = view.by_id(Node)
    if volume.sync is not None if volume is not None and exists(volume) else options(asked.options).size:
        raise Conflict(f"volume {asked.volume} was just changed to {REPLICATION}={SYNC}: try again")
    if volume is None or not exists(volume):
        new = created(volume, Folder(asked.volume, options=asked.options, labels=asked.labels), node_id, now)
        if volume is not None and (node_id in volume.folders or volume.sync is not None):
            raise Conflict(f"volume {asked.volume} is being removed: try again when that is done")
        response = Replaced(new.generation, plain=new.plain, capacity=new.capacity)
        return (new if asked.commit else volume), response
    if asked.new and volume.node_id != node_id:
        raise Conflict(f"a replicated volume {volume.id} exists, on {owner_host(nodes, volume)}")
    if (task := using(view, volume)) is not None and not (asked.commit and volume.node_id == node_id):
        raise Conflict(
            f"volume {volume.id} is in use by task {task.name}. Stop the service first with `docker service "
            f"scale {task.service_name}=0`"
        )
    up = reached(nodes, volume.node_id)
    if up and volume.in_use and volume.node_id != node_id:
        raise Conflict(f"volume {volume.id} is in use by a container on {owner_host(nodes, volume)}: stop it")
    if not up and not asked.force:
        raise Conflict(
            f"{owner_host(nodes, volume)} is unreachable, but may still be running and writing to volume "
            f"{volume.id}. Make sure that the machine is powered off, then add --force"
        )
    response = Replaced(volume.generation, up and volume.node_id != node_id, volume.plain, volume.capacity)
    if not asked.commit:
        return volume.without(node_id), response
    after = decide.with_folder(volume, node_id).outranking(now).owned_by(node_id)
    unique = {*after.overtaken, volume.node_id} if up else set(after.folders)
    after = replace(after, task_id="", copies=(), left_behind=(), overtaken=tuple(sorted(unique - {node_id})))
    return replace(after, unfinished="", converted_from=""), replace(response, generation=after.generation)


def located(view: View, asked: Locate) -> Located:
    """Say which node does what a user asks. Raises NotFound, Conflict, InvalidArgument."""
    is_local = not exists(view.get(ReplicatedVolume, asked.volume))
    if asked.action == "convert" and is_local and (why := why_local(view, asked.volume)):
        raise Conflict(why)
    nodes, node_id = view.by_id(Node), _node_for(view, asked)
    if not reached(nodes, node_id):
        raise Conflict(
            f"the requested data of volume {asked.volume} is on {host(nodes, node_id)}, which is unavailable"
        )
    sync = _is_sync(view, view.get(ReplicatedVolume, asked.volume), asked)
    return Located(node_id, host(nodes, node_id), address(nodes, node_id), sync=sync)


def _is_sync(view: View, volume: ReplicatedVolume | None, asked: Locate) -> bool:
    if volume is None or not exists(volume):
        return bool(options(asked.options).size)
    becomes = asked.action == "convert" and options(asked.options).size
    filling = volume.unfinished and reached(view.by_id(Node), volume.node_id)  # else other data replaces it
    return volume.sync is not None or bool(filling or becomes)


def is_manager(view: View, node_id: str) -> bool:
    """Tell whether a node is a manager."""
    node = view.get(Node, node_id)
    return node is not None and node.role is Role.MANAGER


def _convert_command(asked: Locate, hostname: str) -> str:
    given = [f"--opt={key}={value}" for key, value in dict(asked.options or {}).items()]
    return f"`shoal volume convert {shlex.join([asked.volume, *given, '--node', hostname])}`"


def _node_for(view: View, asked: Locate) -> str:
    nodes, name, volume = view.by_id(Node), asked.volume, view.get(ReplicatedVolume, asked.volume)
    volume = volume if exists(volume) else None
    local = [node for node in view.all(Node) if name in holdings(node).filled]
    named = sorted(argument_for(view, node.id) for node in local)
    hosts = ", ".join(named)
    if _is_sync(view, volume, asked) and (node_id := _node_for_sync(view, volume, asked, local)):
        return node_id
    if asked.action == "convert":
        if asked.node:
            return _named(view, asked.node)
        if volume is None and len(local) > 1:
            commands = " or ".join(_convert_command(asked, each) for each in named)
            raise InvalidArgument(f"{hosts} each have a local volume {name}: choose one with {commands}")
        if volume is None and not local:
            raise NotFound(
                f"no node has a local volume {name} with content. If `shoal volume ls` shows an empty one, "
                f"name its node: {_convert_command(asked, 'NODE')}"
            )
        return volume.node_id if volume is not None else local[0].id
    if volume is None and local:
        advice = f". To make it a replicated volume, run `shoal volume convert {name}`"
        raise Conflict(f"{name} is a local volume on {hosts}" + advice * (not why_local(view, name)))
    if asked.action == "import" and (volume is None or not reached(nodes, volume.node_id)):
        return _free_node(view, volume, local)
    if volume is None:
        raise NotFound(f"no volume {name}" if asked.action == "export" else f"no replicated volume {name}")
    if not asked.set_aside:
        if why := blocked(nodes, volume):
            raise Conflict(why)
        return volume.node_id
    for each in volume.set_aside:
        if each.id == asked.set_aside:
            return each.node_id
    raise NotFound(
        f"volume {name} has no set-aside data {asked.set_aside}: see `shoal volume inspect {name}`"
    )


def _node_for_sync(view: View, volume: ReplicatedVolume | None, asked: Locate, local: list[Node]) -> str:
    """Return the node for an order about a sync volume; "" if it is found as for any other."""
    name = asked.volume
    if volume is None:
        if local or asked.action == "convert":
            raise Conflict(
                f"{name} is not a replicated volume. First run `shoal volume convert {name}`, and then "
                f"convert the volume to {REPLICATION}={SYNC}"
            )
        return _free_node(view, None, _without_drbd(view))
    if asked.set_aside:
        if asked.action == "discard" and asked.set_aside == volume.unfinished:
            raise Conflict(unfinished(volume))
        listed = any(each.id == asked.set_aside for each in volume.set_aside)
        return volume.node_id if asked.set_aside == volume.unfinished and not listed else ""
    if asked.action == "export" and volume.unfinished:
        raise Conflict(unfinished(volume))
    if not reached(nodes := view.by_id(Node), volume.node_id):
        if asked.action == "import" and volume.sync is not None:
            return _free_node(view, volume, [*local, *_without_drbd(view)])
        raise Conflict(
            f"volume {name} is on {owner_host(nodes, volume)}, which is unavailable. Wait for the node, or "
            f"first run `shoal volume failover {name}`"
        )
    return volume.node_id


def _without_drbd(view: View) -> list[Node]:
    """Return the nodes that can't keep a sync volume; none if no node can, so that the refusal says why."""
    lacking = [node for node in view.all(Node) if SYNC_VOLUMES not in node.description.engine.knows]
    return lacking if any(able(node) for node in view.all(Node) if node not in lacking) else []


def _free_node(view: View, volume: ReplicatedVolume | None, taken: list[Node]) -> str:
    near = volume.receivers if volume is not None else ()
    free = [node.id for node in view.all(Node) if able(node) and node not in taken]
    if not free:
        raise Conflict("no active node can store a replicated volume: a node needs rsync installed")
    return min(free, key=lambda id: (id not in near, id))


def _named(view: View, what: str) -> str:
    node_ids = [node.id for node in view.all(Node) if what in (node.id, node.description.hostname)]
    if len(node_ids) > 1:
        raise InvalidArgument(f"several nodes are named {what}").choosing("--node", node_ids)
    if not node_ids:
        raise NotFound(f"node {what} not found")
    return node_ids[0]
