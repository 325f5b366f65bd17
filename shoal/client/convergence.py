"""These pure functions measure a service's convergence to its spec, from the Engine API's answers.

The managers decide whether a service is ready. The rules here decide only for dockerd.
"""

from collections.abc import Collection, Mapping, Sequence
from dataclasses import dataclass, replace

from cluster.states import OBSTACLES, TaskReason, TaskState
from shoal.client.answers import HoldJson, NodeJson, ServiceJson, StatusJson, TaskJson
from shoal.client.task_ends import (
    STOPPED_UPDATES,
    SlotKey,
    failure_text,
    given_up,
    has_finished,
    hostname,
    is_job,
    is_retired,
    is_scheduled,
    mode_of,
    newest_tasks,
    promotion_text,
    replicas,
    slot_key,
    trial_text,
    update_state,
)

STEPS = ("new", "pending", "assigned", "accepted", "preparing", "ready", "starting", "running")
"""A task passes through these states on its way to running."""

_COMPLETE = TaskState.COMPLETE.word


@dataclass(frozen=True)
class Slot:
    """A slot shows the newest task of one replica or, for a global service, of one node."""

    name: str
    state: str
    node: str
    error: str
    held: bool = False
    """The error says which dependency the task waits for, and is no failure."""
    unready: bool = False
    """The error says which port or check the task waits for, and is no failure yet."""
    unplaced: bool = False
    """The error says why no node takes the task so far."""

    @property
    def steps(self) -> int:
        """Return how many of STEPS the task has passed; 0 when it has failed."""
        if self.state == _COMPLETE:
            return len(STEPS)
        return STEPS.index(self.state) + 1 if self.state in STEPS else 0


@dataclass(frozen=True)
class Convergence:
    """A convergence is a service's progress towards its spec at one instant."""

    wanted: int
    running: int
    """This many tasks run, or have completed for good; of a job only the latter count."""
    slots: tuple[Slot, ...]
    updating: bool
    stopped: str
    """This is why the update or rollback has stopped, or empty."""
    job: bool = False
    stuck: str = ""
    """This is why the service will not converge without a person, or empty."""
    trial: str = ""
    """This says what a canary waits for and how to end that, or is empty."""
    unproven: bool = False
    """A task runs, but not yet for long enough to rule out a crash loop."""
    ready: bool | None = None
    """This is the managers' verdict, if they give one."""
    holds: tuple[HoldJson, ...] = ()
    """The data guard keeps tasks waiting until a user acts."""

    @property
    def done(self) -> bool:
        """Return true when everything wanted runs and no update is under way."""
        enough = self.running >= self.wanted if self.ready is None else self.ready
        return enough and not self.updating and not self.stopped and not self.stuck


def combined(states: Mapping[str, Convergence]) -> Convergence:
    """Combine the convergence of several services into one; slots are named after their service."""
    stopped = [f"{name}: {state.stopped}" for name, state in states.items() if state.stopped]
    verdicts = [state.ready for state in states.values()]
    return Convergence(
        wanted=sum(state.wanted for state in states.values()),
        running=sum(min(state.running, state.wanted) for state in states.values()),
        slots=tuple(
            replace(slot, name=f"{name}.{slot.name}")
            for name, state in states.items()
            for slot in state.slots
        ),
        updating=any(state.updating for state in states.values()),
        stopped="; ".join(stopped),
        stuck="; ".join(f"{name}: {state.stuck}" for name, state in states.items() if state.stuck),
        trial="; ".join(state.trial for state in states.values() if state.trial),
        unproven=any(state.unproven for state in states.values()),
        ready=None if None in verdicts else all(verdicts),
        holds=tuple(hold for state in states.values() for hold in state.holds),
    )


def measure(
    service: ServiceJson,
    tasks: Sequence[TaskJson],
    nodes: Mapping[str, NodeJson],
    *,
    rollback: bool = False,
    past: Collection[str] = (),
) -> Convergence:
    """Return a service's convergence, from its tasks.

    Args:
        service: as GET /services/{id} or, better, GET /services?status=true answers.
        tasks: its tasks that are of its present specification (filter `_up-to-date`).
        nodes: all nodes, by id.
        rollback: a roll-back was asked for, so that a completed one is no failure.
        past: the ids of tasks that had ended before the wait, whose errors are no news.
    """
    newest = newest_tasks(service, tasks)
    erring = (task for task in tasks if task["Status"].get("Err") and task.get("ID") not in past)
    troubles = {slot_key(service, task): task["Status"] for task in sorted(erring, key=_creation)}
    finished = {key for key, task in newest.items() if has_finished(service, task)}
    live = {key: task for key, task in newest.items() if key in finished or not is_retired(task)}
    slots = tuple(_slot(key, task, nodes, troubles.get(key, {})) for key, task in sorted(live.items()))
    job = is_job(service)
    state = update_state(service)
    stopped = state in STOPPED_UPDATES and not (rollback and state == "rollback_completed")
    wanted = _wanted(service, len(slots), len(finished))
    running = len(finished) + (0 if job else sum(slot.state == "running" for slot in slots))
    updating = state in ("updating", "rollback_started")
    stuck = promotion_text(service, list(newest.values()))
    on_each_node = "Global" in mode_of(service) or "GlobalJob" in mode_of(service)
    # An update has its own way with failures, and a cron job is not waited for.
    if not updating and (running < wanted or on_each_node) and not is_scheduled(service):
        counted = (task for key, task in newest.items() if not key[1] or _takes_tasks(nodes.get(key[1])))
        if (failed := given_up(service, counted)) is not None:
            stuck = failure_text(service, failed, nodes)
    return Convergence(
        wanted=wanted,
        running=running,
        stuck=stuck,
        trial=trial_text(service, list(newest.values())),
        slots=slots,
        updating=updating,
        job=job,
        stopped=_why_stopped(service) if stopped else "",
    )


def _takes_tasks(node: NodeJson | None) -> bool:
    if node is None:
        return False
    return node["Status"]["State"] == "ready" and (node.get("Spec") or {}).get("Availability") != "drain"


def _creation(task: TaskJson) -> str:
    return task.get("CreatedAt", "")


def _slot(key: SlotKey, task: TaskJson, nodes: Mapping[str, NodeJson], trouble: StatusJson) -> Slot:
    """`trouble` is the slot's latest status with an error, or empty."""
    node = nodes.get(task.get("NodeID", ""))
    host, state = hostname(node), task["Status"]["State"]
    error, held = trouble.get("Err", ""), trouble.get("Reason") == TaskReason.DEPENDENCY
    if state == TaskState.RUNNING.word and task.get("DesiredState") not in ("running", None):
        state = "shutdown"
    is_down = node is not None and node["Status"]["State"] == "down"
    if is_down and state != _COMPLETE:
        state, error, held = "pending", f"node {host} is down", False
    name = (host or key[1]) if key[1] else str(key[0])
    unready = state == "starting" and trouble.get("Reason") in OBSTACLES
    unready |= trouble.get("State") in ("preparing", "ready")  # its node says what it waits for
    unplaced = state == "pending" and not held and (trouble.get("State") == state or is_down)
    return Slot(name, state, host, "" if state in ("running", _COMPLETE) else error, held, unready, unplaced)


def _wanted(service: ServiceJson, tasks: int, finished: int) -> int:
    if is_scheduled(service):
        return 0  # it runs when its time comes
    if (count := replicas(service)) is not None:
        return count
    status = service.get("ServiceStatus") or {}
    ended = status.get("CompletedTasks", 0) if is_job(service) else finished
    return status.get("DesiredTasks", tasks) + ended


def _why_stopped(service: ServiceJson) -> str:
    update = service.get("UpdateStatus") or {}
    cause = f", because of this: {update['Cause']}" if update.get("Cause") else ""
    return f"{update['State']}: {update.get('Message', '')}{cause}"
