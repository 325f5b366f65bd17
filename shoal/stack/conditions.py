"""Decide whether a service meets the condition that its dependents wait for. Pure."""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass

from cluster.extensions.depends_on import NEVER_HEALTHY
from cluster.extensions.failover import AWAITED
from cluster.states import TaskState
from shoal.client.engine.requests import Json
from shoal.client.task_ends import failure_text, given_up, newest_tasks, promotion_text

_STARTED = (TaskState.STARTING.word, TaskState.RUNNING.word, TaskState.COMPLETE.word)
_FAILED = (TaskState.FAILED.word, TaskState.REJECTED.word)
_STOPPED = ("paused", "rollback_paused", "rollback_completed")


@dataclass(frozen=True)
class Progress:
    """A service's progress is `met` when its condition holds, and `hopeless` when it never will."""

    met: bool
    words: str
    hopeless: bool = False
    failed: Json | None = None
    """This task's failure has made it hopeless."""
    error: str = ""
    """A task has failed with this error, and may be replaced."""


def progress(condition: str, service: Json, tasks: Sequence[Json]) -> Progress:
    """Return a service's progress towards a condition.

    Args:
        service: as GET /services?status=true lists it.
        tasks: its tasks that are of its present specification (filter `_up-to-date`).
    """
    update = service.get("UpdateStatus") or {}
    if update.get("State") in _STOPPED:
        return Progress(False, f"its update stopped: {update.get('Message', update['State'])}", hopeless=True)
    newest = newest_tasks(service, tasks)
    if "Global" in (service["Spec"].get("Mode") or {}):
        newest = {key: task for key, task in newest.items() if not _awaited(task)}
    wanted = _wanted(service, len(newest))
    if condition == "service_completed_successfully":
        states = [task["Status"]["State"] for task in newest.values()]
        counted = int((service.get("ServiceStatus") or {}).get("CompletedTasks") or 0)
        count, word = max(counted, states.count(TaskState.COMPLETE.word)), "completed"
    elif condition == "service_healthy":
        count, word = sum(map(_healthy, newest.values())), "healthy"
    else:
        count, word = sum(map(_started, newest.values())), "started"
    if count < wanted:
        if (failed := given_up(service, newest.values())) is not None:
            return Progress(False, failure_text(service, failed), hopeless=True, failed=failed)
        if waits := promotion_text(service, list(newest.values())):
            return Progress(False, waits, hopeless=True)
    error = next((str(task["Status"].get("Err")) for task in tasks if task["Status"]["State"] in _FAILED), "")
    return Progress(
        count >= wanted, f"{count} of {wanted} {_plural(wanted)} {word}{_trouble(newest)}", error=error
    )


def _awaited(task: Json) -> bool:
    return bool(task["Status"].get("Message") == AWAITED)


def _started(task: Json) -> bool:
    return task["Status"]["State"] in _STARTED and not _awaited(task)


def _healthy(task: Json) -> bool:
    """Of a job no more is asked than to complete."""
    status = task["Status"]
    if status["State"] == TaskState.COMPLETE.word:
        return "JobIteration" in task or status.get("Message") != NEVER_HEALTHY
    return status["State"] == TaskState.RUNNING.word and not _awaited(task)


def _wanted(service: Json, tasks: int) -> int:
    mode = service["Spec"].get("Mode") or {}
    if (job := mode.get("ReplicatedJob")) is not None:
        return int(job.get("TotalCompletions", job.get("MaxConcurrent", 1)))
    if (replicated := mode.get("Replicated")) is not None:
        replicas = replicated.get("Replicas")
        return 1 if replicas is None else int(replicas)
    return max(tasks, int((service.get("ServiceStatus") or {}).get("DesiredTasks") or 0), 1)


def _trouble(newest: Mapping[tuple[int, str], Json]) -> str:
    errors = [str(task["Status"].get("Err") or "") for task in newest.values()]
    worst = next((error for error in errors if error), "")
    return f" ({worst})" if worst else ""


def _plural(count: int) -> str:
    return "task" if count == 1 else "tasks"
