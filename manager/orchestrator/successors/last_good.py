"""During a start-first update in a safe stack, a drain stops no task before its successor is ready. Pure.

The successor has a version that may never get ready, so the old task may be the last one that works.
"""

from collections.abc import Sequence

from cluster.api.deployments import SAFE
from cluster.objects import Task
from cluster.states import UNDER_WAY, Availability, TaskState
from cluster.values.stack_label import DEFAULTS
from manager.orchestrator.snapshot import ServiceSnapshot, Slot, misplaced, misplaced_on
from manager.orchestrator.successors.relief import can_serve_on


def kept_through_update(snapshot: ServiceSnapshot, slots: Sequence[Slot], order: str) -> set[str]:
    """Return the tasks that must leave their nodes, but serve until their successors are ready.

    Args: order: that of the update or rollback in force.
    """
    if order != "start-first" or (snapshot.service.spec.labels or {}).get(DEFAULTS) != SAFE:
        return set()
    return {
        task.id
        for slot in slots
        if _is_updating(snapshot, slot)
        for task in slot.runnable
        if can_serve_on(snapshot, task) and misplaced(snapshot, task)
        if _has_somewhere_to_go(snapshot, slot, task)
    }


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
