"""Workers are stranded when the only manager's address changes: they run on, and nobody can tell them."""

from msgspec.structs import replace

from cluster.extensions.failover import AFTER, NEVER
from cluster.objects import Node
from cluster.seams import SECOND
from cluster.spec import ServiceSpec
from cluster.states import NodeState
from cluster.volumes.replicated import mounts
from manager.store import Transaction

STRANDED_DELAY = 3600 * SECOND
"""The operator has so long to tell a worker the new address before its tasks are replaced."""


def strand_workers(tx: Transaction) -> None:
    """Mark the workers, until their next session. After a recovery, nobody knows which of them still run."""
    nodes = list(tx.all(Node))
    workers = [node for node in nodes if node.manager_status is None and not node.status.presumed_lost]
    was_only_manager = sum(node.manager_status is not None for node in nodes) == 1
    for node in workers:
        status = node.status
        was_up = was_only_manager and status.reported and status.state is NodeState.READY
        status = replace(status, stranded=True, presumed_running=was_up or status.presumed_running)
        tx.update(replace(node, status=status))


def stranded_delay(spec: ServiceSpec, node: Node | None) -> int:
    """Return the least failover delay of a service on a node, in ns; 0 unless the node is presumed to run.

    A delay that the user has set holds, and so does that of replicated volumes, whose leases end.
    """
    if node is None or not node.status.presumed_running:
        return 0
    if AFTER.get(spec.labels) is not None or any(mounts(spec.task_template.container_spec)):
        return 0
    return STRANDED_DELAY if spec.mode.global_ is None and spec.mode.global_job is None else NEVER
