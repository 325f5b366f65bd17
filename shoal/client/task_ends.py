"""These pure functions tell from the Engine API's answers when waiting for a service is pointless."""

from collections.abc import Iterable, Mapping, Sequence

from cluster.extensions.canary import ALL, release
from cluster.extensions.cron import LABEL as SCHEDULE
from cluster.states import TaskState
from cluster.values.quantities import duration_text
from shoal.client.answers import ModeJson, NodeJson, RestartsJson, ServiceJson, TaskJson
from shoal.client.typed import same_spec

SlotKey = tuple[int, str]
FAILED = ("failed", "rejected")
ENDED = ("complete", "shutdown", *FAILED, "orphaned")
CRASHES = 5
"""A replica that has failed so often in one deployment or restore is not waited for any longer."""
STOPPED_UPDATES = ("paused", "rollback_paused", "rollback_completed")


def mode_of(service: ServiceJson) -> ModeJson:
    """Return the service's mode."""
    return service["Spec"].get("Mode") or {}


def is_job(service: ServiceJson) -> bool:
    """Return whether the service's tasks run to completion."""
    return "ReplicatedJob" in mode_of(service) or "GlobalJob" in mode_of(service)


def is_scheduled(service: ServiceJson) -> bool:
    """Return whether the service is a cron job."""
    return SCHEDULE in (service["Spec"].get("Labels") or {})


def replicas(service: ServiceJson) -> int | None:
    """Return how many tasks are to run or complete; None where each node has one."""
    if (job := mode_of(service).get("ReplicatedJob")) is not None:
        return job.get("TotalCompletions", job.get("MaxConcurrent", 1))
    if (replicated := mode_of(service).get("Replicated")) is not None:
        return 1 if (count := replicated.get("Replicas")) is None else count
    return None


def update_state(service: ServiceJson) -> str:
    """Return the state of the service's last update, or ""."""
    return (service.get("UpdateStatus") or {}).get("State", "")


def hostname(node: NodeJson | None) -> str:
    """Return a node's host name, or "" if that is not known."""
    return (node.get("Description") or {}).get("Hostname", "") if node else ""


def slot_key(service: ServiceJson, task: TaskJson) -> SlotKey:
    """Return a task's slot, or its node where each node has a task. A replicated job counts from 0."""
    slot = task.get("Slot") or 0
    numbered = slot or "ReplicatedJob" in mode_of(service)
    return (slot, "" if numbered else task.get("NodeID", ""))


def newest_tasks(service: ServiceJson, tasks: Iterable[TaskJson]) -> dict[SlotKey, TaskJson]:
    """Return the task that speaks for each slot: one that did a job's work, one that is wanted, or the
    newest."""

    def rank(task: TaskJson) -> tuple[bool, bool, str]:
        done = is_job(service) and task["Status"]["State"] == TaskState.COMPLETE.word
        return (done, not is_retired(task), task.get("CreatedAt", ""))

    return {slot_key(service, task): task for task in sorted(tasks, key=rank)}


def is_retired(task: TaskJson) -> bool:
    """Return whether the managers no longer want the task to run."""
    return task.get("DesiredState") in ("shutdown", "remove")


def _policy(service: ServiceJson) -> RestartsJson:
    return (service["Spec"].get("TaskTemplate") or {}).get("RestartPolicy") or {}


def has_finished(service: ServiceJson, task: TaskJson) -> bool:
    """Return whether the task has completed, and is not to be replaced."""
    final = is_job(service) or _policy(service).get("Condition") in ("none", "on-failure")
    return final and task["Status"]["State"] == TaskState.COMPLETE.word


def given_up(service: ServiceJson, newest: Iterable[TaskJson]) -> TaskJson | None:
    """Return one of the slots' newest tasks that has failed, and that the restart policy does not replace.

    The managers retire a task and create its successor in one write.
    """
    policy = _policy(service)
    never = policy.get("Condition") == "none"
    if not never and not policy.get("MaxAttempts"):
        return None
    ends = list(FAILED)
    if never and "Global" not in mode_of(service):  # a global service needs no task on a lost node
        # A silent node reports no end, so a task that was lost with it may be in any state.
        ends = [state.word for state in TaskState if state is not TaskState.COMPLETE]
    retired = (task for task in newest if task.get("DesiredState") == "shutdown")
    return next((task for task in retired if task["Status"]["State"] in ends), None)


def may_still_run(task: TaskJson | None) -> bool:
    """Return whether a task from `given_up` is on a node that has not reported its end."""
    return task is not None and bool(task.get("NodeID")) and task["Status"]["State"] not in ENDED


def failure_text(service: ServiceJson, task: TaskJson, nodes: Mapping[str, NodeJson] | None = None) -> str:
    """Return why a task from `given_up` has ended. `nodes`, by id, give the host names."""
    if may_still_run(task):
        name = service["Spec"]["Name"]
        host = hostname((nodes or {}).get(task["NodeID"])) or task["NodeID"]
        return (
            f"its task lost its node {host} and is not replaced, but may still run there. When you are sure "
            f"that it has stopped, run it again with `shoal service update --force {name}`"
        )
    reason = task["Status"].get("Err") or f"a task is {task['Status']['State']}"
    return f"{reason}, and its restart policy allows no further attempt"


def trial_text(service: ServiceJson, newest: Sequence[TaskJson]) -> str:
    """Return what a person may want to know of a canary while waiting, or "". `newest` are up to date."""
    rollout, name = service.get("Rollout") or {}, service["Spec"]["Name"]
    if update_state(service) != "updating" or not rollout.get("LastGood") or rollout.get("Share") == ALL:
        return ""
    running = sum(task["Status"]["State"] == "running" and not is_retired(task) for task in newest)
    status = service.get("ServiceStatus") or {}
    if status.get("RunningTasks") == running < int(status.get("DesiredTasks") or 0):
        return (
            f"no task of the last good revision of {name} runs: "
            f"`shoal canary promote {name}` gives all tasks the new one"
        )
    if running and (after := release(service["Spec"].get("Labels")).after):
        return (
            f"the canary of {name} runs; the others follow after {duration_text(after)} at the earliest, "
            f"or with `shoal canary promote {name}`"
        )
    return ""


def promotion_text(service: ServiceJson, newest: Sequence[TaskJson]) -> str:
    """Return what to do about a canary that runs and waits for a person, or "". `newest` are up to date."""
    settings = release(service["Spec"].get("Labels"))
    if update_state(service) != "updating" or settings.after:
        return ""
    previous = service.get("PreviousSpec")
    if (
        previous
        and not service.get("Rollout")
        and same_spec(*({"TaskTemplate": each["TaskTemplate"]} for each in (previous, service["Spec"])))
    ):
        return ""  # it returns to the last good version
    wanted = int((service.get("ServiceStatus") or {}).get("DesiredTasks") or 0)
    running = sum(task["Status"]["State"] == "running" and not is_retired(task) for task in newest)
    share = (service.get("Rollout") or {}).get("Share") or settings.canary
    if not running == settings._replace(canary=share).canaries(wanted) < wanted:
        return ""
    name = service["Spec"]["Name"]
    return (
        f"its canary runs in {running} of {wanted} tasks, and waits for `shoal canary promote {name}` "
        f"or `shoal canary abort {name}`"
    )
