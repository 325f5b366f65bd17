"""An update stops no task for a cluster image that can't be had.

A running task is replaced only when its own node has fetched the new image. That proves that the image can be
had, which a holder's state does not: a holder may have died a moment ago.
"""

from cluster.objects.cluster_image import images_of
from cluster.states import TaskState
from cluster.values.cluster_images import short
from manager.images.holders import is_up, takes_images, up
from manager.orchestrator.snapshot import ServiceSnapshot, Slot


def awaited_image(snapshot: ServiceSnapshot, slot: Slot) -> str:
    """Return why the slot's running task is not replaced yet by one of the snapshot's version, or ""."""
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
                return f"it waits for image {short(reference)}, which is on no node that is up"
            if node is not None and is_up(node) and takes_images(node) and node.id not in image.copies:
                why = (
                    f", which has failed so far: {image.failures[node.id]}"
                    if node.id in image.failures
                    else ""
                )
                return f"it waits for {node.display_name} to fetch {short(reference)}{why}"
    return ""
