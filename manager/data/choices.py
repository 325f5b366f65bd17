"""Decides which copy a claim points to, and which mark a task's data gets.

A claim changes its node only when a user or a move chooses another copy, or a node reports a newer copy.
"""

from msgspec.structs import replace

from cluster.objects import DataClaim, Node, NodeDescription, Task
from cluster.objects.data_claim import DataMark, claim_id, next_generation
from cluster.volumes.holdings import holdings
from cluster.volumes.marks import recency
from cluster.volumes.task_data import Data
from manager.data.fileless import is_dispensable
from manager.data.location import holds, is_bound, local_data, location_of
from manager.data.marks import is_newest, known_marks, new_identity
from manager.data.newest import doubt, has_data_of, holder, is_current, later_copy, recoveries
from manager.store import Transaction, View

MAX_KEPT = 8
"""The maximum length of a claim's list of unconfirmed tasks, and of its list of abandoned nodes."""


def put_claim(tx: Transaction, claim: DataClaim) -> None:
    """Create or update a claim."""
    stored = tx.get(DataClaim, claim.id)
    if stored is None:
        tx.create(claim)
    elif stored != claim:
        tx.update(claim)


def at_node(view: View, claim: DataClaim, node_id: str) -> DataClaim:
    """Return the claim with `node_id` as its node, and with `node_id` removed from its abandoned nodes."""
    node = view.get(Node, node_id)
    return replace(
        claim,
        node_id=node_id,
        hostname=node.display_name if node else claim.hostname,
        address=node.status.address if node else claim.address,
        abandoned=tuple(each for each in claim.abandoned if each != node_id),
    )


def given_up(view: View, claim: DataClaim) -> DataClaim:
    """Return the claim without a node. Add the former node to `abandoned` if that node may have the data."""
    left = (claim.node_id,) if holds(view, claim) else ()
    abandoned = (*claim.abandoned, *left)[-MAX_KEPT:]
    return replace(claim, node_id="", unconfirmed=(), used=False, abandoned=abandoned)


def release_fileless(tx: Transaction, node: Node) -> None:
    """Before a node is removed, give up the claims on its image-declared volumes that contain no files.

    Only the node's own report shows that those volumes are empty, and the report is deleted with the node.
    """
    for claim in list(tx.claims_at(node.id)):
        if is_dispensable(tx, node, claim.source) and location_of(tx, claim).node_id == node.id:
            put_claim(tx, given_up(tx, claim))


def as_chosen(view: View, claim: DataClaim, mark: DataMark | None) -> DataClaim:
    """Return the claim updated to record that a user, a move or a restore has just chosen its copy.

    `chosen_in` is set to the number of manager recoveries so far, which shows that the claim does not come
    from an old backup. `mark` replaces the claim's mark, unless `mark` is None. A claim that is left without
    a mark gets one later from `following_reports`.
    """
    return replace(claim, mark=mark or claim.mark, chosen_in=recoveries(view))


def following_reports(view: View, claim: DataClaim) -> DataClaim:
    """Return the claim updated to point to the newest copy of its data that a node has reported."""
    node = holder(view, claim) if holds(view, claim) else None
    if node is None:
        return claim
    if later := later_copy(view, claim):
        return replace(at_node(view, given_up(view, claim), node.id), mark=later.mark, used=True)
    claim = replace(claim, mark=claim.mark or holdings(node)[claim.source].mark)
    return claim if node.id == claim.node_id else at_node(view, claim, node.id)


def follow_reports(tx: Transaction, node_id: str) -> None:
    """Move the claims of `node_id` to whichever node reports the newest copy of their data.

    A claim records which node has a replica's volume or folder. All moves are decided before any is written,
    because the old claims are needed to recognise a machine that has rejoined under a new node id.
    """
    for claim in [following_reports(tx, each) for each in tx.claims_at(node_id)]:
        put_claim(tx, claim)


def note_forgotten_node(tx: Transaction, node_id: str, address: str, description: NodeDescription) -> None:
    """Point claims to the newer copies on a node that the restored managers do not know.

    The node joined after the managers' backup was taken, and `description` is its report. The tasks that need
    those copies wait until the node joins again.
    """
    for source, mark in holdings(description).marks.items():
        for claim in tx.claims_on(source):
            if claim.mark is None or claim.mark.identity != mark.identity or is_current(tx, claim):
                continue
            if mark.generation > claim.mark.generation:
                there = replace(given_up(tx, claim), node_id=node_id, mark=mark, used=True)
                put_claim(tx, replace(there, hostname=description.hostname, address=address))


def is_outdated(view: View, task: Task, source: str) -> bool:
    """Return whether a task's node may have an old copy of `source` that the task must not start on.

    That is so if the task's slot has abandoned its data, and this node has an older or unmarked copy that no
    claim points to. Nobody has chosen that copy, so the node renames the copy and gives the task an empty
    volume.

    The result is False for a task that is already waiting on its node for missing data (`Task.lacks_data`). A
    user who abandons the data of such a task accepts the files that are on the node.
    """
    own = view.get(DataClaim, claim_id(task.service_name, task.slot, source))
    if task.lacks_data or own is None or own.mark is None or holds(view, own):
        return False
    held = holdings(view.get(Node, task.node_id))[source]
    if not held.is_filled:
        return False
    # A node reports no mark for an old disk that was put back. The node checks such a copy itself.
    copy = held.mark
    if copy is not None and (copy.identity != own.mark.identity or copy.generation >= own.mark.generation):
        return False
    holding = (claim for claim in view.claims_on(source) if holds(view, claim))
    return all(location_of(view, claim).node_id != task.node_id for claim in holding)


def mark_for(view: View, task: Task, data: Data) -> DataMark:
    """Return the mark (identity and age) that the node's copy of `data` gets when `task` starts there."""
    now = max(task.created_at, task.status.timestamp)
    mark = _present_mark(view, data.source, task.node_id) or _mark_of_new_copy(view, task, data.source, now)
    return replace(mark, used_at=max(now, mark.used_at, mark.generation)) if data.written else mark


def unmarked_data(view: View, task: Task) -> list[Data]:
    """Return the claimed volumes and folders for which a running task has not been given a mark.

    Marks are missing after an upgrade of Shoal, and for volumes that an image declares, which the managers
    learn of only after the task has started. The list is empty while a newer copy may exist elsewhere.
    """
    node = view.get(Node, task.node_id)
    if not task.running or node is None or not holdings(node).keeps_marks or not is_bound(view, task):
        return []
    sources = [
        claim.source
        for claim in view.claims_of(task.service_name, task.slot)
        if claim.source not in task.data_marks and location_of(view, claim).node_id == node.id
        if claim.is_folder or has_data_of(node, claim)  # a restored state may be wrong about the task
    ]
    if not sources or doubt(view, sources, node.id):
        return []
    return [data for data in local_data(view, task) if data.source in sources]


def mark_running(tx: Transaction, task: Task) -> None:
    """Store marks for a running task's `unmarked_data`, in the task and in its claims.

    The task's node applies the marks without restarting the task.
    """
    marks = {data.source: mark_for(tx, task, data) for data in unmarked_data(tx, task)}
    for claim in tx.claims_of(task.service_name, task.slot):
        if claim.source in marks:
            put_claim(tx, replace(claim, mark=marks[claim.source]))
    if marks:
        tx.update(replace(task, data_marks=task.data_marks | marks))


def _present_mark(view: View, source: str, node_id: str) -> DataMark | None:
    """Return the existing mark of a node's copy, or None if the copy needs a new mark.

    The existing mark is kept if a claim points to the copy, or if no newer copy of the same data is known.
    """
    claims = (each for each in view.claims_on(source) if holds(view, each))
    here = (following_reports(view, each) for each in claims if location_of(view, each).node_id == node_id)
    if marks := [claim.mark for claim in here if claim.mark is not None]:
        return max(marks, key=recency)
    return holdings(view.get(Node, node_id))[source].mark if is_newest(view, source, node_id) else None


def _mark_of_new_copy(view: View, task: Task, source: str, now: int) -> DataMark:
    """Return a new mark for a task's data on a node that does not have the newest copy.

    The mark's generation is later than all known generations of the source. The mark reuses the identity in
    the slot's claim, so that the new copy supersedes the slot's former copy. A new identity is made if the
    slot has none, or if another slot's claim still points to data with the old identity.
    """
    own = view.get(DataClaim, claim_id(task.service_name, task.slot, source))
    others = (each for each in view.claims_on(source) if each != own and holds(view, each))
    taken = {each.mark.identity for each in others if each.mark is not None}
    identity = new_identity(source, task.id)
    if own is not None and own.mark is not None and own.mark.identity not in taken:
        identity = own.mark.identity
    return DataMark(identity=identity, generation=next_generation(known_marks(view, source), now))
