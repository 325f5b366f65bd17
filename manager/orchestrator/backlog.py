"""The backlog of a team's service consists of its tasks that have no node yet. Pure.

A task holds addresses before it has a node, and costs every controller time. So a team's service gets further
tasks only as the earlier ones get nodes, however many it asks for.
"""

from collections.abc import Iterable

from cluster.objects import Cluster, Service, Task
from cluster.objects.user import team_stacks
from cluster.states import TaskState
from cluster.values.stack_label import STACK
from manager.controller.plan import Plan
from manager.orchestrator.snapshot import ServiceSnapshot, Slot

MIN_BACKLOG = 4
"""So many tasks of a service may always wait for a node."""
GROWTH = 8
"""One task may wait for so many that have a node, so that a large service needs few rounds."""


def is_limited(cluster: Cluster | None, service: Service) -> bool:
    """Return whether the service's backlog is limited: it is in a team's stack."""
    stack = (service.spec.labels or {}).get(STACK)
    return stack is not None and cluster is not None and stack in team_stacks(cluster.users)


def admit(plan: Plan, snapshot: ServiceSnapshot, slots: Iterable[Slot], missing: int) -> int:
    """Return how many of the `missing` slots get their first task now, and note the others in the plan."""
    if not snapshot.limited or missing <= 0:
        return missing
    placed = waiting = 0
    for slot in slots:
        placed += any(task.status.state >= TaskState.ASSIGNED for task in slot.runnable)
        waiting += _is_backlog(slot.tasks[0])
    admitted = min(missing, max(0, max(MIN_BACKLOG, placed // GROWTH) - waiting))
    if deferred := missing - admitted:
        plan.deferred = deferred
        more = "1 more task is" if deferred == 1 else f"{deferred} more tasks are"
        plan.notes["backlog"] = f"{more} made as those that wait get nodes"
    return admitted


def _is_backlog(oldest: Task) -> bool:
    """Return whether a slot's oldest task waits for any node. A slot that has run, or has data, may wait for
    one node of its own, which says nothing of where new slots fit."""
    return oldest.status.state < TaskState.ASSIGNED and not oldest.data_node
