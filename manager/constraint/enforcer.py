"""The constraint enforcer notices when a placed task's constraints no longer hold.

A label, a role or an address may change under a running task. The task then counts as lost with its node:
the restart supervisor stops it and puts its successor where the constraints hold.
"""

from cluster.errors import InvalidArgument
from cluster.objects import Node, Task
from cluster.spec import TaskSpec
from cluster.states import Availability, NodeState
from manager.constraint import expression


def unfit(spec: TaskSpec, node: Node) -> str:
    """Return why the node does not meet the spec's constraints, or ""."""
    expressions = spec.placement.constraints if spec.placement else None
    if not expressions:
        return ""
    try:
        failing = [each for each in expression.parse(expressions) if not each.matches(node)]
    except InvalidArgument as error:  # refused by the API; no node can meet it
        return str(error)
    return f"it does not satisfy {failing[0]}" if failing else ""


def violation(task: Task, node: Node) -> str:
    """Return why the task may not stay on its node, or ""; a paused node keeps its tasks."""
    if node.spec.availability == Availability.PAUSE:
        return ""
    reason = unfit(task.spec, node)
    return f"node {node.display_name} no longer fits: {reason}" if reason else ""


def available(node: Node) -> bool:
    """Return whether the node takes new tasks at all."""
    up = node.status.state is NodeState.READY and not node.description.stopping
    return up and node.spec.availability is Availability.ACTIVE
