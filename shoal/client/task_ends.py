"""These pure functions tell from the Engine API's answers when waiting for a service is pointless."""

from collections.abc import Iterable, Mapping, Sequence

from cluster.extensions.canary import ALL, release
from cluster.states import TaskState
from cluster.values.quantities import duration_text
from shoal.client.engine.requests import Json
from shoal.client.typed import same_spec

SlotKey = tuple[int, str]
ENDED = ("complete", "shutdown", "failed", "rejected", "orphaned")


def is_job(service: Json) -> bool:
    """Return whether the service's tasks run to completion."""
    mode = service["Spec"].get("Mode") or {}
    return "ReplicatedJob" in mode or "GlobalJob" in mode


def slot_key(service: Json, task: Json) -> SlotKey:
    """Return a task's slot, or its node where each node has a task. A replicated job counts from 0."""
    slot = int(task.get("Slot") or 0)
    numbered = slot or "ReplicatedJob" in (service["Spec"].get("Mode") or {})
    return (slot, "" if numbered else str(task.get("NodeID", "")))


def newest_tasks(service: Json, tasks: Iterable[Json]) -> dict[SlotKey, Json]:
    """Return the task that speaks for each slot: one that did a job's work, one that is wanted, or the
    newest."""

    def rank(task: Json) -> tuple[bool, bool, str]:
        done = is_job(service) and task["Status"]["State"] == TaskState.COMPLETE.word
        return (done, not is_retired(task), str(task.get("CreatedAt", "")))

    return {slot_key(service, task): task for task in sorted(tasks, key=rank)}


def is_retired(task: Json) -> bool:
    """Return whether the managers no longer want the task to run."""
    return task.get("DesiredState") in ("shutdown", "remove")


def _policy(service: Json) -> Json:
    return (service["Spec"].get("TaskTemplate") or {}).get("RestartPolicy") or {}


def has_finished(service: Json, task: Json) -> bool:
    """Return whether the task has completed, and is not to be replaced."""
    final = is_job(service) or _policy(service).get("Condition") in ("none", "on-failure")
    return final and task["Status"]["State"] == TaskState.COMPLETE.word


def given_up(service: Json, newest: Iterable[Json]) -> Json | None:
    """Return one of the slots' newest tasks that has failed, and that the restart policy does not replace.

    The managers retire a task and create its successor in one write.
    """
    policy = _policy(service)
    if policy.get("Condition") == "none":
        ends = ["failed", "rejected"]
        if "Global" not in service["Spec"]["Mode"]:  # a global service needs no task on a lost node
            # A silent node reports no end, so a task that was lost with it may be in any state.
            ends = [state.word for state in TaskState if state is not TaskState.COMPLETE]
    elif policy.get("MaxAttempts"):
        ends = ["failed", "rejected"]
    else:
        return None
    return next(
        (
            task
            for task in newest
            if task.get("DesiredState") == "shutdown" and task["Status"]["State"] in ends
        ),
        None,
    )


def may_still_run(task: Json | None) -> bool:
    """Return whether a task that `given_up` found is on a node that has not reported its end."""
    return task is not None and bool(task.get("NodeID")) and task["Status"]["State"] not in ENDED


def failure_text(service: Json, task: Json, nodes: Mapping[str, Json] | None = None) -> str:
    """Return why a task that `given_up` found has ended. `nodes`, by id, give the host names."""
    if may_still_run(task):
        name = service["Spec"]["Name"]
        node = (nodes or {}).get(task["NodeID"], {})
        host = (node.get("Description") or {}).get("Hostname") or task["NodeID"]
        return (
            f"its task lost its node {host} and is not replaced, but may still run there. When you are sure "
            f"that it has stopped, run it again with `shoal service update --force {name}`"
        )
    reason = task["Status"].get("Err") or f"a task is {task['Status']['State']}"
    return f"{reason}, and its restart policy allows no further attempt"


def trial_text(service: Json, newest: Sequence[Json]) -> str:
    """Return what a person may want to know of a canary while waiting, or "". `newest` are up to date."""
    rollout, name = service.get("Rollout") or {}, service["Spec"]["Name"]
    updating = (service.get("UpdateStatus") or {}).get("State") == "updating"
    if not updating or not rollout.get("LastGood") or rollout.get("Share") == ALL:
        return ""
    running = sum(task["Status"]["State"] == "running" and not is_retired(task) for task in newest)
    status = service.get("ServiceStatus") or {}
    if status.get("RunningTasks") == running < int(status.get("DesiredTasks") or 0):
        return (
            f"no task of the last good version of {name} runs: "
            f"`shoal release promote {name}` gives all tasks the new one"
        )
    if running and (after := release(service["Spec"].get("Labels")).after):
        return (
            f"the canary of {name} runs; the others follow after {duration_text(after)} at the earliest, "
            f"or with `shoal release promote {name}`"
        )
    return ""


def promotion_text(service: Json, newest: Sequence[Json]) -> str:
    """Return what to do about a canary that runs and waits for a person, or "". `newest` are up to date."""
    settings = release(service["Spec"].get("Labels"))
    if (service.get("UpdateStatus") or {}).get("State") != "updating" or settings.after:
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
    share = (service.get("Rollout") or {}).get("Share") or settings.canary  # older managers have no record
    if not running == settings._replace(canary=share).canaries(wanted) < wanted:
        return ""
    name = service["Spec"]["Name"]
    return (
        f"its canary runs in {running} of {wanted} tasks, and waits for `shoal release promote {name}` "
        f"or `shoal release abort {name}`"
    )
