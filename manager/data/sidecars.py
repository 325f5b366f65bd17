"""Makes sure that the node chosen for a task also suits the task's sidecars. Pure.

The *owner* is the task that the scheduler places. Its *followers* are the sidecar tasks, which must run on
the owner's node.
"""

from cluster.extensions.affinity import affinity
from cluster.objects import Node, Task
from cluster.states import Availability
from manager.constraint.enforcer import available, unfit
from manager.data.location import is_bound
from manager.data.placement import data_rule
from manager.sidecars.groups import follower_tasks
from manager.store import View


def barred_by_followers(view: View, owner: Task) -> dict[str, str]:
    """Return {node id: reason} for the nodes on which one of this task's sidecars could not run."""
    barred = {}
    for task in follower_tasks(view, owner) if owner.one_off is None else ():
        home = data_home(view, task)
        for node in view.all(Node):
            if home is not None and home.id != node.id:
                why = f"its data is on node {home.display_name}"
            elif node.id in task.restarts.lacking:
                why = "the node lacks a path that it binds"
            else:
                why = unfit(task.spec, node)
            if why:
                barred[node.id] = f"its sidecar {task.service_name} cannot run on {node.display_name}: {why}"
    return barred


def data_home(view: View, task: Task) -> Node | None:
    """Return the node on which a sidecar's task must run because of its data, or None if there is none.

    The data guard's choice of node comes first. An unassigned task that the guard does not tie to its data
    must run where its replica's volumes were (`task.data_node`). That requirement ends if the node is
    drained, or is down and the task has stopped waiting for it.
    """
    if (location := data_rule(view, task).location) is not None:
        return location.node
    node = None if task.node_id or is_bound(view, task) else view.get(Node, task.data_node)
    is_left = node is None or task.gave_up_on(node) or node.spec.availability is Availability.DRAIN
    return None if is_left else node


def leaves_for_followers(view: View, owner: Task) -> str:
    """Return why the task `owner` must leave its node so that a waiting sidecar can start, or "" if it stays.

    The task leaves only if another node suits both the task and all its sidecars, so that it never moves back
    and forth. A task that has data on its node, or belongs to an affinity group, never leaves.
    """
    if affinity(owner.service_labels) or all(task.node_id for task in follower_tasks(view, owner)):
        return ""
    barred = barred_by_followers(view, owner)
    if owner.node_id not in barred or data_rule(view, owner).location is not None:
        return ""
    others = (node for node in view.all(Node) if node.id not in barred and available(node))
    return barred[owner.node_id] if any(not unfit(owner.spec, node) for node in others) else ""
