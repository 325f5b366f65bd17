"""A node that lacks a bound path says nothing about the service: its slot tries the other nodes. Pure."""

from cluster.objects import Task
from manager.constraint.enforcer import available, unfit
from manager.failover.awaited import NodesById
from manager.orchestrator.snapshot import ServiceSnapshot


def tries_elsewhere(snapshot: ServiceSnapshot, task: Task) -> bool:
    """Return whether a task was rejected for a missing path, and its successor goes to an untried node.

    A node that is tried again ends the search: the scheduler has no other, as when the data is there.
    """
    if not task.status.missing_path or not task.slot or task.node_id in task.restarts.lacking:
        return False
    return _has_untried(snapshot.nodes, task)


def error_of(nodes: NodesById, task: Task) -> str:
    """Return a task's error, which says so if all nodes have been tried for a path."""
    if task.status.missing_path and task.restarts.lacking and not _has_untried(nodes, task):
        return f"{task.status.error}; no node that fits has the paths that it binds"
    return task.status.error


def _has_untried(nodes: NodesById, task: Task) -> bool:
    tried = {task.node_id, *task.restarts.lacking}
    return any(
        id not in tried and available(node) and not unfit(task.spec, node) for id, node in nodes.items()
    )
