"""A job is a service whose tasks run to completion; replicated and global jobs share these functions.

Each write of a job's spec executes it anew: its iteration rises, and only tasks of the present iteration
count. Tasks of earlier ones that still run are stopped; those that ended stay as history.
"""

import msgspec

from cluster.extensions.cron import LABEL, schedule
from cluster.objects import JobStatus, Service, Task
from cluster.seams import SECOND
from cluster.states import TaskState
from cluster.values.stack_label import STACK
from manager.controller.plan import Plan
from manager.orchestrator.plan import Desire
from manager.orchestrator.restart import Verdict, replace, supervise
from manager.orchestrator.snapshot import ServiceSnapshot, Slot, iteration, stopped

FAR_AHEAD = 24 * 3600 * SECOND
"""An execution that lies so far in the future was dated by a wrong clock."""


def is_job(service: Service) -> bool:
    """Return True for services that run to completion."""
    return iteration(service) is not None


def executed(service: Service, now: int) -> Service:
    """Return the service as it is to be written: a job is executed, anew if it was before. `now` in ns.

    One that has a schedule runs by that, and else only when a new `ForceUpdate` asks for it.
    """
    if not is_job(service) or (schedule(service.spec.labels) is not None and not _forced(service)):
        if is_job(service) and service.job_status is None:
            return msgspec.structs.replace(service, job_status=JobStatus())
        return service
    return msgspec.structs.replace(service, job_status=next_execution(service, now))


def next_execution(service: Service, now: int) -> JobStatus:
    """Return the number of a job's next execution. A leader whose clock is behind does not date it before the
    last: the times of a schedule between the two would be due once more."""
    before = service.job_status
    if before is None:
        return JobStatus(last_execution=now)
    at = before.last_execution if now < before.last_execution < now + FAR_AHEAD else now
    return JobStatus(job_iteration=before.job_iteration + 1, last_execution=at)


def is_undone(service: Service) -> bool:
    """Return whether a restore has replaced a job's data with data from before its last run."""
    return service.job_status is not None and bool(service.job_status.undone_by)


def is_repeated(service: Service) -> bool:
    """Return whether a restore has begun a job's present run."""
    return service.job_status is not None and service.job_status.after_restore


def never_ran(service: Service) -> bool:
    """Return whether a cron job waits for its first run. It does so even if its schedule can't be read any
    more, as on a leader that lacks the time zone."""
    ran = service.job_status is None or service.job_status.last_execution
    return not ran and LABEL in (service.spec.labels or ())


def _forced(service: Service) -> bool:
    before = service.previous_spec
    return before is not None and before.task_template.force_update != service.spec.task_template.force_update


def of_iteration(service: Service, task: Task) -> bool:
    """Return whether the task belongs to the job's present execution."""
    return task.job_iteration == iteration(service)


def present(snapshot: ServiceSnapshot) -> list[Task]:
    """Return the tasks of the present iteration."""
    return [task for task in snapshot.tasks if of_iteration(snapshot.service, task)]


def earlier(snapshot: ServiceSnapshot) -> list[Task]:
    """Return the tasks of earlier iterations."""
    return [task for task in snapshot.tasks if not of_iteration(snapshot.service, task)]


def completed(slot: Slot) -> bool:
    """Return whether a task of the slot did its work: it is never done again in this iteration."""
    return any(task.status.state == TaskState.COMPLETE for task in slot.tasks)


def still_held(snapshot: ServiceSnapshot) -> set[tuple[int, str]]:
    """Return the slots (number, node) in which a task of an earlier iteration has not stopped yet."""
    return {(task.slot, task.node_id) for task in earlier(snapshot) if not stopped(snapshot, task)}


def remove_earlier(plan: Plan, snapshot: ServiceSnapshot) -> None:
    """Stop what still runs for an earlier iteration. Cron jobs and the jobs of a stack keep it as history,
    with its logs; of other jobs it is removed, as in SwarmKit."""
    labels = snapshot.service.spec.labels or {}
    end = TaskState.SHUTDOWN if STACK in labels or schedule(labels) is not None else TaskState.REMOVE
    for task in earlier(snapshot):
        if not task.status.state.terminal and task.desired_state < end:
            plan.do(Desire(task, end, "the job was executed anew"))


def supervise_job(snapshot: ServiceSnapshot, slot: Slot) -> Plan:
    """Supervise a slot of the present iteration.

    A change of a cron job begins no iteration. A task that still waits for a node gets the change, or else
    its old constraints or reservations could hold up this run, and all later ones, for good.
    """
    task = slot.newest
    if task in slot.runnable and task.status.state < TaskState.ASSIGNED and snapshot.dirty(task):
        plan = Plan()
        replace(plan, snapshot, slot, task, Verdict(True, "the job was changed before the task had a node"))
        return plan
    return supervise(snapshot, slot)


def stop_needless(plan: Plan, slot: Slot) -> None:
    """Stop what still runs in a slot that is done: a lost node came back and had finished the work."""
    for task in slot.runnable:
        if not task.status.state.terminal:
            plan.do(Desire(task, TaskState.SHUTDOWN, "another task has done its work"))
