"""Reasons to leave a slot's running task alone for now, although the update would replace it.

Each function returns the reason as a note for `shoal service explain`, or "" if there is none.
"""

from cluster.objects.cluster_image import images_of
from cluster.seams import SECOND
from cluster.states import TaskState
from cluster.values.cluster_images import short
from manager.constraint.enforcer import unfit
from manager.controller.plan import Plan
from manager.data.first_starts import first_set_up
from manager.images.holders import is_up, up
from manager.orchestrator.snapshot import ServiceSnapshot, Slot

_LOOK_AGAIN = 2 * SECOND
"""The orchestrator is not told when a running task opens a port."""


def awaited_set_up(plan: Plan, snapshot: ServiceSnapshot, slot: Slot) -> str:
    """Hold a task that is setting up its data for the first time. No successor would finish that work."""
    view = snapshot.factory.view
    for task in slot.runnable:
        if view is not None and (why := first_set_up(view, task, snapshot.now)):
            plan.wake(snapshot.now + _LOOK_AGAIN, _LOOK_AGAIN)
            return why
    return ""


def awaited_data(snapshot: ServiceSnapshot, slot: Slot) -> str:
    """Hold a task while its data is being copied to a node that the new version may run on."""
    for task in slot.runnable:
        along, node = snapshot.carried.get(task.id), snapshot.nodes.get(task.node_id)
        if along and along.runs_on and node and unfit(snapshot.service.spec.task_template, node):
            return along.status
    return ""


def awaited_space(snapshot: ServiceSnapshot, slot: Slot) -> str:
    """Hold a task on a node whose disk is too full: its successor may find no other place."""
    for task in slot.runnable:
        node = snapshot.nodes.get(task.node_id)
        if task.status.state is TaskState.RUNNING and node is not None and node.description.disk_full:
            return f"it waits for free disk space on {node.display_name}"
    return ""


def awaited_image(snapshot: ServiceSnapshot, slot: Slot) -> str:
    """Hold a task until its own node has fetched the cluster images of the snapshot's version.

    That proves that an image can be fetched. The state of the nodes that store the image does not prove it,
    because they may have died a moment ago.
    """
    if not snapshot.images:
        return ""
    for task in slot.runnable:
        if task.status.state is not TaskState.RUNNING:
            continue
        node = snapshot.nodes.get(task.node_id)
        for reference in sorted(images_of(snapshot.service.spec.task_template) - images_of(task.spec)):
            if (image := snapshot.images.get(reference)) is None:
                continue
            if not up(image.copies, snapshot.nodes):
                return f"it waits for image {short(reference)}, which is not stored on any available node"
            if node is not None and is_up(node) and node.id not in image.copies:
                why = (
                    f", which has failed so far: {image.failures[node.id]}"
                    if node.id in image.failures
                    else ""
                )
                return f"it waits for {node.display_name} to fetch {short(reference)}{why}"
    return ""
