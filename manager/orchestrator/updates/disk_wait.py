"""An update stops no task on a node whose disk is too full, as its successor may find no other place."""

from cluster.states import TaskState
from manager.orchestrator.snapshot import ServiceSnapshot, Slot


def awaited_space(snapshot: ServiceSnapshot, slot: Slot) -> str:
    """Return why the slot's running task is not stopped yet, or ""."""
    for task in slot.runnable:
        node = snapshot.nodes.get(task.node_id)
        if task.status.state is TaskState.RUNNING and node is not None and node.description.disk_full:
            return f"it waits for free disk space on {node.display_name}"
    return ""
