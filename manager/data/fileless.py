"""Tells when a task may start elsewhere without an image-declared volume that contains no files. Pure.

Only a node's explicit report of an empty volume counts. A missing report proves nothing, since reports can be
late or truncated. While the volume's node accepts tasks, the next task must still start there, because a
program may write its first file when it stops.
"""

from cluster.objects import Node
from cluster.states import Availability, NodeState
from cluster.volumes.holdings import holdings
from cluster.volumes.local_data import started
from cluster.volumes.task_data import data_of
from manager.data.newest import recoveries
from manager.store import View


def is_dispensable(view: View, node: Node | None, source: str) -> bool:
    """Return whether a volume is known to have no files, and its node is down, paused or shutting down.

    A task may then start on another node without the volume. A drain moves the volume instead.
    """
    held = holdings(node)[source]
    if node is None or (found := held.fileless) is None:
        return False
    if recoveries(view) and not node.status.reported:  # the finding is as old as the backup
        return False
    if node.status.state is NodeState.DOWN:
        may_leave = held.has_no_files
    else:
        is_closed = node.spec.availability is Availability.PAUSE or node.description.stopping
        may_leave = is_closed and found.idle
    later = (
        task for task in view.tasks_on_node(node.id) if task.created_at > found.used_at and started(task)
    )
    return may_leave and not any(data.source == source for task in later for data in data_of(task))
