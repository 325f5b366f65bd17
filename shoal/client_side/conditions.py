"""Decide whether a service meets the condition that its dependents wait for. Pure."""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass

from cluster.earlier_messages import reason_in
from cluster.states import TaskReason, TaskState
from shoal.client.answers import ServiceJson, TaskJson
from shoal.client.task_ends import (
    FAILED,
    STOPPED_UPDATES,
    failure_text,
    given_up,
    mode_of,
    newest_tasks,
    promotion_text,
    replicas,
    update_state,
)

_STARTED = (TaskState.STARTING.word, TaskState.RUNNING.word, TaskState.COMPLETE.word)


@dataclass(frozen=True)
class Progress:
    """A service's progress is `met` when its condition holds, and `hopeless` when it never will."""

    met: bool
    text: str
    hopeless: bool = False
    failed: TaskJson | None = None
    """This task's failure has made it hopeless."""
    error: str = ""
    """A task has failed with this error, and may be replaced."""


def progress(condition: str, service: ServiceJson, tasks: Sequence[TaskJson]) -> Progress:
    """Return a service's progress towards a condition.

    Args:
        service: as GET /services?status=true lists it.
        tasks: its tasks that are of its present specification (filter `_up-to-date`).
    """
    update = service.get("UpdateStatus") or {}
    if update_state(service) in STOPPED_UPDATES:
        return Progress(False, f"its update stopped: {update.get('Message', update['State'])}", hopeless=True)
    newest = newest_tasks(service, tasks)
    if "Global" in mode_of(service):
        newest = {key: task for key, task in newest.items() if not _awaited(task)}
    wanted = _wanted(service, len(newest))
    if condition == "service_completed_successfully":
        states = [task["Status"]["State"] for task in newest.values()]
        counted = int((service.get("ServiceStatus") or {}).get("CompletedTasks") or 0)
        count, verb = max(counted, states.count(TaskState.COMPLETE.word)), "completed"
    elif condition == "service_healthy":
        count, verb = sum(map(_healthy, newest.values())), "healthy"
    else:
        count, verb = sum(map(_started, newest.values())), "started"
    if count < wanted:
        if (failed := given_up(service, newest.values())) is not None:
            return Progress(False, failure_text(service, failed), hopeless=True, failed=failed)
        if waits := promotion_text(service, list(newest.values())):
            return Progress(False, waits, hopeless=True)
    error = next((str(task["Status"].get("Err")) for task in tasks if task["Status"]["State"] in FAILED), "")
    noun = "task" if wanted == 1 else "tasks"
    return Progress(count >= wanted, f"{count} of {wanted} {noun} {verb}{_trouble(newest)}", error=error)


def _awaited(task: TaskJson) -> bool:
    return reason_in(task["Status"]) == TaskReason.AWAITED


def _started(task: TaskJson) -> bool:
    return task["Status"]["State"] in _STARTED and not _awaited(task)


def _healthy(task: TaskJson) -> bool:
    """Of a job no more is asked than to complete."""
    status = task["Status"]
    if status["State"] == TaskState.COMPLETE.word:
        return "JobIteration" in task or reason_in(status) != TaskReason.NEVER_HEALTHY
    return status["State"] == TaskState.RUNNING.word and not _awaited(task)


def _wanted(service: ServiceJson, tasks: int) -> int:
    if (count := replicas(service)) is not None:
        return count
    return max(tasks, int((service.get("ServiceStatus") or {}).get("DesiredTasks") or 0), 1)


def _trouble(newest: Mapping[tuple[int, str], TaskJson]) -> str:
    worst = next((error for task in newest.values() if (error := task["Status"].get("Err"))), "")
    return f" ({worst})" if worst else ""
