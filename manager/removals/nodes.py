"""Each node reports what it has of a removed stack, and the managers say which volumes go. Pure.

A node gets no task of the stack until it is done, so a stack that is made anew never sees the old data.
"""

from collections.abc import Collection, Iterable

from msgspec.structs import replace

from cluster.objects import DataMove, Node, StackRemoval, Volume
from cluster.objects.data_move import MovePhase
from cluster.objects.deployment import Fate, Remnant, RemovalPhase
from cluster.rbac import caller_in
from cluster.seams import Random
from cluster.states import NodeState
from cluster.system.wall_clock import is_future
from cluster.volumes.catalog import Doomed, Leftovers, NodeVolume
from cluster.volumes.holdings import without_volumes
from cluster.volumes.local_data import is_only_copy
from manager.audit.records import record_removal
from manager.deployments.own_volumes import is_used_by_others, known_on, mounted
from manager.local_volumes import by_hand
from manager.removals.named import MAX_REMNANTS, MAX_TEXT, NOT_NAMED, agreement
from manager.replicated_volumes.nodes import reached
from manager.store import Transaction, View

IN_USE = "it is in use outside the stack"
_AT_ONCE = 10
"""A node deletes so many volumes between two reports, each of which is one write."""


def with_remnants(removal: StackRemoval, news: Iterable[Remnant]) -> StackRemoval:
    """Return the removal with these remnants in place of the earlier ones. The oldest settled ones go."""
    merged = {(each.kind, each.name, each.node_id): each for each in (*removal.remnants, *news)}
    settled = [
        key for key, each in merged.items() if each.fate is not Fate.DOOMED and each.kind == Volume.kind
    ]
    for key in settled[:-MAX_REMNANTS]:
        del merged[key]
    return replace(removal, remnants=tuple(merged.values()))


def has_no_part(view: View, removal: StackRemoval, node_id: str) -> bool:
    """Return whether a node was removed, or has never described itself and has no such volume."""
    node = view.get(Node, node_id)
    return node is None or not (node.description.engine.version or doomed_on(view, removal, node))


def doomed_on(view: View, removal: StackRemoval, node: Node) -> set[str]:
    """Return the volumes that a node would delete, as far as the managers know them."""
    names = known_on(view, removal.id, node, removal.own).difference(removal.external)
    names = {name for name in names if agreement(removal, name, node.id)}
    return {
        name for name in names if not is_only_copy(name) and not is_used_by_others(view, removal.id, name)
    }


def dropped_deletions(view: View, node: Node) -> str:
    """Return a warning about the volumes that a node will not delete once it is removed; or ""."""
    pending = (removal for removal in view.all(StackRemoval) if node.id in removal.nodes)
    names = {name for removal in pending for name in _still_due(view, removal, node)}
    if not names:
        return ""
    return (
        f"Node {node.display_name} still has volumes of removed stacks, and will no longer delete them. If "
        "the machine joins again, a new stack with the same name will use their data. To delete them, run "
        f"`docker volume rm {' '.join(sorted(names))}` on that machine."
    )


def _still_due(view: View, removal: StackRemoval, node: Node) -> set[str]:
    """Once a removal has ended, only its own lists have the volumes of a node that is down."""
    names = {each.name for each in removal.named or () if each.node_id == node.id}
    names.update(removal.known_on_absent.get(node.id, ()), doomed_on(view, removal, node))
    settled = (
        each.name for each in removal.remnants if each.node_id == node.id and each.fate is not Fate.DOOMED
    )
    return {
        name
        for name in names.difference(settled, removal.external)
        if not is_only_copy(name) and not is_used_by_others(view, removal.id, name)
    }


def hindrance(view: View, removal: StackRemoval, node_id: str) -> str:
    """Return why a node can't do its part now, or ""."""
    node = view.get(Node, node_id)
    if node is None or node.status.state is NodeState.DOWN:
        return "it is down"
    errors = (each.why for each in removal.remnants if each.node_id == node_id and each.fate is Fate.DOOMED)
    return next(filter(None, errors), "")


def _is_due(view: View, removal: StackRemoval, node_id: str) -> bool:
    """A node waits for the stack's tasks to stop, and for a move that may yet bring it a volume."""
    if node_id not in removal.nodes or (removal.volumes and removal.phase is RemovalPhase.OBJECTS):
        return False
    return not any(
        move.stack == removal.id
        and move.phase in (MovePhase.INSTALLING, MovePhase.RETIRING)
        and node_id in (move.source_id, move.target_id)
        and all(reached(view.by_id(Node), id) for id in (move.source_id, move.target_id))
        for move in view.all(DataMove)
    )


def orders(view: View, node_id: str) -> tuple[str, ...]:
    """Return the stacks whose leftovers a node is to report."""
    return tuple(each.id for each in view.all(StackRemoval) if _is_due(view, each, node_id))


def _why_it_stays(
    view: View, removal: StackRemoval, node_id: str, volume: NodeVolume, used_at: int, now: int
) -> str:
    _, external_now = mounted(view, removal.id)  # the stack may have been deployed anew
    if volume.name in removal.external or volume.name in external_now:
        return "external"
    if volume.containers or is_used_by_others(view, removal.id, volume.name):
        return IN_USE
    if is_only_copy(volume.name):
        return "it has data that was set aside"
    if (named := agreement(removal, volume.name, node_id, volume.created_at)) is None:
        return NOT_NAMED
    # The creation time is by the node's clock, so it counts only for an order that comes late.
    is_late = removal.phase is RemovalPhase.ENDED
    if is_late and volume.created_at > max(named.agreed_at, named.created_at):
        return "it was created after the stack's removal"
    if not is_late and now and is_future(used_at, now):
        return ""  # a clock that was ahead gave that date, and the node gets no task of the stack meanwhile
    return "it was used after the stack's removal" if used_at > named.agreed_at else ""


def record(tx: Transaction, node_id: str, report: Leftovers, rng: Random, now: int = 0) -> Doomed:
    """Write what a node has deleted, and return what it is to delete next. With nothing, it is done."""
    removal, node = tx.get(StackRemoval, report.stack), tx.get(Node, node_id)
    if removal is None or node is None or not _is_due(tx, removal, node_id):
        return Doomed()
    host, present = node.display_name, {each.name for each in report.volumes}
    ordered = (each for each in removal.remnants if each.node_id == node_id and each.fate is Fate.DOOMED)
    news = [replace(each, fate=Fate.DELETED, why="") for each in ordered if each.name not in present]
    for each in news:
        detail = f"deleted on {host} with its stack"
        record_removal(tx, caller_in(removal.caller), rng, removal.id, Volume.kind, each.name, detail)
    forget(tx, node_id, [each.name for each in news])
    doomed: list[str] = []
    for volume in report.volumes[:MAX_REMNANTS]:
        why = _why_it_stays(tx, removal, node_id, volume, report.used_at.get(volume.name, 0), now)
        name, fate = volume.name[:MAX_TEXT], Fate.KEPT if why else Fate.DOOMED
        why = why or report.errors.get(name, "")[:MAX_TEXT]
        news.append(Remnant(kind=Volume.kind, name=name, fate=fate, node_id=node_id, node=host, why=why))
        doomed += [name] if fate is Fate.DOOMED else []
        if len(doomed) == _AT_ONCE:
            break
    left = tuple(id for id in removal.nodes if doomed or id != node_id)
    if (new := replace(with_remnants(removal, news), nodes=left)) != removal:
        tx.update(new)
    return Doomed(tuple(doomed))


def forget(tx: Transaction, node_id: str, names: Collection[str]) -> None:
    """Drop the claims on a node's volumes, and take them out of its last description."""
    for name in names:
        by_hand.release_claims(tx, name, node_id)
    if (node := tx.get(Node, node_id)) is not None and (new := without_volumes(node, names)) != node:
        tx.update(new)
