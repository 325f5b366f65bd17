"""Creates, updates and deletes claims, so that they match the tasks and the nodes' reports.

A claim is written when a task is assigned to a node, confirmed once the task has run, and deleted once no
node has the data. `ClaimController` makes the changes that follow from the reports of tasks and nodes.
"""

from collections.abc import Iterator
from dataclasses import dataclass

from msgspec.structs import replace

from cluster.errors import FailedPrecondition
from cluster.objects import DataClaim, Node, ReplicatedVolume, Service, Task
from cluster.objects.data_claim import DataMark, claim_id, last_uses
from cluster.seams import SECOND
from cluster.spec import Mount, RestartPolicy
from cluster.states import NodeState, RestartCondition, TaskState
from cluster.volumes.holdings import Storage, holdings
from cluster.volumes.task_data import Data, DataKind, data_of, data_of_spec, mount_key
from manager.controller.base import Controller
from manager.controller.plan import Change, Plan
from manager.data import host_names
from manager.data.choices import (
    MAX_KEPT,
    as_chosen,
    at_node,
    follow_reports,
    following_reports,
    given_up,
    is_outdated,
    mark_for,
    mark_running,
    put_claim,
    unmarked_data,
)
from manager.data.later_images import allow_any_image, later_images
from manager.data.later_mounts import later_mounts_of, new_use, note_known
from manager.data.location import (
    holds,
    is_bound,
    is_replicated,
    is_unstarted,
    local_data,
    location_of,
    locations,
)
from manager.data.new_folders import EndCreation, are_created, folders_to_create, has_run
from manager.data.placement import data_rule
from manager.data.writers import stack_in, writes
from manager.store import Event, Transaction, View

REPORTED_WITHIN = 30 * SECOND
"""A node that is up is expected to report a new volume within this time."""


def assign(tx: Transaction, task: Task) -> bool:
    """Store a task that has just been given a node, together with its claims and marks, and return True.

    Return False, and store nothing, if the data guard does not allow the task on that node.
    """
    if data_rule(tx, task).refusal(task.node_id):
        return False
    claimed = _data_to_claim(tx, task)
    marks, uses = {}, []
    for data in claimed:
        _follow_reports_on(tx, data.source)
        mark = mark_for(tx, task, data)
        if use := new_use(tx, task, data):
            uses.append(use)
            mark = replace(mark, uses=last_uses([use, *mark.uses]))
        marks[data.source] = mark
    host_name = host_names.host_name_for(tx, task)
    task = replace(task, new_folders=folders_to_create(tx, task))
    if marks or task.foreign_data:
        outdated = tuple(each for each in marks if is_outdated(tx, task, each))
        task = replace(task, outdated_data=outdated, foreign_data=_foreign_sources(tx, task))
    tx.update(replace(task, claimed_data=_required_sources(tx, task), data_marks=marks, host_name=host_name))
    for data in claimed:
        put_claim(tx, replace(_claim_after_assignment(tx, task, data), mark=marks[data.source]))
    for use in uses:
        note_known(tx, use, task.slot)
    for claim in _first_claims(tx, task):
        put_claim(tx, claim)
    return True


def _first_claims(view: View, task: Task) -> Iterator[DataClaim]:
    """Yield claims for a service's slot 1, if `task` is a one-off command and the service has never started.

    The command creates the service's volumes on its node. The claims make the service's first task start on
    that node too, even before the node reports the volumes. If the node rejects the command, the claims are
    deleted later.
    """
    service = view.get(Service, task.service_id) if task.one_off is not None else None
    if (
        service is None
        or not is_unstarted(view, service)
        or service.spec.mode.global_
        or service.spec.mode.global_job
    ):
        return
    first = replace(task, one_off=None, slot=1)
    own = {each.source for each in data_of_spec(service.id, service.spec)}
    for data in _data_to_claim(view, first):
        claim = _new_claim(first, data)
        if data.source in own and view.get(DataClaim, claim.id) is None:
            yield replace(at_node(view, claim, task.node_id), unconfirmed=(task.id,))


def _follow_reports_on(tx: Transaction, source: str) -> None:
    for claim in tx.claims_on(source):
        if following_reports(tx, claim) != claim:
            follow_reports(tx, claim.node_id)


def _required_sources(view: View, task: Task) -> tuple[str, ...]:
    """Return the volume names and folder paths that the node must find before it starts the task.

    A source is required if an earlier task has used it on that node, nobody has abandoned it, and the node is
    able to check for it (see `_can_check`).
    """
    return tuple(
        data.source
        for data in (local_data(view, task) if is_bound(view, task) else ())
        if any(
            claim.used
            and location_of(view, claim).node_id == task.node_id
            and _can_check(view.get(Node, task.node_id), claim, data)
            for claim in view.claims_on(data.source)
        )
    )


def _foreign_sources(view: View, task: Task) -> tuple[str, ...]:
    """Return those of a task's sources that earlier tasks of the service found to be on a file server."""
    cluster = view.cluster()
    recorded = cluster.foreign_data.get(task.service_name, ()) if cluster is not None else ()
    return tuple(
        data.source
        for data in (_data_to_claim(view, task) if recorded else ())
        if data.source in recorded
        and (data.kind is DataKind.FOLDER or "device" in data.driver_options)
        and not _is_accepted_as_local(view, data.source, task.node_id)
    )


def _unrecorded_foreign(view: View, task: Task) -> set[str]:
    """Return a running task's sources on a file server that `Cluster.foreign_data` does not list yet."""
    reported = task.status.container.foreign_mounts if task.running and task.status.container else ()
    cluster = view.cluster() if reported and is_bound(view, task) else None
    if cluster is None:
        return set()
    return set(reported).difference(cluster.foreign_data.get(task.service_name, ()))


def _is_accepted_as_local(view: View, source: str, node_id: str) -> bool:
    return any(
        node_id in claim.abandoned or (claim.used and claim.node_id == node_id)
        for claim in view.claims_on(source)
    )


def _can_check(node: Node | None, claim: DataClaim, data: Data) -> bool:
    """Return whether a node can verify that it has a claim's data.

    The node compares marks if the claim has a mark and the node's version of Shoal supports marks. Without
    marks, the node cannot verify data that the slot only reads, or a volume with a `device` option.
    """
    if claim.mark is not None and holdings(node).keeps_marks:
        return True
    return not claim.read_only and "device" not in data.driver_options


def _data_to_claim(view: View, task: Task) -> list[Data]:
    return list(local_data(view, task)) if is_bound(view, task) else []


def _claim_after_assignment(view: View, task: Task, data: Data) -> DataClaim:
    """Return the slot's claim on `data` as it should be stored once the task is assigned to its node."""
    claim = view.get(DataClaim, claim_id(task.service_name, task.slot, data.source)) or _new_claim(task, data)
    claim = replace(claim, read_only=not data.written)
    if holds(view, claim) and location_of(view, claim).node_id == task.node_id:
        tasks = claim.unconfirmed and (*claim.unconfirmed, task.id)
        return at_node(
            view, replace(claim, unconfirmed=tasks if len(tasks) <= MAX_KEPT else ()), task.node_id
        )
    return replace(at_node(view, given_up(view, claim), task.node_id), unconfirmed=(task.id,))


def _new_claim(task: Task, data: Data) -> DataClaim:
    return DataClaim(
        id=claim_id(task.service_name, task.slot, data.source),
        service_name=task.service_name,
        slot=task.slot,
        source=data.source,
        stack=stack_in(task.service_labels),
        of_image=data.mount is None,
        read_only=not data.written,
    )


def relocate(
    tx: Transaction,
    source: str,
    old_id: str,
    new_id: str,
    mark: DataMark | None = None,
    *,
    marked: bool = True,
) -> None:
    """Point the claims on a source from node `old_id` to node `new_id`, whose copy has the given `mark`.

    Pass `marked=False` if the mark has not been written to the new copy yet. The node then does not check the
    copy before the next task starts, and writes the mark at that start.
    """
    for claim in tx.claims_on(source):
        if claim.node_id == old_id:
            moved = at_node(tx, given_up(tx, claim), new_id)
            put_claim(tx, replace(as_chosen(tx, moved, mark), used=claim.used and marked))


def installed(tx: Transaction, source: str, node_id: str, mark: DataMark | None) -> None:
    """Record that an import or a restore has written a copy of `source`, with `mark`, on a node.

    The claims that point to that node get the mark. A user has chosen this data, so after a manager recovery
    tasks no longer wait because of the image that last ran on the source (`later-image` hold), or because
    their service had switched to another source (`later-mount` hold).
    """
    for claim in tx.claims_on(source):
        if claim.node_id == node_id:
            put_claim(tx, as_chosen(tx, claim, mark))
    allow_any_image(tx, source)
    for service in tx.services_using(mount_key(Mount(source=source))):
        for later in later_mounts_of(tx, service):
            if later.older.source == source:  # by filling the older volume, a user has chosen it
                note_known(tx, later.use)


def abandon(tx: Transaction, source: str, node_id: str, to: str = "", mark: DataMark | None = None) -> None:
    """Give up a node's copy of a volume or folder, so that no task waits for that copy. Nothing is deleted.

    `to` is the id of a node whose copy the tasks are to use instead. `mark` is stored in the claims, so that
    the next copy in use counts as newer than the abandoned copy.

    Raises FailedPrecondition if a task still uses the abandoned copy, unless the node is down or removed, or
    the task is only waiting there for missing data.
    """
    node = tx.get(Node, node_id)
    users = [
        task
        for task in tx.tasks_on_node(node_id)
        if writes(task) and any(each.source == source for each in data_of(task))
    ]
    for task in users:
        if node is not None and node.status.state is NodeState.DOWN:
            tx.update(replace(task, given_up=node.status.down_at))
        elif node is not None and not task.lacks_data:
            raise FailedPrecondition(
                f"task {task.name} uses {source} on {node.display_name}, which is up. Scale the service to "
                f"0 first with `shoal service scale {task.service_name}=0`"
            )
    for task in tx.all(Task):  # claim the data that is known only from a node's report, to give it up
        if not task.node_id and not task.desired_state.stops and is_bound(tx, task):
            there = (each for each in locations(tx, task) if each.node_id == node_id)
            for data in [each.data for each in there if each.data.source == source]:
                put_claim(
                    tx,
                    replace(
                        _claim_after_assignment(tx, replace(task, node_id=node_id), data), unconfirmed=()
                    ),
                )
    for claim in tx.claims_on(source):
        is_there = node_id in (claim.node_id, location_of(tx, claim).node_id)
        gets_mark = mark is not None and bool(to) and claim.node_id == to  # a copy has only one mark
        if is_there or gets_mark:
            abandoned = tuple(dict.fromkeys((*claim.abandoned, node_id)))[-MAX_KEPT:]
            claim = replace(
                as_chosen(tx, claim, mark), node_id="", unconfirmed=(), used=False, abandoned=abandoned
            )
            put_claim(tx, at_node(tx, claim, to) if to else claim)
    if not any(claim.node_id for claim in tx.claims_on(source)):
        allow_any_image(tx, source)


@dataclass(frozen=True)
class _FollowReports(Change):
    """A change that points a node's claims to the newest reported copies of their data."""

    node_id: str

    def apply(self, tx: Transaction) -> None:
        """Point the node's claims to the newest reported copies, as they are in this transaction."""
        follow_reports(tx, self.node_id)


@dataclass(frozen=True)
class _MarkRunning(Change):
    """A change that adds missing marks, which identify the data, to a running task and its claims."""

    task_id: str

    def apply(self, tx: Transaction) -> None:
        """Store the missing marks in the task and in its claims. Do nothing if the task was deleted."""
        if (task := tx.get(Task, self.task_id)) is not None:
            mark_running(tx, task)


@dataclass(frozen=True)
class _RecordForeign(Change):
    """A change that records which of a task's mounts are *foreign*, that is, on a file server such as NFS.

    Such mounts keep no claim, because any node can mount a network share.
    """

    task: Task

    def apply(self, tx: Transaction) -> None:
        """Add the task's mounts on a file server to its service's entry in `Cluster.foreign_data`."""
        name, cluster = self.task.service_name, tx.cluster()
        if cluster is not None and (new := _unrecorded_foreign(tx, self.task)):
            sources = (*cluster.foreign_data.get(name, ()), *sorted(new))
            tx.update(replace(cluster, foreign_data=cluster.foreign_data | {name: sources}))


@dataclass(frozen=True)
class _WriteClaim(Change):
    """A change that replaces the claim `old` with `new`.

    `old=None` creates a claim, `new=None` deletes it.
    """

    old: DataClaim | None
    new: DataClaim | None

    def apply(self, tx: Transaction) -> None:
        """Create, update or delete the claim. Do nothing if the stored claim is no longer `old`."""
        claim = self.old or self.new
        if claim is None or tx.get(DataClaim, claim.id) != self.old:
            return
        tx.delete(DataClaim, claim.id) if self.new is None else put_claim(tx, self.new)


@dataclass(frozen=True)
class _Reassign(Change):
    """A change that unblocks a task waiting on its node for data that has since been abandoned or moved."""

    task_id: str

    def apply(self, tx: Transaction) -> None:
        """Assign the task to the same node again. If the data guard refuses that node, shut the task down."""
        task = tx.get(Task, self.task_id)
        if task is not None and _needs_reassignment(tx, task) and not assign(tx, task):
            hold = data_rule(tx, task).refusal(task.node_id)
            why = hold.why if hold else ""
            tx.update(replace(task, desired_state=TaskState.SHUTDOWN, stopped_because=why))


def recall_tasks(tx: Transaction, node_id: str) -> None:
    """After a recovery, stop a node's not yet started tasks that the data guard now refuses on that node.

    Those tasks were assigned before the managers' backup, so the node's copy may be out of date by now. The
    orchestrator replaces them.
    """
    for task in tx.tasks_on_node(node_id):
        is_to_start = task.status.state < TaskState.STARTING and not task.desired_state.stops
        if is_to_start and task.data_marks and (hold := data_rule(tx, task).refusal(node_id)):
            _recall(tx, task, hold.why)


def recall_stale_servers(tx: Transaction, service_name: str) -> None:
    """Stop a service's assigned but not yet running tasks whose image may be too old for their database.

    After the managers are restored from a backup, a node may report that a later image has run on the files
    (see `later_images`). The tasks stopped here were assigned before that report arrived.
    """
    service = tx.by_name(Service, service_name)
    for task in tx.tasks_of_service(service.id) if service is not None else ():
        is_to_start = task.node_id and task.status.state < TaskState.RUNNING and not task.desired_state.stops
        if is_to_start and (later := next(later_images(tx, task), None)):
            _recall(tx, task, str(later))


def _recall(tx: Transaction, task: Task, why: str) -> None:
    # A slot whose task is never restarted is filled again only if it has no tasks at all.
    restarts = (task.spec.restart_policy or RestartPolicy()).condition != RestartCondition.NONE
    end = TaskState.SHUTDOWN if restarts else TaskState.REMOVE
    tx.update(replace(task, desired_state=end, stopped_because=why))


def _needs_reassignment(view: View, task: Task) -> bool:
    node = view.get(Node, task.node_id) if task.lacks_data and not task.desired_state.stops else None
    ready = node is not None and node.status.state is NodeState.READY
    if not ready:
        return False
    claims = view.claims_of(task.service_name, task.slot)
    has_old_mark = any(each.source in task.data_marks and not _brings_mark(task, each) for each in claims)
    awaited = {*task.claimed_data, *task.foreign_data}
    return has_old_mark or not awaited <= {*_required_sources(view, task), *_foreign_sources(view, task)}


def _brings_mark(task: Task, claim: DataClaim) -> bool:
    """Return whether a task was assigned with the mark of the copy that the claim points to now.

    The result is False for a task that was assigned before that copy was chosen, and True for any task if the
    claim has no mark.
    """
    return claim.mark is None or claim.mark.is_of_same_copy(task.data_marks.get(claim.source))


def _has_run(view: View, claim: DataClaim, running: Task | None) -> bool:
    """Return whether a task has run on the copy that a claim points to.

    Two kinds of task are checked: `running`, the slot's running task, and the tasks in `claim.unconfirmed`,
    which were assigned to the claim's node but are not yet known to have written there. One-off commands do
    not count, because they may have written nothing.
    """
    tasks = (running, *(view.get(Task, id) for id in claim.unconfirmed))
    reported = holdings(view.get(Node, claim.node_id))[claim.source].mark
    is_marked = claim.mark is not None and claim.mark.is_of_same_copy(reported)
    return any(
        task.node_id == claim.node_id
        and task.one_off is None  # its command may have written nothing
        and (is_marked or _brings_mark(task, claim))
        and (task.running_at or task.status.state is TaskState.COMPLETE)
        and any(each.source == claim.source for each in data_of(task))
        for task in filter(None, tasks)
    )


def plan_claims(view: View, service_name: str, now: int) -> Plan:
    """Return the changes that bring a service's claims, marks and recorded host names up to date.

    The service may have been removed, as claims outlive their service.
    """
    plan, service = Plan(), view.by_name(Service, service_name)
    tasks = view.tasks_of_service(service.id) if service is not None else ()
    if service is not None and host_names.needs_record(view, tasks):
        plan.do(host_names.RecordNames(service.id))
    if service is not None and are_created(view, service):
        plan.do(EndCreation(service.id))
    for new in {claim.id: claim for task in tasks for claim in _missing_claims(view, task)}.values():
        plan.do(_WriteClaim(None, new))
    for task in tasks:
        if _unrecorded_foreign(view, task):
            plan.do(_RecordForeign(task))
        if _needs_reassignment(view, task):
            plan.do(_Reassign(task.id))
        elif unmarked_data(view, task):
            plan.do(_MarkRunning(task.id))
    latest = {task.slot: task for task in tasks if task.running}
    for claim in view.claims_of(service_name):
        observed = _with_served(claim, latest.get(claim.slot))
        if _is_obsolete(view, claim, latest.get(claim.slot)):
            plan.do(_WriteClaim(claim, None))
        elif following_reports(view, claim) != claim:
            plan.do(_FollowReports(claim.node_id))
        elif not claim.used and _has_run(view, claim, latest.get(claim.slot)):
            plan.do(_WriteClaim(claim, replace(observed, unconfirmed=(), used=True)))
        elif claim.unconfirmed and any(
            not (t := view.get(Task, id)) or t.running_at for id in claim.unconfirmed
        ):
            plan.do(_WriteClaim(claim, replace(claim, unconfirmed=())))
        elif claim.node_id and not holds(view, claim):
            plan.do(_WriteClaim(claim, given_up(view, claim) if claim.abandoned else None))
        elif not is_used(view, claim) and _is_removed(view, claim):
            due = claim.updated_at + REPORTED_WITHIN
            plan.do(_WriteClaim(claim, None)) if due <= now else plan.wake(due, REPORTED_WITHIN)
        elif observed != claim:
            plan.do(_WriteClaim(claim, observed))
    return plan


def _with_served(claim: DataClaim, task: Task | None) -> DataClaim:
    """Return the claim updated with the ports that `task` listens on and with the task's image.

    A service that is later created on the same data can then treat `task` as its predecessor. Both fields are
    cleared if the task listens on no port. The claim is unchanged if the task does not use the claim's data,
    or has not reported its ports.
    """
    if task is None or task.status.served is None or all(e.source != claim.source for e in data_of(task)):
        return claim
    if not task.status.served.ports:
        return replace(claim, served=None, served_by="")
    return replace(claim, served=task.status.served, served_by=task.spec.image)


def _missing_claims(view: View, task: Task) -> Iterator[DataClaim]:
    """Yield the claims that a task should have but that are not stored yet.

    A running task lacks claims if it started before its service got the data guard, or if its image declares
    volumes. A pending task may be waiting for the node that has its volumes. Those volumes get claims too,
    because Shoal moves only claimed volumes to a node that can run the task.
    """
    for each in locations(view, task) if _waits(view, task) else ():
        claim = _new_claim(task, each.data)
        is_new = view.get(DataClaim, claim.id) is None
        if is_new and each.node and not claim.is_folder and each.data in _data_to_claim(view, task):
            yield at_node(view, claim, each.node_id)
    for data in _data_to_claim(view, task) if task.running else ():
        if view.get(DataClaim, (claim := _new_claim(task, data)).id) is None:
            yield at_node(view, claim, task.node_id)


def _is_obsolete(view: View, claim: DataClaim, task: Task | None) -> bool:
    """Return whether a claim should be deleted because it no longer describes local data of its slot.

    `task` is the slot's running task, if any. The claim is obsolete in any of these cases:

    - The volume has become a replicated volume.
    - The volume was declared by an image, and the task's image does not declare it.
    - The task reports that the data is on a file server.
    - The task need not run where its data is (see `is_bound`), and uses the same source on another node.
    """
    if is_replicated(view, claim.source):
        return True
    if task is None or (reported := task.status.container) is None:
        return False
    if claim.of_image and claim.source not in reported.image_volumes:
        return True
    elsewhere = claim.node_id not in ("", task.node_id) and not is_bound(view, task)
    return claim.source in reported.foreign_mounts or (
        elsewhere and any(each.source == claim.source for each in data_of(task))
    )


def is_used(view: View, claim: DataClaim) -> bool:
    """Return whether the claim's service still exists, and mounts the claimed data in the claim's slot.

    An image-declared volume counts as mounted for as long as the service exists.
    """
    service = view.by_name(Service, claim.service_name)
    if service is None:
        return False
    mounted = data_of_spec(service.id, service.spec, claim.slot)
    return claim.of_image or any(each.source == claim.source for each in mounted)


def _is_removed(view: View, claim: DataClaim) -> bool:
    """Return whether a claim's data is gone, so that the claim can be deleted.

    A bind-mounted folder is gone once a user has abandoned it. A volume is gone once neither the claim's node
    nor any of the claim's abandoned nodes may have it. There are two exceptions for a claim that still names
    a node: the result is False if that node was removed from the cluster, or if any service mounts the
    volume.
    """
    if claim.node_id and view.services_using(mount_key(Mount(source=claim.source))):
        return False  # a successor has yet to get a claim of its own
    nodes = [node for id in (claim.node_id, *claim.abandoned) if (node := view.get(Node, id)) is not None]
    if claim.node_id and (claim.is_folder or not nodes or nodes[0].id != claim.node_id):
        return False
    return claim.is_folder or not any(_may_have(node, claim.source) for node in nodes)


def _may_have(node: Node, name: str) -> bool:
    """Return whether a node may have a volume: False only if the node is up and its full report omits it."""
    held = holdings(node)[name]
    reported = held.is_listed or held.kind is Storage.DEVICE or held.mark is not None
    return reported or node.status.state is not NodeState.READY or holdings(node).is_cut_off


class ClaimController(Controller):
    """The controller that keeps claims up to date. It decides for one service name at a time."""

    name = "claims"
    watches = (Service, Task, Node, DataClaim, ReplicatedVolume)

    def subjects(self, view: View) -> set[str]:
        """Return the names of the services that this controller must look at.

        These are the services with a claim, with a task that needs a claim, or with bind-mount folders that
        have yet to be created (`Service.new_folders`).
        """
        claiming = {task.service_name for task in view.all(Task) if _needs_claims(view, task)}
        claiming |= {service.spec.name for service in view.all(Service) if service.new_folders}
        return claiming | {claim.service_name for claim in view.all(DataClaim)}

    def touched(self, view: View, event: Event) -> set[str]:
        """Return the names of the services whose claims may have to change because of `event`."""
        match event.object:
            case Service() as service if service.new_folders:
                return {service.spec.name}
            case Task() as task if has_run(task) and _has_new_folders(view, task):
                return {task.service_name}
            case Service() as service if event.old is not None:
                has_data = service.spec.task_template.mounts or view.claims_of(service.spec.name, 1)
                return {service.spec.name} if has_data else set()
            case Task() as task if task.status.state >= TaskState.RUNNING and view.count(DataClaim):
                matters = _needs_claims(view, task) or view.claims_of(
                    task.service_name, 1 if task.one_off else task.slot
                )
                return {task.service_name} if matters else set()
            case Task() as task if _needs_claims(view, task):
                return {task.service_name}
            case Node() as node:
                claims = (*view.claims_at(node.id), *_claims_on_reported(view, event.old, node))
                return {claim.service_name for claim in claims}
            case DataClaim() as claim:
                users = view.services_using(mount_key(Mount(source=claim.source)))
                return {claim.service_name, *(each.spec.name for each in users)}
            case ReplicatedVolume() as volume:
                return {claim.service_name for claim in view.claims_on(volume.id)}
        return set()

    def size(self, view: View, subject: str) -> int:
        """Return the number of the service's tasks, or 0 if the service was removed."""
        service = view.by_name(Service, subject)
        return view.count_of_service(service.id) if service is not None else 0

    def decide(self, view: View, subject: str) -> Plan:
        """Return the changes that bring one service's claims up to date."""
        return plan_claims(view, subject, self.now(subject))


def _has_new_folders(view: View, task: Task) -> bool:
    service = view.get(Service, task.service_id)
    return service is not None and bool(service.new_folders)


def _claims_on_reported(view: View, old: object, node: Node) -> Iterator[DataClaim]:
    """Yield all claims on the sources that a node reports, whichever node the claims point to.

    `old` is the node before the event being processed, if any. Yield nothing if the node's status and
    description have not changed since.
    """
    if isinstance(old, Node) and old.status == node.status and old.description == node.description:
        return
    for source in {*holdings(node).marks, *holdings(node).listed}:
        yield from view.claims_on(source)


def _needs_claims(view: View, task: Task) -> bool:
    if task.lacks_data or (task.running_at and host_names.is_unrecorded(view, task)):
        return True
    if task.status.container and task.status.container.foreign_mounts and _unrecorded_foreign(view, task):
        return True
    return (task.running and bool(data_of(task)) and is_bound(view, task)) or _waits(view, task)


def _waits(view: View, task: Task) -> bool:
    pending = task.status.state is TaskState.PENDING and not task.desired_state.stops
    return pending and bool(task.status.error and task.data_node) and is_bound(view, task)
