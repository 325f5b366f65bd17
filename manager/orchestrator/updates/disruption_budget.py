"""A disruption budget (`shoal.min-running`) limits how many tasks of a service stop before others run."""

from collections.abc import Sequence

from cluster.extensions.live_migration import moves_live
from cluster.extensions.min_running import min_running
from cluster.objects import Task
from cluster.seams import SECOND
from cluster.states import NodeState, TaskState
from cluster.system.wall_clock import is_recent
from cluster.volumes.replicated import follows
from manager.orchestrator.snapshot import ServiceSnapshot, Slot, lost_to_shutdown, misplaced

_JUST = 60 * SECOND


def spare(snapshot: ServiceSnapshot, slots: Sequence[Slot], replicas: int) -> int | None:
    """Return how many slots can do without their running task at this moment. None: any number."""
    minimum = min_running(snapshot.service.spec.labels, replicas)
    if not minimum:
        return None
    return len(slots) - len(out_of_service(snapshot, slots)) - minimum


def out_of_service(snapshot: ServiceSnapshot, slots: Sequence[Slot]) -> set[str]:
    """Return the names of the slots that have no healthy task on a node that is up."""
    return {
        slot.name
        for slot in slots
        if not any(_serves(snapshot, task) and task.status.healthy for task in slot.runnable)
    }


def kept_until_replaced(snapshot: ServiceSnapshot, slots: Sequence[Slot], replicas: int) -> set[str]:
    """Return the tasks that can't stay on their nodes, and run there until their successors do; or until
    these have most of the content of their volumes. One that takes its memory along has one try: after that
    it is replaced as any other."""
    left = spare(snapshot, slots, replicas)
    live = moves_live(snapshot.service.spec.labels)
    if follows(snapshot.service.spec) or live:
        left = 0
    if left is None:
        return set()
    leaving = [
        task.id
        for slot in slots
        for task in slot.runnable
        if _serves(snapshot, task)
        and misplaced(snapshot, task)
        and task.id not in snapshot.carried  # its successor can't start before it has ended
        and not (live and _tried(slot, task, snapshot.now))
    ]
    return set(leaving[max(0, left) :])


def _tried(slot: Slot, task: Task, now: int) -> bool:
    """Whether a move of the task has just failed. What failed earlier may have been another node's fault."""
    return any(
        other.moves == task.id and other.desired_state.stops and is_recent(other.updated_at, now, _JUST)
        for other in slot.tasks
    )


def _serves(snapshot: ServiceSnapshot, task: Task) -> bool:
    node = snapshot.nodes.get(task.node_id)
    up = node is not None and node.status.state == NodeState.READY
    return up and task.status.state == TaskState.RUNNING and not lost_to_shutdown(snapshot, task)
