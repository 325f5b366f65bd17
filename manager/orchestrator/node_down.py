"""A task is orphaned when its node was removed, or was down for a day.

That a down node's tasks are replaced elsewhere is the restart supervisor's work; here only their own end is
written, which nobody else can report. Nobody knows whether their containers still run: so their addresses are
given to others only after a while, in which the node, if it lives, has heard that it was removed.
"""

from cluster.objects import Node, Task
from cluster.seams import SECOND
from cluster.states import NodeState, TaskState
from cluster.system.wall_clock import AgeGuard
from manager.controller.base import Controller
from manager.controller.plan import Plan
from manager.failover.awaited import awaited
from manager.orchestrator.plan import Observe, Release
from manager.store import Event, View

ORPHANED_AFTER = 24 * 3600 * SECOND
DOWN_FOR_A_DAY = "node was down for 24 hours"
HELD = 30 * SECOND
"""So long an orphaned task keeps its addresses."""
AWAITED_INTERVAL = 3600 * SECOND
"""A task that is awaited is not orphaned; whether it still is, is asked so often."""


def orphans(view: View, node_id: str, now: int, guard: AgeGuard | None = None) -> Plan:
    """Decide which of a node's tasks are orphaned, which release their addresses, and when to look again."""
    plan = Plan()
    tasks = view.tasks_on_node(node_id)
    for task in tasks:
        if holds_addresses(task):
            until = task.status.timestamp + HELD
            if now < until:
                plan.wake(until, HELD)
            else:
                plan.do(Release(task))
    alive = [task for task in tasks if not task.status.state.terminal]
    node = view.get(Node, node_id)
    if node is None:
        message = "node was removed from the cluster"
    elif node.status.state == NodeState.DOWN:
        if now < node.updated_at + ORPHANED_AFTER:
            plan.wake(node.updated_at + ORPHANED_AFTER, ORPHANED_AFTER)
            return plan
        if alive and guard and (delay := guard.delay(node.updated_at + ORPHANED_AFTER)):
            plan.wake(now + delay, delay)
            return plan
        message = DOWN_FOR_A_DAY
        waited_for = {task.id for task in alive if awaited(view, task)}
        if waited_for:
            plan.wake(now + AWAITED_INTERVAL, AWAITED_INTERVAL)
            alive = [task for task in alive if task.id not in waited_for]
    else:
        return plan
    for task in alive:
        plan.do(Observe(task, TaskState.ORPHANED, now, message))
    if alive:
        plan.notes["tasks"] = f"{len(alive)} orphaned: {message}"
    return plan


def holds_addresses(task: Task) -> bool:
    """Return whether the task is orphaned and its container, if it still runs, may be reached at its
    addresses."""
    return task.status.state == TaskState.ORPHANED and bool(task.networks)


class OrphanController(Controller):
    """This controller marks the tasks of lost nodes as orphaned."""

    name = "orphans"
    watches = (Node, Task)
    deletes_by_age = "the tasks of nodes that are down"

    def subjects(self, view: View) -> set[str]:
        """Return all nodes, also those that only tasks remember."""
        return {node.id for node in view.all(Node)} | {
            task.node_id for task in view.all(Task) if task.node_id
        }

    def touched(self, view: View, event: Event) -> set[str]:
        """Return a changed node; the node of a task that was just assigned, or orphaned."""
        match event.object:
            case Node() as node:
                return {node.id}
            case Task() as task if holds_addresses(task):
                return {task.node_id}
            case Task() as task if task.node_id and view.get(Node, task.node_id) is None:
                return {task.node_id}
        return set()

    def decide(self, view: View, subject: str) -> Plan:
        """Orphan one node's tasks if it is time."""
        return orphans(view, subject, self.now(subject), self.age_guard)
