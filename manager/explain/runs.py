"""These sentences explain how a slot's tasks ended, and what helps."""

import errno
import os
import re

from cluster.objects import Task
from cluster.quotas.task_limits import task_limits
from cluster.seams import SECOND
from cluster.states import TaskReason, TaskState
from cluster.system.wall_clock import is_future, is_recent
from cluster.values.quantities import amount
from manager.explain.formatting import host
from manager.orchestrator.restart import ENDED_BY_ITSELF
from manager.orchestrator.snapshot import age
from manager.store import View

MIN_STEADY, STEADY_AFTER = 20 * SECOND, 5 * 60 * SECOND
"""A slot that was restarted more than once is in trouble until its task has run twice as long as the last few
before it, within these bounds: between two crashes, too, it runs."""

_ERRNO = re.compile(r"\[Errno -?\d+\] ")
OUT_OF_MEMORY = "out of memory"
_DISK_FULL = os.strerror(errno.ENOSPC)
_BESIDE_EXIT_CODE: dict[str, str] = {
    TaskReason.EXIT_CODE: "",
    TaskReason.OUT_OF_MEMORY: OUT_OF_MEMORY,
    TaskReason.DISK_FULL: "its node's disk was full",
}
_ADVICE: dict[str, str] = {
    TaskReason.NO_IMAGE: "Check that the image exists, that the node has credentials to pull it "
    "(`shoal service update --with-registry-auth`), and that the node can reach the registry.",
    TaskReason.PORT_IN_USE: "Publish another port, or stop the program that uses this port on the node, "
    "unless that program is shoald.",
}


def siblings(view: View, task: Task) -> list[Task]:
    """Return all tasks of a task's slot and, for a job, of its execution, oldest first."""
    tasks = (
        other
        for other in view.tasks_of_service(task.service_id)
        if other.slot == task.slot
        and (task.slot > 0 or other.node_id == task.node_id)
        and other.job_iteration == task.job_iteration
    )
    return sorted(tasks, key=age)


def ended_before(view: View, task: Task, now: int) -> Task | None:
    """Return the earlier task whose end still affects the slot; None when the task runs steadily, or is the
    first."""
    restarts = task.restarts.count
    if not restarts or (restarts == 1 and task.status.state == TaskState.RUNNING):
        return None
    ended = [other for other in siblings(view, task) if other.status.state in ENDED_BY_ITSELF]
    if not ended:
        return None
    if task.running and task.running_at:
        if ended[-1].status.reason == TaskReason.LOST:  # it went with its machine, which is no crash
            return None
        # After a full disk or a wrong clock, the length of the last run says nothing about the next.
        if ended[-1].status.reason == TaskReason.DISK_FULL or is_future(ended[-1].updated_at, now):
            return ended[-1] if is_recent(task.running_at, now, MIN_STEADY) else None
        longest = max(
            each.status.timestamp - each.running_at if each.running_at else 0 for each in ended[-3:]
        )
        if now - task.running_at >= max(MIN_STEADY, 2 * longest):
            return None
    waits = max(ended[-1].updated_at, task.not_before)
    return ended[-1] if now - waits < STEADY_AFTER else None


def how_it_ended(view: View, task: Task) -> list[str]:
    """Return why a task's container has stopped."""
    status = task.status
    detail = _ERRNO.sub("", status.error or status.message)
    reasons = []
    match status.state:
        case TaskState.COMPLETE:
            reasons.append("its container exited with code 0")
        case TaskState.FAILED:
            number = status.container.exit_code if status.container is not None else 0
            code = f" (exit code {number})" if number else ""
            if number:
                detail = _BESIDE_EXIT_CODE.get(status.reason, detail)
            reasons.append(f"it failed{code}{_after_colon(detail)}{_limit(task)}")
        case TaskState.REJECTED:
            reasons.append(f"node {host(view, task.node_id)} could not run it{_after_colon(detail)}")
        case TaskState.ORPHANED:
            reasons.append(f"its exit status is unknown{_after_colon(detail)}")
        case _:
            reasons.append(f"it was stopped: {task.stopped_because or status.message}")
    if status.state != TaskState.SHUTDOWN and task.not_replaced:
        reasons.append(f"it was {task.stopped_because}")
    return reasons


def failure_advice(task: Task) -> str:
    """Return what to do about a task that failed or was rejected; "" for others."""
    if task.status.state == TaskState.FAILED:
        if _node_was_short(task):
            return (
                "Set `--limit-memory` on the service that uses too much memory, or give the node more memory."
            )
        if task.status.reason == TaskReason.OUT_OF_MEMORY:
            return (
                f"Raise the memory limit (`shoal service update --limit-memory … {task.service_name}`), or "
                "find out why the program uses so much memory."
            )
        return f"{logs_command(task)} shows the task's output"
    if task.status.state == TaskState.REJECTED:
        if _DISK_FULL in task.status.error:  # the kernel's text, whichever program passed it on
            return "Free some space on the node: run `docker system prune` there to remove unused data."
        return _ADVICE.get(task.status.reason, "Check that the node has what the task requires.")
    return ""


def logs_command(task: Task) -> str:
    """Return a manager's command for a task's log. A worker's overview puts its own in its place."""
    return f"`shoal service logs {task.id}`"


def _node_was_short(task: Task) -> bool:
    status = task.status
    killed = status.reason == TaskReason.OUT_OF_MEMORY
    return killed and status.container is not None and status.container.node_out_of_memory


def _limit(task: Task) -> str:
    if _node_was_short(task):
        return ", as its node had none left"
    limits = task_limits(task)
    if task.status.reason != TaskReason.OUT_OF_MEMORY or not limits.memory_bytes:
        return ""
    return f", with a limit of {amount(limits.memory_bytes)}"


def _after_colon(detail: str) -> str:
    return f": {detail}" if detail else ""
