"""Detects that a node was renamed, and so fails a task's `node.hostname` constraint. Pure."""

import shlex

from cluster.objects import Node, Task
from manager.constraint.expression import Constraint, parse
from manager.store import View


def former_name(view: View, task: Task, node: Node) -> str:
    """Return the former hostname of `node`, if a task's `node.hostname` constraint still requires it; or "".

    A hostname counts as the node's former one if an earlier task with the same constraint ran on the node,
    and no node has that hostname now.
    """
    for wanted in _hostnames(task):
        ran = (e for e in view.tasks_of_service(task.service_id) if e.running_at and e.node_id == node.id)
        if any(wanted in _hostnames(each) for each in ran) and not any(map(wanted.matches, view.all(Node))):
            return wanted.value
    return ""


def naming_back(node_name: str, former: str) -> str:
    """Return advice with the command that gives a renamed node its former hostname back."""
    command = shlex.join(["sudo", "hostnamectl", "set-hostname", former])
    return f"To give node {node_name} its name back, run `{command}` on it"


def _hostnames(task: Task) -> list[Constraint]:
    written = (task.spec.placement.constraints if task.spec.placement else None) or ()
    return [each for each in parse(written) if each.equal and each.key.lower() == "node.hostname"]
