"""Enforces a deployment's timeouts: fails the steps that take too long or whose tasks keep crashing."""

from collections.abc import Sequence

from cluster.api.deployments import Progress
from cluster.extensions.canary import release
from cluster.objects import DeploymentStep, Task
from cluster.objects.deployment import StepState
from cluster.seams import SECOND
from cluster.spec.effective import stop_grace_period, update_config, update_monitor
from cluster.states import TaskState
from manager.controller.plan import Plan
from manager.deployments.context import Context, Standing
from manager.deployments.judging.stopwatch import Stopwatch
from manager.deployments.judging.survey import Survey
from manager.deployments.writes import Fail
from manager.failover.awaited import on_down_node
from manager.orchestrator.readiness import MAX_PROBATION, held_by_restore
from manager.orchestrator.updates.excuses import excused_until
from manager.profile.history import LONG_RUN
from manager.store import View

TIMEOUT = 600 * SECOND
"""The default limit on how long a deployment may go without applying a step or getting another task ready."""
START_TIMEOUT = 60 * SECOND
"""The default limit on how long a started task that replaces a working task may take to become ready."""
MAX_CRASHES = 5
"""A step fails once a replica of its service has crashed this many times in a row during the deployment."""
_STOP_MARGIN = 60 * SECOND
"""The time that a task may take to stop, beyond draining and its grace period, before timeouts apply."""


def stopping_tasks(view: View, step: DeploymentStep) -> list[Task]:
    """Return the service's tasks that were told to stop but still run, and have no started replacement.

    Tasks on nodes that are down are left out.
    """
    tasks = [
        task
        for task in view.tasks_of_service(step.object_id)
        if task.status.state in (TaskState.STARTING, TaskState.RUNNING) and not on_down_node(view, task)
    ]
    succeeded = {task.slot_key for task in tasks if not task.desired_state.stops}
    return [task for task in tasks if task.slot_key not in succeeded]


class Deadlines:
    """Checks a deployment's timeouts during one decision of the controller.

    Failed steps, and the times at which to decide again, are added to the controller's `plan`.
    """

    def __init__(self, plan: Plan, view: View, context: Context, stopwatch: Stopwatch) -> None:
        self._plan, self._view, self._stopwatch = plan, view, stopwatch
        self._deployment, self._now = context.deployment, context.now
        self.excused_until = excused_until(view, context.deployment)
        """Until this time, services' failures are tolerated, as a one-off job may have caused them."""

    def awaits_jobs(self) -> bool:
        """Return whether the deployment's default timeouts are suspended because a one-off job is running.

        If so, another decision is scheduled for when that suspension runs out. The result is always False if
        the user has given `--timeout`.
        """
        return not self._deployment.timeout and self._wake_after(
            min(self.excused_until - self._now, LONG_RUN)
        )

    def has_time(self, wait: str, limit: int) -> bool:
        """Return whether less than `limit` ns have passed since the first call with the timer name `wait`.

        If time is left, the controller is scheduled to decide again when the limit is reached.
        """
        return self._wake_after(limit - self._stopwatch.elapsed(wait))

    def end_wait(self, wait: str) -> None:
        """Reset the timer named `wait`, so that the next call of `has_time` starts it from zero."""
        self._stopwatch.stop(wait)

    def awaits_upgrades(self, survey: Survey) -> bool:
        """Return whether to keep waiting for tasks that may be upgrading their data.

        By default, the wait ends after `TIMEOUT` without progress. If the user has given `--timeout`, the
        result is always True, because `enforce` ends the wait when the user's timeout has passed.
        """
        if self._deployment.timeout:  # `enforce` ends that wait
            return True
        ready = sum(survey.standings[step.id].ready for step in survey.upgrading)
        last_write = max(step.since_version for step in survey.steps)
        return self._wake_after(TIMEOUT - self._stopwatch.elapsed("upgrades", (last_write, ready)))

    def record_failures(self, survey: Survey) -> None:
        """Add a write to the plan for each failed step in `survey` whose failure is not yet stored."""
        for step in survey.having(Progress.FAILED):
            if step.state not in (StepState.FAILED, StepState.STUCK):
                self._plan.do(Fail(step, survey.standings[step.id]))

    def enforce(self, survey: Survey, waiting: Sequence[DeploymentStep]) -> None:
        """Add a failure to the plan for each step in `waiting` that keeps crashing or has timed out.

        Timeouts are suspended during a restore. Without `--timeout`, they are also suspended while a service
        may be upgrading its data or a one-off job is running.
        """
        # Any other service may only be waiting for the one whose data is restored or upgraded, or for a job.
        restoring = not held_by_restore(self._view).isdisjoint(step.name for step in waiting)
        upgrading = (bool(survey.upgrading) and not self._deployment.timeout) or self.awaits_jobs()
        if not survey.upgrading:
            self._stopwatch.stop("upgrades")
        if restoring or not waiting:
            self._stopwatch.stop("steps")
            return
        if upgrading:
            self._stopwatch.stop("steps")
        stalled_for = 0 if upgrading else self._time_without_progress(survey)
        # Likewise, a service may crash only because another one is still starting.
        starting = {step.name for step in waiting if _is_starting(survey.standings[step.id])}
        for step in waiting:
            standing = survey.standings[step.id]
            needed = {wait.name for wait in step.waits} if step.one_way and not step.migration else starting
            others_start = not starting.isdisjoint(needed)  # the others may be waiting for a job in turn
            is_excused = others_start or standing.upgrading or self._has_crashed_for_job(step)
            failure = "" if is_excused else self._crash_loop(standing)
            if not upgrading:
                failure = failure or self._missed_deadline(step, standing, stalled_for)
            elif standing.task is not None:
                self._stopwatch.stop(standing.task.id)
            if failure:
                self._plan.do(Fail(step, standing._replace(text=f"{step.object_kind} {step.name} {failure}")))
            elif standing.until:
                self._plan.wake(standing.until, MAX_PROBATION)

    def _time_without_progress(self, survey: Survey) -> int:
        last_write = max(self._deployment.version, *(step.since_version for step in survey.steps))
        ready = 0 if self._deployment.timeout else sum(each.ready for each in survey.standings.values())
        return self._stopwatch.elapsed("steps", (last_write, ready))

    def _has_crashed_for_job(self, step: DeploymentStep) -> bool:
        """Return whether the service may have crashed only because a one-off job had not finished yet.

        The result is True if the release has run one-off jobs, and the service has not crashed since the jobs
        finished (`excused_until`). It is False for a step that is itself a job.
        """
        if not self.excused_until or step.one_way:
            return False
        ended = (each for each in self._view.tasks_of_service(step.object_id) if each.status.state.terminal)
        last = max(ended, key=lambda task: task.created_version, default=None)
        return last is None or last.updated_at <= self.excused_until

    def _crash_loop(self, standing: Standing) -> str:
        if standing.crashes < MAX_CRASHES or not self._deployment.policy.stops_at_crash_loop:
            return ""
        detail = f": {standing.text}" if standing.task and standing.task.restarts.lacking else ""
        return f"does not start: a task has failed {MAX_CRASHES} times{detail}"

    def _missed_deadline(self, step: DeploymentStep, standing: Standing, stalled_for: int) -> str:
        if any(map(self._is_within_grace, stopping_tasks(self._view, step))):
            self._stopwatch.stop(f"step {step.id}")
            return ""
        limit = self._deployment.timeout or TIMEOUT + _configured_pauses(step)
        elapsed = min(stalled_for, self._stopwatch.elapsed(f"step {step.id}"))
        if (task := standing.task) and self._has_start_timeout(step, task):
            limit, elapsed = START_TIMEOUT, self._stopwatch.elapsed(task.id, (task.status.state,))
        if self._wake_after(limit - elapsed):
            return ""
        origin = "--timeout" if self._deployment.timeout else "the default limit; change it with --timeout"
        return f"is not ready after {limit / SECOND:.0f} s ({origin}): {standing.text}"

    def _has_start_timeout(self, step: DeploymentStep, task: Task) -> bool:
        if self._deployment.timeout or step.one_way:  # a job may have a server's image and health check
            return False
        replaces_working_task = self._deployment.policy.rolls_back and step.was_ready and step.changed
        return task.status.confined or (replaces_working_task and task.status.awaits_readiness)

    def _is_within_grace(self, task: Task) -> bool:
        """Return whether a stopping task is still within the time allowed for its stop.

        That time is twice the stop grace period, once for draining connections and once for exiting, plus a
        margin.
        """
        grace = stop_grace_period(task.spec.container_spec)
        return self.has_time(f"stop {task.id}", 2 * grace + _STOP_MARGIN)

    def _wake_after(self, left: int) -> bool:
        """Return whether any time is `left`, and if so schedule another decision in `left` ns."""
        if left > 0:
            self._plan.wake(self._now + left, left)
        return left > 0


def _configured_pauses(step: DeploymentStep) -> int:
    """Return the sum of the service's update delay, monitoring period and canary waiting time, in ns."""
    if step.service is None:
        return 0
    config = update_config(step.service.update_config)
    return config.delay + update_monitor(config) + release(step.service.labels).after


def _is_starting(standing: Standing) -> bool:
    task = standing.task
    if task is None or standing.crashes:
        return False
    return TaskState.ASSIGNED <= task.status.state < TaskState.RUNNING
