"""The first step of an update: judge whether it has failed, and then pause it or roll it back."""

from collections.abc import Sequence

from msgspec.structs import replace

from cluster.extensions.task_ends import STAYS_UNREADY
from cluster.objects import Task, UpdateStatus
from cluster.spec import UpdateConfig
from cluster.spec.effective import update_monitor
from cluster.states import TaskState, UpdateState
from manager.controller.plan import Plan
from manager.data.shared_upgrades import release_decides_rollback
from manager.orchestrator.missing_paths import error_of
from manager.orchestrator.plan import SetUpdateStatus
from manager.orchestrator.restart import ENDED_BY_ITSELF
from manager.orchestrator.snapshot import ServiceSnapshot, Slot
from manager.orchestrator.updates.attempts import attempts_in, is_outdated
from manager.orchestrator.updates.canary import overdue
from manager.orchestrator.updates.excuses import is_excused

_ROUNDING = 1e-6  # 29 of 100 are no more than 0.29


def judge(
    plan: Plan, snapshot: ServiceSnapshot, slots: Sequence[Slot], config: UpdateConfig, *, unfinished: bool
) -> str:
    """Return why the running update has failed, as the end of a sentence, or "".

    An update fails if too many new tasks fail, if too many requests to them fail, or if it is `unfinished`
    at its deadline. The plan is told to wake at that deadline.
    """
    status = snapshot.service.update_status
    assert status is not None
    since = status.started_version
    failed = [task for slot in slots if (task := _failure(snapshot, slot, since, config)) is not None]
    updated = (1 for slot in slots if attempts_in(snapshot, slot, since) or is_outdated(snapshot, slot))
    if failed and len(failed) / sum(updated) > config.max_failure_ratio + _ROUNDING:
        detail = f": {error_of(snapshot.nodes, failed[0])}" if failed[0].restarts.lacking else ""
        return f"due to failure or early termination of task {failed[0].id}{detail}"
    if snapshot.rolls_back:
        return ""
    if status.failing:
        return f"as {status.failing}"
    if unfinished and overdue(plan, snapshot, status.started_at):
        return "as it was not done by its deadline"
    return ""


def give_up(plan: Plan, snapshot: ServiceSnapshot, config: UpdateConfig, cause: str) -> bool:
    """Pause or roll back a failed update, as its `failure_action` says.

    Returns False, and plans nothing, if the update goes on in spite of the failure.
    """
    service = snapshot.service
    status = service.update_status
    assert status is not None
    rolling_back = status.state == UpdateState.ROLLBACK_STARTED
    action = config.failure_action
    if action == "continue" or status.aborts:
        return False
    if (view := snapshot.factory.view) is not None and release_decides_rollback(view, service):
        action = "pause"
    if action == "rollback" and not rolling_back and service.previous_spec is not None:
        message = f"update rolled back {cause}"
        back = UpdateStatus(
            state=UpdateState.ROLLBACK_STARTED,
            started_version=snapshot.version,
            started_at=status.started_at,
            message=message,
            automatic=True,
        )
        plan.do(SetUpdateStatus(service, back, rollback_to=service.previous_spec))
    else:
        state = UpdateState.ROLLBACK_PAUSED if rolling_back else UpdateState.PAUSED
        message = f"{'rollback' if rolling_back else 'update'} paused {cause}"
        paused = replace(status, state=state, message=message)
        plan.do(SetUpdateStatus(service, paused))
    plan.notes["update"] = message
    return True


def _failure(snapshot: ServiceSnapshot, slot: Slot, since: int, config: UpdateConfig) -> Task | None:
    """Return a new task of the slot that ended or turned unhealthy within the monitoring period."""
    monitor = update_monitor(config)
    for task in attempts_in(snapshot, slot, since):
        ended = task.status.state in ENDED_BY_ITSELF and not _meant_to_end(snapshot, slot, task)
        unhealthy = task.running and not task.status.healthy and STAYS_UNREADY.get(task.service_labels)
        is_early = not task.running_at or task.updated_at - task.running_at <= monitor
        if (ended or unhealthy) and is_early and not _is_excused(snapshot, task):
            return task
    return None


def _is_excused(snapshot: ServiceSnapshot, task: Task) -> bool:
    view = snapshot.factory.view
    return view is not None and is_excused(view, snapshot.service, task.updated_at)


def _meant_to_end(snapshot: ServiceSnapshot, slot: Slot, task: Task) -> bool:
    """Return whether a task has completed for good.

    Swarm takes every early exit for a failure. So without the safe defaults, the slot's old version must have
    ended by itself, too.
    """
    if snapshot.safe_profile is not None:
        return snapshot.safe_profile.is_completed_by(task)
    policy = task.spec.restart_policy
    if task.status.state is not TaskState.COMPLETE or policy is None or policy.condition in ("", "any"):
        return False
    ran = [
        old
        for old in slot.tasks
        if snapshot.dirty(old) and (old.running_at or old.status.state in ENDED_BY_ITSELF)
    ]
    return bool(ran) and ran[-1].status.state in ENDED_BY_ITSELF
