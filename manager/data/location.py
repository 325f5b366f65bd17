"""Finds the node that has each of a task's local volumes and bind-mounted folders. Pure."""

from collections.abc import Iterator
from typing import NamedTuple

from cluster.extensions.failover import AFTER, NEVER
from cluster.extensions.storage.data import is_guarded
from cluster.objects import DataClaim, Node, ReplicatedVolume, Service, Task
from cluster.objects.data_claim import claim_id
from cluster.states import Availability, NodeState, TaskState
from cluster.volumes.holdings import holdings
from cluster.volumes.task_data import Data, DataKind, data_of
from manager.constraint.enforcer import available, unfit
from manager.data.fileless import is_dispensable
from manager.data.marks import is_newest, known_copies, newest_copy
from manager.data.newest import holder, recoveries, was_chosen_again
from manager.data.writers import labels_of, stack_in
from manager.store import View


class Location(NamedTuple):
    """The node on which a volume or folder is. `node` is None if that node was removed from the cluster."""

    data: Data
    node_id: str
    hostname: str
    node: Node | None

    def __str__(self) -> str:
        return f"its {self.data} is on node {self.hostname}"


def is_bound(view: View, task: Task) -> bool:
    """Return whether the data guard requires a task to run on the node that has its data.

    That applies to a guarded service's replicas, but not to global tasks or one-off commands. Nor does it
    apply with a failover delay of 0, by which the user has accepted losing the data.
    """
    labels = labels_of(view, task)
    return bool(task.slot) and task.one_off is None and is_guarded(labels) and AFTER.get(labels) != 0


def is_unstarted(view: View, service: Service) -> bool:
    """Return whether a service is stopped and has never had a task, as after `shoal compose create`."""
    return service.stopped and not service.started_version and not view.tasks_of_service(service.id)


def local_data(view: View, task: Task) -> list[Data]:
    """Return a task's volumes and folders that are stored on a single node, and so are not replicated.

    Until the task has a container, the list includes the image-declared volumes of the slot's earlier tasks.
    """
    data: dict[str, Data] = {}
    for each in data_of(task):
        if each.is_local and (each.written or each.source not in data):
            data[each.source] = each
    if task.status.container is None:
        for claim in view.claims_of(task.service_name, task.slot):
            if claim.of_image:
                data.setdefault(claim.source, Data(DataKind.VOLUME, claim.source))
        for name in _forgotten_image_volumes(view, task):
            data.setdefault(name, Data(DataKind.VOLUME, name))
    return [each for each in data.values() if not is_replicated(view, each.source)]


def _forgotten_image_volumes(view: View, task: Task) -> list[str]:
    """Return a slot's image-declared volumes that the managers lost track of when restored from a backup.

    A service that was first deployed after the backup has no claims. Its volumes are found by their names,
    SERVICE.PATH.SLOT, in the nodes' reports. The list is empty if the slot has any claim.
    """
    if not recoveries(view) or view.claims_of(task.service_name, task.slot):
        return []
    names = {name for node in view.all(Node) for name in holdings(node).filled}
    prefix, suffix = f"{task.service_name}.", f".{task.slot}"
    own = (name for name in names if name.startswith(prefix) and name.removeprefix(prefix).endswith(suffix))
    return sorted(name for name in own if not view.claims_on(name))


def is_replicated(view: View, name: str) -> bool:
    """Return whether a replicated volume of this name exists and has been given a node.

    A mount may still describe such a volume as local, if it was converted from a local volume.
    """
    volume = view.get(ReplicatedVolume, name)
    return volume is not None and not volume.removed and bool(volume.node_id)


def locations(view: View, task: Task) -> list[Location]:
    """Return the location of each local volume and folder that a task needs.

    Data that does not exist yet, was abandoned, or that the task may go without is left out. Data on a
    removed or down node comes first, because messages mention the first entry.
    """
    data = local_data(view, task)
    located = [each for one in data if (each := _locate(view, task, one))] or _presumed_locations(
        view, task, data
    )
    return sorted((each for each in located if not _may_go_without(view, task, each)), key=_reachability)


def next_locations(view: View, service: Service) -> list[Location]:
    """Return the locations of the data that the next task in a service's slot 1 would need.

    The list is empty for a global service, and for a service whose tasks need not run where their data is
    (see `is_bound`).
    """
    task = first_task(service)
    is_global = service.spec.mode.global_ is not None or service.spec.mode.global_job is not None
    return locations(view, task) if is_bound(view, task) and not is_global else []


def first_task(service: Service) -> Task:
    """Return a placeholder task for a service's slot 1, for checks that need a task. It is never stored."""
    spec = service.spec
    return Task(
        id="",
        service_id=service.id,
        service_name=spec.name,
        service_labels=spec.labels or {},
        slot=1,
        spec=spec.task_template,
    )


def _reachability(location: Location) -> tuple[bool, bool, bool]:
    node = location.node
    return (
        node is not None,
        bool(node and node.status.state is NodeState.READY),
        bool(node and available(node)),
    )


def holds(view: View, claim: DataClaim) -> bool:
    """Return whether a claim's node may have the claimed data. This is unrelated to a task's `Hold`.

    The result is False if the claim was given up, or if every task that was assigned to the node for this
    claim was rejected or stopped before it could write anything.
    """
    tasks = (view.get(Task, id) for id in claim.unconfirmed)
    return bool(claim.node_id) and not (
        claim.unconfirmed and all(each and _wrote_nothing(each) for each in tasks)
    )


def _wrote_nothing(task: Task) -> bool:
    state, container = task.status.state, task.status.container
    never_made = state is TaskState.SHUTDOWN and not (container and container.container_id)
    never_made = never_made and task.one_off is None  # a one-off may copy files without starting
    return not task.running_at and (state is TaskState.REJECTED or never_made)


def _locate(view: View, task: Task, data: Data) -> Location | None:
    """Return where one of a task's volumes or folders is, or None if no node is known to have it.

    The slot's own claim decides first, then another slot's claim on the same data, then the nodes' reports.
    """
    own = view.get(DataClaim, claim_id(task.service_name, task.slot, data.source))
    home = location_of(view, own, data) if own is not None and holds(view, own) else None
    if home is not None and data.written:
        return home
    others = [each for each in view.claims_on(data.source) if each is not own]
    inherited = sorted(
        _claims_on_same_data(view, task, data, others), key=lambda each: each.version, reverse=True
    )
    if written := [location_of(view, each, data) for each in inherited if not each.read_only]:
        return home if home in written else written[0]
    if data.kind is DataKind.FOLDER:
        return _forgotten_folder(view, task, data)
    # Readers may each have a copy, so another reader's claim counts only if nothing else is known.
    read = (location_of(view, each, data) for each in inherited if each.slot == task.slot)
    fitting = (each for each in read if each.node is None or not unfit(task.spec, each.node))
    return home or _reported_location(view, task, data) or next(fitting, None)


def _reported_location(view: View, task: Task, data: Data) -> Location | None:
    """Return where an unclaimed volume is, going by the nodes' reports; None if no node has a usable copy.

    The node of the slot's earlier tasks is preferred, and then the node on which the volume was used last.
    """
    taken = _ruled_out(view, data)
    having = (node for node in view.all(Node) if _has_volume(view, node, data.source))
    newest = filter(None, (_with_newest_copy(view, node, data.source) for node in having))
    node = max(
        (node for node in newest if node.id not in taken),
        key=lambda node: (node.id == task.data_node, holdings(node)[data.source].last_use, node.id),
        default=None,
    )
    return Location(data, node.id, node.display_name, node) if node is not None else None


def _has_volume(view: View, node: Node, name: str) -> bool:
    """Return whether a node reports that it has data in a volume.

    Nodes do not report whether a volume with a `device` option has files. Such a volume counts if it has a
    mark and was used, but only after a recovery, which may have lost the volume's claim.
    """
    held = holdings(node)
    return name in held.filled or (
        name in held.marks and held[name].is_used_device and bool(recoveries(view))
    )


def _with_newest_copy(view: View, node: Node, source: str) -> Node | None:
    """Return the node that reports the newest copy of the same data as `node`'s copy of `source`.

    If `node`'s copy has no mark, it cannot be compared, and `node` itself is returned. Return None if a claim
    records a newer copy than any node reports.
    """
    mark = holdings(node)[source].mark
    copy = newest_copy(view, source, mark.identity) if mark is not None else None
    if copy is None:
        return node
    return copy.node if is_newest(view, source, copy.node.id) else None


def _forgotten_folder(view: View, task: Task, data: Data) -> Location | None:
    """After a recovery, return where a bind-mounted folder is according to the reported marks, or None.

    This finds a folder that was first claimed after the managers' backup. A copy counts only if it is the
    newest, is neither abandoned nor claimed by a writer, and is on a node that can run the task.
    """
    for node, source, _ in known_copies(view, data.source) if recoveries(view) else ():
        is_free = node.id not in _ruled_out(view, data) and is_newest(view, source, node.id)
        if is_free and not unfit(task.spec, node):
            return Location(data, node.id, node.display_name, node)
    return None


def _presumed_locations(view: View, task: Task, data: list[Data]) -> list[Location]:
    """Return locations on `task.data_node` for the volumes in `data`, as a last-resort guess.

    `task.data_node` is the node on which the slot's earlier tasks ran, or to which a restore wrote the data.
    That node's report may be late or truncated, so the volumes may well be there. A volume is left out if the
    copy on that node was abandoned or is claimed by a writer. The list is empty if the node was removed. The
    list is also empty if the node is drained and up, as the node has then had time to report.
    """
    node = view.get(Node, task.data_node)
    if node is None or (
        node.status.state is NodeState.READY and node.spec.availability is Availability.DRAIN
    ):
        return []
    volumes = (
        each for each in data if each.kind is DataKind.VOLUME and node.id not in _ruled_out(view, each)
    )
    return [Location(each, node.id, node.display_name, node) for each in volumes]


def _ruled_out(view: View, data: Data) -> set[str]:
    """Return the ids of the nodes whose copy of `data` is claimed by a writer, or was abandoned."""
    claims = view.claims_on(data.source)
    written = {each.node_id for each in claims if holds(view, each) and not each.read_only}
    return written | {id for each in claims for id in each.abandoned if not was_chosen_again(view, each, id)}


def _claims_on_same_data(view: View, task: Task, data: Data, claims: list[DataClaim]) -> Iterator[DataClaim]:
    """Yield those of the other slots' `claims` that refer to the same data as the task's mount `data`.

    A volume name normally refers to one volume in the whole cluster, so any claim on the name counts. But if
    the task's service limits its replicas per node, each replica may have its own volume. The claims of the
    service's other replicas then do not count. With a limit of 1, a task in slot 2 or above also ignores
    other services' claims that have a different slot number.

    A host path is a separate folder on each node. A claim on a path counts only if it has the task's slot
    number and stack, and passes `_is_same_folder`.
    """
    placement = task.spec.placement
    apart = placement is not None and placement.max_replicas == 1 and task.slot > 1
    stack = stack_in(labels_of(view, task))
    for claim in claims:
        own = claim.service_name == task.service_name
        if claim.slot != task.slot and (
            claim.is_folder or apart or (own and placement and placement.max_replicas)
        ):
            continue
        if not holds(view, claim):
            continue
        if not claim.is_folder or (claim.stack == stack and _is_same_folder(view, task, claim)):
            yield claim


def _is_same_folder(view: View, task: Task, claim: DataClaim) -> bool:
    """Return whether a task's bind mount means the same folder as another service's claim on that path.

    The folder is the same in either of these cases:

    - The other service was removed or no longer mounts the path, so the task inherits the folder.
    - The claim belongs to a stack, and the task's spec allows the claim's node.

    In all other cases, each service has its own folder at that path, on its own node.
    """
    node, service = view.get(Node, claim.node_id), view.by_name(Service, claim.service_name)
    if service is None or all(
        each.source.rstrip("/") != claim.source for each in service.spec.task_template.mounts
    ):
        return True
    return bool(claim.stack) and node is not None and not unfit(task.spec, node)


def location_of(view: View, claim: DataClaim, data: Data | None = None) -> Location:
    """Return where a claim's data is: on the node that reports the newest copy, else on the claim's node."""
    data = data or Data(DataKind.FOLDER if claim.is_folder else DataKind.VOLUME, claim.source)
    node = holder(view, claim)
    return Location(
        data, node.id if node else claim.node_id, node.display_name if node else claim.hostname, node
    )


def _may_go_without(view: View, task: Task, location: Location) -> bool:
    """Return whether a task may start on another node, without the data at `location`.

    It may in three cases:

    - The data is a volume without files, on a node that accepts no tasks (see `fileless`).
    - The service has a failover delay, and the data's node was removed, or is down and the slot has stopped
      waiting for the node.
    - The data is a folder on a node that the task's spec rules out, and the service allows empty volumes.
    """
    service, node = view.get(Service, task.service_id), location.node
    if is_dispensable(view, node, location.data.source):  # nothing is lost, so nobody has to agree
        return True
    if service is None:
        return False
    if node is not None and node.status.state is not NodeState.DOWN:
        folder = location.data.kind is DataKind.FOLDER
        return folder and service.allows_empty_volumes and bool(unfit(task.spec, node))
    if AFTER.get(service.spec.labels) in (None, NEVER):
        return False
    slot = (each for each in view.tasks_of_service(service.id) if each.slot == task.slot)
    return node is None or any(each.gave_up_on(node) for each in (task, *slot))
