"""These pure functions decide which node gets a replicated volume's data, and from where.

What must always hold: one node at most has the present data, one task at most may use it, and a node gets it
only from the one that had it, whole. A failover makes the one exception.
"""

from msgspec.structs import replace

from cluster.objects import LeftBehind, Node, ReplicatedVolume, Service, Task, VolumeCopy
from cluster.objects.replicated_volume import UNKNOWN_OWNER
from cluster.seams import SECOND
from cluster.volumes.empty_volumes import FLAG
from cluster.volumes.holdings import holdings
from cluster.volumes.replicated import Answer, CopyAssignment, Disown, Verdict, Wanted, volumes_of
from manager.replicated_volumes.mounts import why_local
from manager.replicated_volumes.nodes import address, host, reached
from manager.replicated_volumes.outage import blocked, unfinished
from manager.replicated_volumes.states import EXISTING, phase
from manager.replicated_volumes.users import using
from manager.store import View

MAX_ERROR = 500
"""Characters of a node's error that are kept."""
LAST_COPY_EVERY = 2 * SECOND
"""No volume has so short an interval, so this is a new assignment: every release begins it with a copy."""


def take(
    view: View, volume: ReplicatedVolume, task: Task, now: int, copied: int = 0
) -> tuple[ReplicatedVolume, Answer]:
    """Answer a task that is about to start and asks for the data, for its node.

    Args: copied: the generation of which the node has the last copy; 0: none.
    """
    node_id, nodes = task.node_id, view.by_id(Node)
    if (user := using(view, volume)) is not None and user.id != task.id:
        return volume, Answer(
            wait=f"volume {volume.id} is in use by task {user.name} on {host(nodes, user.node_id)}"
        )
    if why := unfinished(volume) or blocked(nodes, volume):
        return volume, Answer(wait=why)
    emptied, claimed = volume.removed and node_id in volume.folders, volume.task_id == task.id
    volume = replace(with_folder(volume, node_id), task_id=task.id, service_name=task.service_name)
    if phase(volume) not in EXISTING:
        volume = begun(volume, node_id)
        return volume, Answer(generation=volume.generation, empty=emptied)
    if volume.node_id == node_id:
        return volume, Answer(generation=volume.generation, has_copies=volume.had_data)
    if claimed and copied == volume.generation:
        return (moved := _handed_over(volume, node_id, now)), Answer(generation=moved.generation)
    there = address(nodes, volume.node_id)
    return _copying(volume, node_id), Answer(volume.node_id, volume.generation, last=True, address=there)


def find(view: View, volume: ReplicatedVolume, node_id: str) -> Answer:
    """Say where a node that gets a task ready can copy from while the old task still runs."""
    nodes = view.by_id(Node)
    if volume.node_id in ("", node_id) or volume.removed or not reached(nodes, volume.node_id):
        return Answer(generation=volume.generation)
    return Answer(volume.node_id, volume.generation, address=address(nodes, volume.node_id))


def hides_data(view: View, name: str, task: Task | None) -> str:
    """Say why a task may not begin a new volume: a local one of that name has data; "" if it may."""
    service = view.get(Service, task.service_id) if task is not None else None
    if service is None or service.allows_empty_volumes:
        return ""
    nodes = view.by_id(Node)
    hosts = sorted(host(nodes, node.id) for node in view.all(Node) if name in holdings(node).filled)
    if not hosts:
        return ""
    way = f"To replicate that data, run `shoal volume convert {name}`"
    if why_local(view, name):
        way = "To use that data, remove the driver from the volume"
    return (
        f"volume {name} would be created empty, but a local volume of that name on {', '.join(hosts)} has "
        f"data. {way}. Otherwise remove the local volume, or deploy with {FLAG}"
    )


def begun(volume: ReplicatedVolume, node_id: str) -> ReplicatedVolume:
    """Make a node the first owner of a new volume, or of one whose name was removed."""
    volume = replace(volume, obsolete=volume.folders if volume.removed else (), removed_in=volume.generation)
    return replace(with_folder(volume, node_id).owned_by(node_id), removed=False, copies=())


def copied(volume: ReplicatedVolume, node_id: str, generation: int, at: int) -> ReplicatedVolume:
    """Note that a node has a whole copy. One of an earlier generation counts no more."""
    if generation != volume.generation or node_id not in volume.receivers or volume.removed:
        return volume
    volume = with_error(volume.without(node_id), node_id, "")
    return replace(with_folder(volume, node_id), copies=(*volume.copies, VolumeCopy(node_id=node_id, at=at)))


def disowned(volume: ReplicatedVolume, node_id: str, request: Disown, now: int) -> ReplicatedVolume:
    """Note that the owner lacks the present data: it has lost that, or the managers are from a backup, and
    the data has moved since. Some other node may be writing to it, so only a user replaces it."""
    if volume.sync is not None or (volume.node_id, volume.generation) != (node_id, request.generation):
        return volume
    volume = volume.without(node_id)
    own = () if request.copy_at is None else (VolumeCopy(node_id=node_id, at=min(request.copy_at, now)),)
    return replace(ownerless(volume), copies=(*volume.copies, *own))


def ownerless(volume: ReplicatedVolume) -> ReplicatedVolume:
    """Note that the node with the present data is not known: no copy takes over unasked."""
    return replace(
        volume, node_id=UNKNOWN_OWNER, hostname="an unknown node", task_id="", in_use=False, waited=0
    )


def with_error(volume: ReplicatedVolume, node_id: str, error: str) -> ReplicatedVolume:
    """Note what keeps the owner or a receiver from its work; "" for nothing."""
    errors = {id: text for id, text in volume.errors.items() if id != node_id}
    if error and node_id in (volume.node_id, *volume.receivers):
        errors[node_id] = " ".join(error[:MAX_ERROR].split())
    return replace(volume, errors=errors)


def removed(volume: ReplicatedVolume) -> ReplicatedVolume:
    """Note that a user removes the volume, which nobody uses, with all generations that are known."""
    latest = max((volume.generation, *volume.ahead.values()))
    if (sync := volume.sync) is not None:
        sync = replace(sync, epoch=sync.epoch + 1, secondary="", in_sync=False, unheard=())
        volume = replace(volume, sync=sync)
    return replace(
        replace(volume, generation=latest, ahead={}).owned_by(""),
        removed=True,
        folders=tuple(dict.fromkeys((*volume.folders, *volume.receivers))),  # a first copy may have begun
        task_id="",
        copies=(),
        receivers=(),
        left_behind=(),
        overtaken=(),
        failovers=(),
        set_aside=(),
        unfinished="",
        converted_from="",
        capacity=0,
    )


def with_folder(volume: ReplicatedVolume, node_id: str) -> ReplicatedVolume:
    """Note that a node has some of the data, or is about to: it is told to remove that when nobody needs
    it."""
    return volume if node_id in volume.folders else replace(volume, folders=(*volume.folders, node_id))


def gone(volume: ReplicatedVolume, node_id: str) -> ReplicatedVolume:
    """Note that a node has no folder of the volume any more."""
    return replace(
        volume.without(node_id),
        folders=tuple(each for each in volume.folders if each != node_id),
        set_aside=tuple(each for each in volume.set_aside if each.node_id != node_id),
        ahead={id: generation for id, generation in volume.ahead.items() if id != node_id},
    )


def assignment(view: View, volume: ReplicatedVolume, node_id: str) -> CopyAssignment | None:
    """Say what a node is to do about a volume: keep a copy, remove its folder, keep that, or nothing."""
    nodes = view.by_id(Node)
    if volume.sync is not None:
        return None
    if volume.removed:
        return (
            CopyAssignment(volume.id, generation=volume.generation, removed=True)
            if node_id in volume.folders
            else None
        )
    if volume.node_id in ("", node_id):
        return None
    keep = CopyAssignment(
        volume.id, generation=volume.generation, owner=volume.node_id, converted_from=volume.converted_from
    )
    if not reached(nodes, volume.node_id):
        keep = replace(keep, lost_at=volume.lost_at, leased=volume.leased)
    elif volume.unfinished:
        return None  # half of the data is no copy, and takes no copy's place
    elif node_id in volume.receivers:
        return replace(
            keep,
            source=volume.node_id,
            address=address(nodes, volume.node_id),
            every=_copy_interval(nodes.get(volume.node_id), volume),
            labels=volume.labels,
            plain=volume.plain,
        )
    elif node_id in volume.folders and has_its_copies(volume) and not _wanted_at(view, volume, node_id):
        return replace(keep, removed=True)
    return keep if node_id in volume.folders else None


def _copy_interval(owner: Node | None, volume: ReplicatedVolume) -> int:
    return LAST_COPY_EVERY if owner is not None and owner.description.volumes_closed else volume.every


def verdict(volume: ReplicatedVolume, node_id: str) -> Verdict:
    """Say what is known of a node's folder."""
    left = next((each for each in volume.left_behind if each.node_id == node_id), None)
    return Verdict(
        owner=volume.node_id == node_id,
        generation=volume.generation,
        lineage=volume.created_at,
        listed=left is not None or any(copy.node_id == node_id for copy in volume.copies),
        handed_over=left.generation if left is not None else 0,
        overtaken=node_id in volume.overtaken,
        obsolete=node_id in volume.obsolete,
        removed_in=volume.removed_in,
    )


def has_its_copies(volume: ReplicatedVolume) -> bool:
    """Tell whether as many receivers have a copy as are wanted."""
    return sum(copy.node_id in volume.receivers for copy in volume.copies) >= volume.most_copies


def may_copy(view: View, volume: ReplicatedVolume, node_id: str) -> bool:
    """Tell whether a node may be given the data: it keeps a copy, or has a task that needs it."""
    return volume.sync is None and (node_id in volume.receivers or _wanted_at(view, volume, node_id))


def wanted(volume: ReplicatedVolume | None, name: str, asked: Wanted, now: int) -> ReplicatedVolume:
    """Return the record with the options that are asked for now; a new one for a new volume. Its generations
    begin where those of a removed volume of that name never came to."""
    return replace(
        volume or ReplicatedVolume(id=name, generation=now // SECOND),
        most_copies=asked.copies,
        every=asked.every,
        labels=asked.labels,
        max_age=asked.max_age,
        plain=asked.plain,
        capacity=0 if asked.size else max(asked.capacity, volume.capacity if volume else 0),
    )


def _handed_over(volume: ReplicatedVolume, node_id: str, now: int) -> ReplicatedVolume:
    """Make a node that has all of the data its owner."""
    left = LeftBehind(node_id=volume.node_id, at=now, generation=volume.generation)
    volume = volume.owned_by(node_id)
    return replace(volume, left_behind=(*volume.left_behind, left))


def _copying(volume: ReplicatedVolume, node_id: str) -> ReplicatedVolume:
    """Note that a node replaces what it has by the last copy."""
    copies = (replace(each, newer=True) if each.node_id == node_id else each for each in volume.copies)
    left = (replace(each, newer=True) if each.node_id == node_id else each for each in volume.left_behind)
    return replace(volume, copies=tuple(copies), left_behind=tuple(left))


def _wanted_at(view: View, volume: ReplicatedVolume, node_id: str) -> bool:
    """Tell whether a task on the node has the volume, or had it a moment ago."""
    tasks = view.tasks_on_node(node_id)
    return any(volume.id in volumes_of(task) for task in tasks if not task.status.state.terminal)
