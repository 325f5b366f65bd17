"""A job that failed, or missed a time of its schedule, has a problem until a run succeeds.

The present run is judged from its tasks. Its problems are stored with the write that ends it or changes the
job, so that they outlast the tasks and need no write of their own, which would put a client's update out of
sequence.
"""

from typing import NamedTuple

from msgspec.structs import replace

from cluster.extensions.cron import LATE, schedule
from cluster.objects import JobProblem, JobStatus, Node, Service, Task
from cluster.states import NodeState, TaskState
from cluster.system.wall_clock import is_future
from manager.orchestrator.jobs.job import completed, never_ran, of_iteration
from manager.orchestrator.jobs.replicated_job import is_replicated_job, total_completions
from manager.orchestrator.snapshot import Slot, group
from manager.store import View

NO_LEADER = "the cluster had no leader at that time, or its clock jumped past it"
OVERLAP = "the run before it had not ended"
UNPLACED = "none of its tasks could be scheduled on a node"
STOPPED = "it had not ended when the next run was due, and was stopped"
FAILED = (TaskState.FAILED, TaskState.REJECTED)
_MAX_CAUSE = 500


class Run(NamedTuple):
    """A run sums up the tasks of a job's present execution."""

    succeeded: bool = False
    failure: JobProblem | None = None
    """The latest failure in a slot that has not completed since."""
    unplaced: bool = False
    active: Task | None = None
    """One of the tasks that run or will."""
    changed_at: int = 0
    """A task last changed at this time, in ns."""


class Problems(NamedTuple):
    """A job's problems are its latest failure and its latest miss that no successful run has followed."""

    failure: JobProblem | None = None
    missed: JobProblem | None = None


def present_run(view: View, service: Service) -> Run:
    """Sum up a job's present execution."""
    if never_ran(service):
        return Run()
    tasks = [task for task in view.tasks_of_service(service.id) if of_iteration(service, task)]
    slots = group(tasks).values()
    unfinished = [slot for slot in slots if not completed(slot)]
    began = (service.job_status or JobStatus()).last_execution
    failures = [
        _problem(began, cause, task)
        for task, cause in sorted(filter(None, map(_failure, unfinished)), key=_when)
    ]
    active = next(
        (task for slot in unfinished for task in slot.runnable if not task.status.state.terminal), None
    )
    needed = total_completions(service) if is_replicated_job(service) else 1
    succeeded = 0 < needed <= len(slots) - len(unfinished) and not failures and active is None
    return Run(
        succeeded=succeeded,
        failure=failures[-1] if failures else None,
        unplaced=needed > 0
        and not succeeded
        and all(task.status.state < TaskState.ASSIGNED for task in tasks),
        active=active,
        changed_at=max((task.updated_at for task in tasks), default=0),
    )


def silent_hosts(view: View, service: Service) -> list[str]:
    """Return the nodes that are down with a task of a job's present run which nothing has replaced."""
    tasks = [task for task in view.tasks_of_service(service.id) if of_iteration(service, task)]
    hosts = set()
    for slot in group(tasks).values():
        state = slot.newest.status.state
        if completed(slot) or state.terminal or state < TaskState.ASSIGNED:
            continue
        node = view.get(Node, slot.newest.node_id)
        if node is not None and node.status.state == NodeState.DOWN:
            hosts.add(node.display_name)
    return sorted(hosts)


def open_failure(service: Service, run: Run) -> JobProblem | None:
    """Return the job's latest failure, unless a run has succeeded since."""
    stored = service.job_status.failure if service.job_status else None
    return None if run.succeeded else run.failure or stored


def problems(service: Service, run: Run, now: int) -> Problems:
    """Return what is wrong with a job. `now` by the wall clock, in ns."""
    status = service.job_status or JobStatus()
    stored = status.missed
    if stored is not None and (
        is_future(stored.at, now) or (run.succeeded and status.last_execution >= stored.at)
    ):
        stored = None
    return Problems(open_failure(service, run), _missed(service, run, now) or stored)


def with_problems(view: View, old: Service, new: Service, now: int, *, on_schedule: bool = False) -> Service:
    """Return the service that replaces `old`, with the problems that `old` has if it is a job.

    `on_schedule`: the schedule begins a new run, and so cuts short one that goes on.
    """
    if old.job_status is None or new.job_status is None:
        return new
    run = present_run(view, old)
    failure, missed = problems(old, run, now)
    if on_schedule and run.active is not None and run.failure is None and not run.unplaced:
        failure = replace(_problem(old.job_status.last_execution, STOPPED, run.active), overlap=True)
    return replace(new, job_status=replace(new.job_status, failure=failure, missed=missed))


def _missed(service: Service, run: Run, now: int) -> JobProblem | None:
    """Return the first time since the job's last run or change at which its schedule started nothing."""
    times = schedule(service.spec.labels)
    if times is None or service.stopped:
        return None
    began = (service.job_status or JobStatus()).last_execution
    if run.unplaced and run.failure is None and now >= min(began + LATE, times.following(began)):
        return JobProblem(at=began, cause=UNPLACED)
    due = times.following(max(began, service.updated_at))
    if now - due <= LATE:
        return None
    overlaps = not times.stops_last and (run.active is not None or run.changed_at > due)
    return JobProblem(at=due, cause=OVERLAP if overlaps else NO_LEADER, overlap=overlaps)


def _failure(slot: Slot) -> tuple[Task, str] | None:
    """Return the task that tells of a slot's latest failure, and the cause."""
    for task in reversed(slot.tasks):
        status = task.status
        if status.state in FAILED and not task.evicted:  # a lost node reports its tasks when it returns
            return task, status.error or status.message or status.state.word
        if task.not_replaced:
            return task, f"its task's node became unavailable, and the task was {task.stopped_because}"
    # The task that failed may have been deleted.
    return (slot.newest, slot.newest.created_because) if slot.newest.restarts.count else None


def _when(failure: tuple[Task, str]) -> int:
    return failure[0].version


def _problem(at: int, cause: str, task: Task) -> JobProblem:
    return JobProblem(at=at, cause=cause[:_MAX_CAUSE], task_id=task.id)
