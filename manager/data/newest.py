"""Finds the newest known copy of a claim's data, and tells when that is uncertain. Pure.

The nodes' reports outrank the claims, because the managers may have been restored from a backup. While the
newest copy is uncertain, no task starts on the data, and the data does not move.
"""

from typing import NamedTuple

from cluster.objects import DataClaim, DataMove, Node, Task
from cluster.objects.data_move import MovePhase
from cluster.states import NodeState
from cluster.volumes.holdings import holdings
from cluster.volumes.task_data import data_of
from manager.data.marks import Copy, has_diverged, known_copies
from manager.store import View


class Divergence(NamedTuple):
    """Two copies with different writes: a task used the `older` after the `newer` had replaced it."""

    older: Copy
    newer: Copy

    def __str__(self) -> str:
        return (
            f"the copies of {self.newer.source} have diverged: node {self.newer.node.display_name} has the "
            f"newer copy, but a task has since used the older copy on node {self.older.node.display_name}"
        )


def recoveries(view: View) -> int:
    """Return how many times the managers were restored from a backup or forced into a new cluster."""
    cluster = view.cluster()
    return cluster.generation if cluster is not None else 0


def is_current(view: View, claim: DataClaim) -> bool:
    """Return whether a claim's node was chosen after the last recovery; True if there was never a recovery.

    A claim that is not current may come from the managers' backup, and so be out of date.
    """
    return claim.chosen_in == recoveries(view)


def holder(view: View, claim: DataClaim) -> Node | None:
    """Return the node with the newest known copy of a claim's data, or None.

    A node that reports a newer copy than the claim's is preferred. Next comes the claim's own node, under its
    new id if the machine has rejoined the cluster. Return None if the claim has no node, or if the claim's
    node was removed and no other node takes its place.
    """
    if later := later_copy(view, claim):
        return later.node
    node = view.get(Node, claim.node_id)
    if claim.node_id and (node is None or node.status.state is NodeState.DOWN):
        return _rejoined(view, claim) or node
    return node


def later_copy(view: View, claim: DataClaim) -> Copy | None:
    """Return a reported copy that is newer than the copy which a claim points to, or None."""
    if not claim.node_id:
        return None
    if claim.mark is None:
        return _marked_since(view, claim)
    copies = known_copies(view, claim.source, claim.mark.identity)
    return next((copy for copy in copies if _outranks(view, copy, claim)), None)


def _outranks(view: View, copy: Copy, claim: DataClaim) -> bool:
    """Return whether a copy has a later generation than a claim's mark.

    The result is False if the copy was abandoned since the last recovery. Generations are based on clocks, so
    a clock that ran ahead could otherwise undo the decision to abandon the copy.
    """
    given_up = copy.node.id in claim.abandoned and is_current(view, claim)
    return claim.mark is not None and copy.mark.generation > claim.mark.generation and not given_up


def was_chosen_again(view: View, claim: DataClaim, node_id: str) -> bool:
    """Return whether a node has a newer generation of the data than the claim records.

    This happens if the managers were restored from a backup, and a user had moved the data back to that node
    after the backup was made. The claim may then wrongly list the node as abandoned.
    """
    copies = known_copies(view, claim.source, claim.mark.identity) if claim.mark is not None else []
    return any(copy.node.id == node_id and _outranks(view, copy, claim) for copy in copies)


def _marked_since(view: View, claim: DataClaim) -> Copy | None:
    """Return the newest copy of a claim's volume, if the volume got its mark only after the managers' backup.

    A claim restored from that backup has no mark to compare, yet the volume may since have moved to another
    node. Return None in any of these cases:

    - The claim is on a folder, or its node was chosen since the last recovery.
    - The claim's node still reports the volume.
    - No copy has a mark, or the marks have different identities and so belong to different data.
    - Another claim on the volume does not point to this claim's node.
    """
    node = view.get(Node, claim.node_id)
    if (
        claim.is_folder
        or is_current(view, claim)
        or (node and node.status.reported and has_data_of(node, claim))
    ):
        return None
    copies = known_copies(view, claim.source)
    others = {each.node_id for each in view.claims_on(claim.source)} - {claim.node_id}
    is_unambiguous = len({copy.mark.identity for copy in copies}) == 1 and not others
    return copies[0] if is_unambiguous else None


def _rejoined(view: View, claim: DataClaim) -> Node | None:
    """Return the new node entry of the claim's machine, if the machine has rejoined under a new id; or None.

    The new node must be ready, and have the claim's hostname or address. It must also report some of the data
    claimed on the old node, because a reinstalled, empty machine has the same hostname or address too.
    """
    for node in view.all(Node):
        is_same = claim.hostname == node.display_name or claim.address == node.status.address != ""
        is_up = node.status.state is NodeState.READY
        if is_same and is_up and any(_has_same_copy(node, each) for each in view.claims_at(claim.node_id)):
            return node
    return None


def _has_same_copy(node: Node, claim: DataClaim) -> bool:
    """Return whether a node has a claim's data in a copy that is not older than the claim's mark.

    A clone of the machine has the same host name, but may have an older copy.
    """
    mark = holdings(node)[claim.source].mark
    is_older = claim.used and mark and claim.mark and mark.generation < claim.mark.generation
    return has_data_of(node, claim) and not is_older


def has_data_of(node: Node, claim: DataClaim) -> bool:
    """Return whether a node reports a claim's data.

    If the copy has no mark, a matching volume name suffices.
    """
    held = holdings(node)[claim.source]
    if held.mark is not None:
        return claim.mark is None or claim.mark.identity == held.mark.identity
    return held.is_listed


def silent_nodes(view: View) -> list[Node]:
    """Return the nodes that have not reported since a recovery, and so may have unknown newer copies.

    Two kinds of down node are left out: a former manager, because the recovery has declared it lost, and a
    node whose machine has rejoined and reported under a new id.
    """
    return [
        node
        for node in (view.all(Node) if recoveries(view) else ())
        if not node.status.reported
        and not (node.status.presumed_lost and node.status.state is NodeState.DOWN)
        and not _has_rejoined(view, node)
    ]


def _has_rejoined(view: View, node: Node) -> bool:
    """Return whether a down node's machine has rejoined the cluster, and has reported under its new id."""
    return node.status.state is NodeState.DOWN and any(
        other.status.state is NodeState.READY and other.status.reported and other.same_machine(node)
        for other in view.all(Node)
    )


def awaited_nodes(view: View, sources: list[str]) -> list[Node]:
    """Return the nodes that must report after a manager recovery before a task may start on these sources.

    Those nodes may have newer copies. The list is empty if every source has a claim whose node was chosen
    since the recovery, as such a claim cannot be out of date.
    """
    silent = silent_nodes(view) if sources else []
    if silent and all(any(is_current(view, claim) for claim in view.claims_on(each)) for each in sources):
        return []
    return silent


def divergence(view: View, source: str, node_id: str) -> Divergence | None:
    """Return two copies, on different nodes, that each have writes which the other lacks; or None.

    All copies of the data that node `node_id` has under `source` are compared with the newest of them. The
    result is None once a user has chosen between the copies.
    """
    mark = holdings(view.get(Node, node_id))[source].mark
    copies = known_copies(view, source, mark.identity) if mark is not None else []
    if len(copies) < 2 or _is_overruled(view, newest := copies[0]):
        return None
    for older in copies[1:]:
        is_older = older.mark.generation < newest.mark.generation
        # A running writer proves that the older copy is used, even if wrong clocks hide that in the marks.
        is_used = is_older and (has_diverged(older.mark, newest.mark) or writers_of(view, older))
        if is_used and not _has_rejoined(view, older.node):
            return Divergence(older, newest)
    return None


def replaced_copies(view: View, claim: DataClaim) -> list[Copy]:
    """Return the superseded copies of a claim's data: those with an earlier generation than the claim's mark.

    Only copies on nodes that are up count. A copy is left out if any claim points to it, or if a move is
    still working on it. The list is empty for a claim that is read-only, unmarked or given up.
    """
    if claim.mark is None or claim.read_only or not claim.node_id:
        return []
    older = [
        copy
        for copy in known_copies(view, claim.source, claim.mark.identity)
        if copy.mark.generation < claim.mark.generation and copy.node.status.state is NodeState.READY
    ]
    if not older:
        return []
    in_use = {each.node_id for each in view.claims_on(claim.source)}
    for move in view.all(DataMove):
        if claim.source in move.sources and (move.phase.under_way or move.phase is MovePhase.RETIRING):
            in_use.update((move.source_id, move.target_id))
    return [copy for copy in older if copy.node.id not in in_use]


def _is_overruled(view: View, copy: Copy) -> bool:
    """Return whether a claim shows that another copy of the same data was chosen in place of this copy."""
    return any(
        claim.mark.generation > copy.mark.generation
        or (claim.mark.generation < copy.mark.generation and not _outranks(view, copy, claim))
        for claim in view.claims_on(copy.source)
        if claim.mark is not None and claim.mark.identity == copy.mark.identity
    )


def writers_of(view: View, copy: Copy) -> list[Task]:
    """Return the running guarded tasks that write a copy.

    The list is empty if the copy's node is not ready, or has not reported since a recovery.
    """
    is_heard = copy.node.status.state is NodeState.READY and copy.node.status.reported
    return [
        task
        for task in (view.tasks_on_node(copy.node.id) if is_heard else ())
        if task.running and not task.desired_state.stops and copy.source in task.data_marks
        if any(each.source == copy.source and each.written for each in data_of(task))
    ]


def describe_silent_nodes(silent: list[Node]) -> str:
    """Return a message that these nodes have not reported since a recovery, and may have newer data."""
    names = ", ".join(sorted(node.display_name for node in silent))
    who = f"nodes {names} have" if len(silent) > 1 else f"node {names} has"
    return f"{who} not reported since the managers were recovered, and may have newer data"


def doubt(view: View, sources: list[str], node_id: str) -> str:
    """Return why a node's copies of these sources may not be the newest, or "" if nothing suggests that."""
    if silent := awaited_nodes(view, sources):
        return describe_silent_nodes(silent)
    return next((str(found) for source in sources if (found := divergence(view, source, node_id))), "")
