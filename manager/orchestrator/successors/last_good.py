"""In a safe stack, a drain stops no task of a start-first service before its successor is ready. Pure.

During an update the successor has a version that may never get ready, so the old task may be the last one
that works: it stays until the update ends. At other times a task without data gets one try to move
(manager.orchestrator.task_move). If that fails, the task is replaced as one that stops first.
"""

from collections.abc import Sequence

from cluster.api.deployments import SAFE
from cluster.extensions.live_migration import moves_live
from cluster.extensions.readiness import has_standbys
from cluster.objects import Task
from cluster.seams import SECOND
from cluster.states import UNDER_WAY, Availability, TaskState
from cluster.system.wall_clock import is_recent
from cluster.values.stack_label import DEFAULTS
from cluster.volumes.task_data import data_of
from manager.controller.plan import Plan
from manager.failover.data_node import keeps_to_data
from manager.orchestrator.snapshot import ServiceSnapshot, Slot, misplaced, misplaced_on
from manager.orchestrator.successors.relief import can_serve_on
from manager.orchestrator.task_move import newcomer

READY_WITHIN = 120 * SECOND
"""Outside an update, a task that must leave its node waits so long for its successor to get ready."""
_SAME_DRAIN = 60 * SECOND
"""A move that failed longer ago was not this drain's try."""


def kept_until_ready(plan: Plan, snapshot: ServiceSnapshot, slots: Sequence[Slot], order: str) -> set[str]:
    """Return the tasks that must leave their nodes, but serve until their successors are ready.

    Args:
        plan: is told when such a wait ends.
        order: that of the update or rollback in force.
    """
    if order != "start-first" or (snapshot.service.spec.labels or {}).get(DEFAULTS) != SAFE:
        return set()
    return {
        task.id
        for slot in slots
        for task in slot.runnable
        if can_serve_on(snapshot, task) and misplaced(snapshot, task)
        if _has_somewhere_to_go(snapshot, slot, task)
        if _is_updating(snapshot, slot) or _awaits_move(plan, snapshot, slot, task)
    }


def _awaits_move(plan: Plan, snapshot: ServiceSnapshot, slot: Slot, old: Task) -> bool:
    """Return whether a task's move is yet to begin, or still has time."""
    if not _is_stateless(snapshot, old):
        return False
    successor = newcomer(slot)
    if successor is None:
        return len(slot.runnable) == 1 and not _has_failed_to_move(slot, old, snapshot.now)
    if successor.moves != old.id:
        return False
    if successor.status.state not in (TaskState.READY, TaskState.STARTING):
        return True  # even a task that stops first waits for its successor's image
    deadline = successor.created_at + READY_WITHIN
    if snapshot.now >= deadline:
        return False
    plan.wake(deadline, READY_WITHIN)
    return True


def _is_stateless(snapshot: ServiceSnapshot, task: Task) -> bool:
    """Return whether a successor needs nothing of the task: neither its data, its memory nor its role."""
    spec = snapshot.service.spec
    return not (
        any(data_of(task)) or keeps_to_data(spec) or moves_live(spec.labels) or has_standbys(spec.labels)
    )


def _has_failed_to_move(slot: Slot, old: Task, now: int) -> bool:
    """A successor that was stopped because its own node was drained has not failed."""
    tries = (
        task for task in slot.tasks if task.moves == old.id and is_recent(task.updated_at, now, _SAME_DRAIN)
    )
    return any(
        not task.node_id or (task.status.state.terminal and task.status.state is not TaskState.SHUTDOWN)
        for task in tries
    )


def _is_updating(snapshot: ServiceSnapshot, slot: Slot) -> bool:
    """Return whether an update is under way, or has paused with two versions in the slot."""
    status = snapshot.service.update_status
    if status is not None and status.state in UNDER_WAY:
        return True
    return len(slot.runnable) > 1 and any(map(snapshot.dirty, slot.runnable))


def _has_somewhere_to_go(snapshot: ServiceSnapshot, slot: Slot, old: Task) -> bool:
    """Return whether a task's own version may find another node. If not, the drain would wait for ever."""
    same_version = (task for task in slot.runnable if snapshot.dirty(task) == snapshot.dirty(old))
    if any(task.status.state < TaskState.ASSIGNED and task.status.error for task in same_version):
        return False
    active = (node for _, node in snapshot.nodes.items() if node.spec.availability is Availability.ACTIVE)
    return any(not misplaced_on(node, old) for node in active)
