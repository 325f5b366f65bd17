"""A service's standing is what the state says of it: how many tasks run, and what holds up the others."""

from collections.abc import Iterator
from enum import IntEnum
from typing import NamedTuple

from cluster.objects import Node, Service, Task
from cluster.seams import SECOND
from cluster.states import NodeState, TaskReason, TaskState
from cluster.validation.specs import mode_word
from manager.data.placement import data_rule
from manager.explain.failover import left_data
from manager.explain.http import http_faults
from manager.explain.ports import TakenPorts, closed_ports
from manager.explain.runs import ended_before, siblings
from manager.explain.service import unhealthy_tasks
from manager.orchestrator.jobs.job import is_job, never_ran, of_iteration
from manager.orchestrator.jobs.job_outcome import present_run
from manager.orchestrator.readiness import is_well
from manager.orchestrator.replicated import replicas
from manager.orchestrator.restart import ENDED_BY_ITSELF
from manager.orchestrator.snapshot import update_paused
from manager.profile import profile
from manager.store import View

START_GRACE = 300 * SECOND
"""A new task may take this long to start."""


class Cause(IntEnum):
    """Why a slot has no healthy task. If several causes apply, a service is reported with the lowest."""

    DATA_MISSING = 1
    OUT_OF_MEMORY = 2
    NO_IMAGE = 3
    REJECTED = 4
    UNHEALTHY = 5
    CRASHES = 6
    STOPPED = 7
    UNPLACED = 8
    NOT_READY = 9
    NODE_DOWN = 10
    STARTS = 11
    SECOND_SERVER = 12


_BY_REASON: dict[str, Cause] = {
    TaskReason.OUT_OF_MEMORY: Cause.OUT_OF_MEMORY,
    TaskReason.NO_IMAGE: Cause.NO_IMAGE,
    TaskReason.UNHEALTHY: Cause.UNHEALTHY,
    TaskReason.NEVER_HEALTHY: Cause.UNHEALTHY,
}


class Fault(NamedTuple):
    """`task` is the newest of a slot in trouble. `node_id`: the lost node that has caused that."""

    cause: Cause
    task: Task
    node_id: str = ""
    ended: Task | None = None
    """The end of this task is the cause."""


class Standing:
    """A service's task counts and faults, computed once for a view and independent of the time."""

    def __init__(self, view: View, service: Service, taken: TakenPorts) -> None:
        self.service = service
        self.run = present_run(view, service) if is_job(service) and not service.stopped else None
        tasks = () if service.stopped else view.tasks_of_service(service.id)
        if is_job(service):
            tasks = [task for task in tasks if of_iteration(service, task)]
        self.wanted = [task for task in tasks if not task.desired_state.stops]
        self.running = [task for task in self.wanted if _well(view, task)]
        done = sum(task.status.state is TaskState.COMPLETE for task in tasks) if is_job(service) else 0
        fixed = service.spec.mode.replicated is not None or mode_word(service.spec) == "replicated"
        completed = len(profile(view, service).completed_slots)
        self.desired = max(0, replicas(service) - completed) if fixed else len(self.wanted)
        self._short = len(self.running) + done < self.desired and not never_ran(service)
        self._short |= any(_awaits_data(view, task) for task in self.wanted if task.status.error)
        self._restarted = [task for task in self.running if task.restarts.count > 1]
        self.closed_ports = [] if service.stopped else closed_ports(service, taken)
        self.http_faults = [] if service.stopped else list(http_faults(view, service))
        self.data_faults = list(left_data(view, service))

    def lacks_tasks(self, view: View, now: int) -> bool:
        """Return whether tasks are missing, or were a moment ago and may soon be so again."""
        return self._short or self.steady(view, now) < len(self.running)

    def steady(self, view: View, now: int) -> int:
        """Count the tasks that run, and are not between two crashes."""
        return len(self.running) - sum(ended_before(view, task, now) is not None for task in self._restarted)

    def degraded(self, view: View, now: int) -> bool:
        """Return whether the service is in any way not as its spec asks."""
        faulty = self.closed_ports or self.http_faults or self.data_faults or update_paused(self.service)
        return (bool(faulty) and not self.service.stopped) or self.lacks_tasks(view, now)

    def faults(self, view: View, now: int) -> list[Fault]:
        """Return the faults of the slots, the one to report first."""
        if not self.lacks_tasks(view, now):
            return []
        tasks = unhealthy_tasks(view, self.service, now)
        if self.service.spec.mode.global_ is not None:  # it wants no task on a node that is down or drained
            tasks = [each for each in tasks if not each.desired_state.stops or each.not_replaced]
        faults = (_fault(view, task, now) for task in tasks)
        return sorted(faults, key=lambda each: (each.cause is Cause.STARTS, bool(each.node_id), each.cause))


def _well(view: View, task: Task) -> bool:
    node = view.get(Node, task.node_id)
    ready = node is not None and node.status.state is NodeState.READY
    return task.status.state is TaskState.RUNNING and is_well(view, task) and ready


def _awaits_data(view: View, task: Task) -> bool:
    """Return whether the data guard holds a task back. Its predecessor may run meanwhile, and hide that."""
    if task.status.state is not TaskState.PENDING or task.held:
        return task.lacks_data
    hold = (rule := data_rule(view, task)).hold()
    return not hold.kind.ends_by_itself if hold else rule.location is not None


def _fault(view: View, task: Task, now: int) -> Fault:
    status = task.status
    if _is_down(view, node_id := task.node_id or task.data_node) and not status.state.terminal:
        return Fault(Cause.NODE_DOWN, task, node_id)
    if task.is_second_server:
        return Fault(Cause.SECOND_SERVER, task)
    if task.lacks_data:
        return Fault(Cause.DATA_MISSING, task)
    if status.state < TaskState.ASSIGNED and status.error and not task.held:
        return Fault(Cause.UNPLACED, task, next(_lost_predecessors(view, task), ""))
    ended = task if status.state in ENDED_BY_ITSELF else ended_before(view, task, now)
    if ended is not None and (ended.not_replaced or ended.status.reason != TaskReason.LOST):
        return Fault(cause_of_end(ended), task, ended=ended)
    if task.not_replaced:
        return Fault(Cause.STOPPED, task)
    if task.restarts.count and not task.running and len(siblings(view, task)) == 1:  # no history is kept
        return Fault(Cause.CRASHES, task)
    if status.state is TaskState.RUNNING and not status.healthy:
        return Fault(Cause.UNHEALTHY, task)
    if abs(now - task.created_at) <= START_GRACE and (not status.error or status.blocked or task.held):
        return Fault(Cause.STARTS, task)
    waits = status.state < TaskState.STARTING
    return Fault(Cause.NOT_READY, task, next(_lost_predecessors(view, task), "") if waits else "")


def cause_of_end(task: Task) -> Cause:
    """Return why a task has ended by itself."""
    if cause := _BY_REASON.get(task.status.reason):
        return cause
    if task.status.state is TaskState.REJECTED:
        return Cause.REJECTED
    by_fault = task.status.state is TaskState.FAILED and task.status.reason != TaskReason.LOST
    return Cause.STOPPED if task.not_replaced and not by_fault else Cause.CRASHES


def _is_down(view: View, node_id: str) -> bool:
    node = view.get(Node, node_id)
    return node is not None and node.status.state is NodeState.DOWN


def _lost_predecessors(view: View, task: Task) -> Iterator[str]:
    """Yield the node that is down with the task which this one replaces."""
    before = [each for each in siblings(view, task) if each.id != task.id and each.node_id][-1:]
    return (each.node_id for each in before if each.spec == task.spec and _is_down(view, each.node_id))
