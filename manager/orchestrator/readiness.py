"""Is this service ready? `readiness` answers for the start order, deployments and clients' waits. Pure."""

from typing import NamedTuple

from msgspec.structs import replace

from cluster.extensions.canary import ALL, release
from cluster.extensions.cron import LABEL as SCHEDULE
from cluster.extensions.depends_on import COMPLETED, HEALTHY, STARTED
from cluster.extensions.parsers import share
from cluster.objects import Node, Service, Task
from cluster.seams import SECOND
from cluster.spec import ContainerSpec
from cluster.spec.effective import stop_grace_period
from cluster.states import Availability, NodeState, RestartCondition, TaskReason, TaskState, UpdateState
from manager.constraint.enforcer import unfit
from manager.failover.awaited import on_down_node
from manager.orchestrator.global_ import is_global
from manager.orchestrator.jobs.global_job import NO_NODE, is_global_job, matches_no_node
from manager.orchestrator.jobs.job import completed, is_job, never_ran, of_iteration
from manager.orchestrator.jobs.replicated_job import total_completions
from manager.orchestrator.missing_paths import error_of
from manager.orchestrator.replicated import replicas
from manager.orchestrator.restart import ENDED_BY_ITSELF
from manager.orchestrator.snapshot import Slot, group, update_paused
from manager.orchestrator.stopping import awaits_start
from manager.profile import profile
from manager.store import View
from manager.task_versions import dirty, task_spec

READY = "ready"
"""Beyond the conditions of `depends_on`: each task takes traffic or has done its work, no update is under
way, and no task is so new that it may be part of a crash loop."""
PROBATION = 5 * SECOND
"""A new task must run so long, unless an update has watched it."""
CRASH = 60 * SECOND
"""The successor of a task that has failed so soon must outlive it."""
MAX_PROBATION = CRASH + PROBATION
NO_PRIMARY = "no task passes the readiness check, so there is no primary"
_VERBS = {STARTED: "started", HEALTHY: "healthy", COMPLETED: "completed", READY: "ready"}


class Readiness(NamedTuple):
    """A service meets a condition, or waits for the reason `text`, or has `failed` and needs a person."""

    met: bool
    text: str = ""
    failed: str = ""
    wanted: int = 0
    task: Task | None = None
    """This task holds it up."""
    crashes: int = 0
    """A slot that is not there yet has crashed so often in a row."""
    canary: bool = False
    """Its canary runs, and waits for a person."""
    until: int = 0
    """It is met at this time (ns), if nothing happens."""
    reached: int = 0
    """So many slots have got there."""

    @property
    def works(self) -> bool:
        """Return whether it is met, or all slots are there and only an update still watches them."""
        return self.met or (0 < self.wanted <= self.reached and not self.failed)


def readiness(
    view: View, service: Service, condition: str = READY, now: int = 0, *, or_busy: bool = False
) -> Readiness:
    """Return whether a service, with its present spec, meets a condition. Only READY needs the time.

    With `or_busy`, a task counts that only its readiness check keeps out of traffic for now.
    """
    if service.stopped:
        return Readiness(condition == READY, "it is stopped")
    if condition == READY and (SCHEDULE in (service.spec.labels or ()) or matches_no_node(view, service)):
        return Readiness(True)  # it runs when its time or its node comes
    if condition == READY and not is_job(service) and service.spec.name in held_by_restore(view):
        return Readiness(False, "it waits for its data: see `shoal restore status`", wanted=replicas(service))
    if never_ran(service):
        return Readiness(False, "it waits for its first run")
    if matches_no_node(view, service):
        return Readiness(False, NO_NODE, NO_NODE)
    slots = _slots(view, service)
    behind = [slot for slot in slots if not _is_there(view, service, slot, condition, or_busy)]
    wanted, count = _wanted(view, service, len(slots)), len(slots) - len(behind)
    verb = "completed" if is_job(service) and condition == READY else _VERBS[condition]
    noun = ("new " if service.updating else "") + ("task" if wanted == 1 else "tasks")
    text = f"{min(count, wanted)} of {wanted} {noun} {verb}"
    state = Readiness(count >= wanted, text, wanted=wanted, reached=count)
    if not state.met:
        state = _behind(view, service, state, behind)
    if condition == READY or not state.met:
        state = _with_update(service, state, count)
    return _proven(service, state, slots, now) if state.met and condition == READY else state


def failure_text(view: View, service: Service, state: Readiness) -> str:
    """Return why a service has `failed`, for people."""
    if (task := state.task) is None:
        return state.failed
    if task.node_id and not task.status.state.terminal:
        node = view.get(Node, task.node_id)
        return (
            f"its task lost its node {node.display_name if node else task.node_id} and is not replaced, but "
            "may still run there. When you are sure that it has stopped, run it again with "
            f"`shoal service update --force {service.spec.name}`"
        )
    return f"{state.failed}, and its restart policy allows no further attempt"


def is_well(view: View, task: Task) -> bool:
    """Return whether a running task does its part: it may get connections, or stands by for one that may."""
    if not task.status.stands_by:
        return task.status.fit
    replicas = view.tasks_of_service(task.service_id)
    running = (each for each in replicas if each.running and each.one_off is None)
    return any(each.status.fit and not on_down_node(view, each) for each in running)


def held_by_restore(view: View) -> frozenset[str]:
    """Return the names of the services whose tasks get no node until a restore has their data back."""
    cluster = view.cluster()
    return cluster.restore.held if cluster and cluster.restore else frozenset()


def _slots(view: View, service: Service) -> list[Slot]:
    tasks = (task for task in view.tasks_of_service(service.id) if of_iteration(service, task))
    slots = list(group(tasks).values())
    if is_global(service):
        return [slot for slot in slots if _counts(view, service, slot)]
    return slots


def _counts(view: View, service: Service, slot: Slot) -> bool:
    """Return whether a global service's slot is waited for. A paused node keeps its task as it is."""
    node = view.get(Node, slot.node_id)
    if node is None or node.status.state is NodeState.DOWN:
        return False
    return _takes(service, node) or (bool(slot.runnable) and _speaker(view, service, slot) is not None)


def _takes(service: Service, node: Node) -> bool:
    """Return whether a node gets a global service's task, at the latest when a new leader has heard of it."""
    active = node.spec.availability is Availability.ACTIVE and node.status.state is not NodeState.DOWN
    return active and not unfit(task_spec(service), node)


def _wanted(view: View, service: Service, places: int) -> int:
    if is_global(service):
        return places or int(any(_takes(service, node) for node in view.all(Node)))
    if is_global_job(service):
        return places or 1
    return total_completions(service) if is_job(service) else replicas(service)


def _is_there(view: View, service: Service, slot: Slot, condition: str, or_busy: bool) -> bool:
    """Return whether the task of one slot has got to the condition."""
    if is_job(service) and completed(slot):
        return True
    if condition == STARTED and _has_failed_run(view, service, slot):
        return True
    task = _speaker(view, service, slot)
    if task is None or (is_job(service) and condition == READY):
        return False
    status = task.status
    if condition == HEALTHY and status.reason == TaskReason.NEVER_HEALTHY:
        return False
    if condition == COMPLETED or status.state is TaskState.COMPLETE:
        return status.state is TaskState.COMPLETE and (condition != READY or not slot.runnable)
    if on_down_node(view, task):
        return False
    if status.state is TaskState.RUNNING:
        if status.stands_by and condition != STARTED:
            return task.running and is_well(view, task)
        if condition == READY:
            return task.running and (status.healthy if or_busy else status.fit)
        return status.healthy or condition == STARTED
    begun = status.state is TaskState.STARTING and status.container is not None and status.container.pid > 0
    return begun and condition == STARTED


def _has_failed_run(view: View, service: Service, slot: Slot) -> bool:
    """Return whether a possible one-off job has started and failed, which Compose counts as started."""
    failed = (task for task in slot.tasks if task.status.state is TaskState.FAILED)
    has_failed = any(not dirty(service, task, None) for task in failed)
    return has_failed and not is_job(service) and profile(view, service).may_end


def _speaker(view: View, service: Service, slot: Slot) -> Task | None:
    """Return the slot's task of the present spec. After a rollback that may be older than one that failed."""
    if not slot.runnable and awaits_start(service, slot.newest):
        return None
    for task in reversed(slot.runnable or slot.tasks[-1:]):
        if is_job(service) or not dirty(service, task, view.get(Node, task.node_id)):
            return task
    return None


def _behind(view: View, service: Service, state: Readiness, behind: list[Slot]) -> Readiness:
    """Return the state with the reason why these slots are not there."""
    coming = [(slot, task) for slot in behind if (task := _speaker(view, service, slot))]
    for slot, task in coming:
        if not slot.runnable and _is_final(task):
            return state._replace(
                failed=error_of(view.by_id(Node), task) or f"task {task.id} ended", task=task
            )
    if not coming:
        return state
    slot, task = max(coming, key=lambda each: (each[1].restarts.streak, bool(each[1].status.error)))
    crashed = (each for each in reversed(slot.tasks) if each.status.state in ENDED_BY_ITSELF)
    cause = next(crashed, task) if task.restarts.streak and not task.status.error else task
    node = view.get(Node, task.node_id)
    if node is not None and on_down_node(view, task):
        why = f"no answer from {node.display_name}"
    elif task.status.stands_by:
        why = NO_PRIMARY
    else:
        why = error_of(view.by_id(Node), cause) or waits_for_stop(view, task) or _doing(task, node)
    return state._replace(text=f"{state.text} ({why})", task=cause, crashes=task.restarts.streak)


def _doing(task: Task, node: Node | None) -> str:
    """Return how far a task is. Docker's state `ready` means only that its container is prepared."""
    status = task.status
    doing = "about to start" if status.state is TaskState.READY else status.state.word
    return f"{doing} on {node.display_name}" if node else doing


def waits_for_stop(view: View, task: Task) -> str:
    """Return which task of its slot must stop before this prepared one starts; "" if none."""
    if task.status.state is not TaskState.READY or task.desired_state.stops or not task.node_id:
        return ""
    for old in view.tasks_of_service(task.service_id):
        runs = TaskState.STARTING <= old.status.state <= TaskState.RUNNING and not old.status.finishing
        if runs and old.desired_state.stops and old.slot_key == task.slot_key and not on_down_node(view, old):
            return f"waiting for the old task {old.name} to stop; {time_to_stop(old)}"
    return ""


def time_to_stop(task: Task) -> str:
    """Say how long a task may take to stop. The agent waits for requests before it sends the stop signal."""
    seconds = stop_grace_period(task.spec.container_spec or ContainerSpec()) / SECOND
    return f"open requests may get up to {seconds:g} s, and then its grace period is {seconds:g} s"


def _is_final(task: Task) -> bool:
    """Return whether a stopped task is its slot's last. One whose successor went with a node gets another."""
    policy = task.spec.restart_policy
    once = policy is not None and policy.condition == RestartCondition.NONE
    return task.not_replaced or (once and task.status.state in ENDED_BY_ITSELF)


def _with_update(service: Service, state: Readiness, count: int) -> Readiness:
    """Return the state of a service whose update is under way or paused; `count` slots have it."""
    status = service.update_status
    if status is not None and update_paused(service):
        return state._replace(met=False, failed=status.message or "its update is paused")
    if status is None or not service.updating:
        return state
    rollout, manual = service.rollout, not release(service.spec.labels).after
    on_trial = status.state is UpdateState.UPDATING and rollout and rollout.good and rollout.share != ALL
    if rollout and on_trial and manual and share(rollout.share).of(state.wanted) <= count < state.wanted:
        name = service.spec.name
        text = (
            f"its canary runs in {count} of {state.wanted} tasks, and waits for "
            f"`shoal canary promote {name}` or `shoal canary abort {name}`"
        )
        return state._replace(text=text, canary=True)
    text = f"{state.text}, and watched for crashes" if state.met else state.text
    return state._replace(met=False, text=text, failed="")  # an update has its own way with failures


def _proven(service: Service, state: Readiness, slots: list[Slot], now: int) -> Readiness:
    ends = [(end, slot) for slot in slots if not is_job(service) and (end := _probation(service, slot)) > now]
    if not ends:
        return state
    until, slot = max(ends, key=lambda each: each[0])
    text = f"{state.text}, and watched for crashes"
    return state._replace(met=False, text=text, until=until, crashes=slot.newest.restarts.streak)


def _probation(service: Service, slot: Slot) -> int:
    """Return the time until which the slot's running task proves nothing."""
    task = slot.newest
    if not task.running:
        return 0
    if len(slot.tasks) > 1 and (last := slot.tasks[-2]).status.state is TaskState.FAILED:
        end = task.created_at if task.restarts.count else last.updated_at
        life = max(0, end - (last.running_at or end))
        again = task.restarts.count or replace(last.spec, force_update=task.spec.force_update) == task.spec
        if again and life < CRASH:
            return task.running_at + life + PROBATION
    return task.running_at + PROBATION if service.update_status is None else 0
