"""Decides what an active deployment does next: apply steps, wait, start an automatic rollback, or end.

The package `judging` computes the progress of the steps, and has the rules for failures.
"""

from collections.abc import Sequence
from typing import NamedTuple

from msgspec.structs import replace

from cluster.api.deployments import Progress
from cluster.extensions.sidecar import owner_of
from cluster.objects import DeploymentStep, Service, Task
from cluster.objects.deployment import (
    DeploymentStatus,
    RouteDoubt,
    RouteState,
    Stage,
    StepAction,
    StepKind,
    StepState,
    UpgradeState,
    is_final_check,
)
from cluster.seams import SECOND
from cluster.states import UpdateState
from manager.controller.plan import Plan
from manager.deployments.context import Context, Standing
from manager.deployments.database_upgrades import state_of
from manager.deployments.judging import endings, restored
from manager.deployments.judging.deadlines import START_TIMEOUT, TIMEOUT, Deadlines
from manager.deployments.judging.endings import Ending
from manager.deployments.judging.routes import (
    RouteFailure,
    RouteWatch,
    Traffic,
    Verdict,
    serving_task,
    suspects,
)
from manager.deployments.judging.stopwatch import Stopwatch
from manager.deployments.judging.survey import Survey, backward, forward
from manager.deployments.kinds import pulls
from manager.deployments.writes import Amend, Fail, SetStatus, Write
from manager.orchestrator.readiness import readiness
from manager.store import View

LOG_TIME = 2 * SECOND
"""How long a rollback waits before it removes a new service that has failed.

Removing the service deletes its log, so clients need this time to fetch the log and show it.
"""
STORING_TIMEOUT = 120 * SECOND
UNPROVEN_WATCH = 10 * SECOND
"""How long a rollback waits for a service that was already unready before the deployment.

The wait is short because the service's old version may never become ready.
"""


class Term(NamedTuple):
    """What the current leader knows in memory only: the deployment's timers, and the results of HTTP probes.

    The name is Raft's word for one leader's time in office. `version` is the version of the cluster's state
    at which this manager became the leader.
    """

    stopwatch: Stopwatch
    version: int
    traffic: Traffic


def decide(view: View, context: Context, term: Term) -> Plan:
    """Return the next writes for an active deployment, including its new status if that changes."""
    deployment, decision = context.deployment, _Decision(view, context, term)
    if deployment.status is DeploymentStatus.STORING:
        ending = decision.await_storing()
    elif deployment.status is DeploymentStatus.ROLLING_BACK:
        ending = decision.roll_back()
    elif deployment.cancelled_by:
        ending = decision.cancel()
    else:
        ending = decision.roll_out()
    if ending is not None:
        ending = endings.with_changed_behaviour(view, deployment, ending)
        status, message, kept, failing = endings.with_running_migrations(view, deployment, ending)
        ended = replace(deployment, kept=kept, failing=failing, doubted={})
        decision.plan.do(SetStatus(ended, status, message, context.now))
    return decision.plan


def abandon(context: Context) -> Plan:
    """Return the write that marks a deployment as failed because it was active before a cluster recovery.

    The recovered state may be older than the deployment's real progress, so neither resuming nor undoing is
    safe.
    """
    plan = Plan()
    text = (
        "the saved state that was used to recover the cluster shows this deployment as unfinished. The "
        "deployment may have continued after the state was saved, so it is neither resumed nor rolled "
        "back. Check what its jobs did, then deploy again or roll back"
    )
    plan.do(SetStatus(context.deployment, DeploymentStatus.FAILED, text, context.now))
    return plan


class _Decision:
    """One decision about an active deployment.

    Each public method adds writes to `plan`. It returns the deployment's next status, or None if the status
    stays.
    """

    def __init__(self, view: View, context: Context, term: Term) -> None:
        self.plan = Plan()
        self._view, self._context, self._term, self._deployment = view, context, term, context.deployment
        self._deadlines = Deadlines(self.plan, view, context, term.stopwatch)
        self._routes = RouteWatch(view, context.deployment, term.stopwatch, term.traffic)

    def await_storing(self) -> Ending | None:
        begun_in_this_term = self._deployment.created_version > self._term.version
        if begun_in_this_term and self._deadlines.has_time("storing", STORING_TIMEOUT):
            return None
        return Ending(
            DeploymentStatus.FAILED,
            "the managers could not store the complete deployment. Nothing was changed: deploy again",
        )

    def cancel(self) -> Ending | None:
        deployment = self._deployment
        # A rollback keeps a service that runs its new image on data. Fail the awaited one, so it goes back.
        for step in self._view.steps_of(deployment.id):
            is_awaited = deployment.doubted.get(step.object_id) is RouteDoubt.UPGRADING
            if is_awaited and step.state is StepState.APPLIED:
                text = f"service {step.name} was still unavailable when the deployment was cancelled"
                self.plan.do(Fail(step, Standing(Progress.FAILED, text)))
        status = DeploymentStatus.ROLLING_BACK if deployment.policy.rolls_back else DeploymentStatus.CANCELLED
        return (
            None if self.plan.steps else Ending(status, f"{deployment.cancelled_by} cancelled the deployment")
        )

    def roll_out(self) -> Ending | None:
        view, deployment = self._view, self._deployment
        if self._routes.needs_baseline():
            if noted := self._routes.baseline():
                self.plan.do(Amend(noted, f"release {noted.number}: note its routes"))
            return None

        survey = forward(view, deployment, self._context.now)
        if is_final_check(deployment.stack):
            for change in restored.given_up(view, deployment, survey, self._deadlines):
                self.plan.do(change)
            if self.plan.steps or restored.awaits_reports(deployment, survey, self._deadlines):
                return None
        running, failed = survey.having(Progress.RUNNING), survey.having(Progress.FAILED)
        pending = [step for step in survey.having(Progress.PENDING) if step.id not in survey.blocked]
        self._deadlines.record_failures(survey)
        self._deadlines.enforce(survey, running or ([] if survey.due else pending))
        if self.plan.steps:  # failures are stored before anything follows from them
            return None
        if ending := endings.after_failure(view, deployment, failed):
            return ending
        if survey.upgrading and not self._deadlines.awaits_upgrades(survey):
            return endings.during_upgrade(survey, survey.upgrading)

        verdict = self._judge_routes(survey)
        if upgrading := [failure.step for failure in verdict.failures if failure.upgrading]:
            return endings.during_upgrade(survey, upgrading)
        self._blame(survey, verdict.failures)
        if not self.plan.steps:
            self._write_due_steps(survey, may_clean_up=not verdict.pending)
        self._note_doubts(verdict)
        if self.plan.steps or running or pending or verdict.pending or self._awaits_own_rollbacks(failed):
            return None
        return endings.after_last_step(view, deployment, survey, verdict)

    def roll_back(self) -> Ending | None:
        survey = backward(self._view, self._deployment, self._context.now)
        undoing = survey.having(Progress.UNDOING)
        undone = [step for step in undoing if step.state is StepState.UNDONE]
        self._deadlines.record_failures(survey)
        self._deadlines.enforce(survey, [*undone, *survey.upgrading])
        for step in survey.amended:
            self.plan.do(Amend(step, f"amend the way back of {step.object_kind} {step.name}"))
        if self.plan.steps:
            return None
        for step in survey.due:
            if not self._awaits_log_readers(step):
                self.plan.do(Write(self._context, step, back=True))

        has_written = any(step.since and step.object_kind is not StepKind.IMAGE for step in survey.steps)
        verdict = self._routes.verdict(survey) if has_written else Verdict()
        self._note_doubts(verdict)
        if survey.upgrading:  # the other steps may be waiting for that service
            waits = self._deadlines.awaits_upgrades(survey)
        else:
            waits = bool(undoing) or verdict.pending or self._watches_unproven(survey)
            waits = waits or self._awaits_kept_updates(survey) or self._awaits_sidecars(survey)
        if self.plan.steps or waits:
            return None
        return endings.after_rollback(
            self._view, self._deployment, survey, verdict.failures, self._context.now
        )

    def _judge_routes(self, survey: Survey) -> Verdict:
        """Return the verdict on the HTTP routes, but "pending" instead of failures while a one-off job runs.

        The job may be the cause of the errors. If all routes work, the verdict does not wait for the job.
        """
        until = self._deadlines.excused_until
        verdict = self._routes.verdict(survey, until if until <= self._context.now else 0)
        if verdict.failures and self._deadlines.awaits_jobs():
            doubted = {failure.step.object_id: RouteDoubt.ERRORS for failure in verdict.failures}
            return Verdict(pending=True, doubted=verdict.doubted | doubted)
        return verdict

    def _watches_unproven(self, survey: Survey) -> bool:
        states = (state for _, state in endings.unproven(self._view, survey, self._context.now))
        is_open = any(not state.crashes and not state.failed for state in states)
        return is_open and self._deadlines.has_time("unproven", UNPROVEN_WATCH)

    def _write_due_steps(self, survey: Survey, *, may_clean_up: bool) -> None:
        for step in survey.due:
            awaits_data = state_of(step) is UpgradeState.PLANNED
            if not awaits_data and (may_clean_up or step.stage is not Stage.CLEAN_UP):
                self.plan.do(Write(self._context, step))
        for step in survey.having(Progress.RUNNING):
            if step.object_kind is StepKind.IMAGE:
                for request in pulls.requests(self._view, self._context, step):
                    self.plan.do(request)

    def _blame(self, survey: Survey, failures: Sequence[RouteFailure]) -> None:
        """Fail the steps that are suspected of having broken an HTTP route.

        Only one route is considered: the first in `failures` that was not already failing before the
        deployment. `suspects` picks the steps. Where possible, a failed step names a task of its service that
        may have answered requests, so that clients can show the task's log.
        """
        before = self._deployment.routes
        broken = [each for each in failures if before[each.step.object_id] is not RouteState.FAILING]
        for step in suspects(self._view, broken[0].step, survey.steps) if broken else ():
            if task := _answering_task(self._view, step):
                task = replace(
                    task, status=replace(task.status, error="requests get server errors or no answer")
                )
            if step.state is StepState.APPLIED:
                self.plan.do(Fail(step, Standing(Progress.FAILED, broken[0].text, task)))

    def _note_doubts(self, verdict: Verdict) -> None:
        """Store which routes are delaying the deployment and why, so that any manager can report that."""
        if not self.plan.steps and verdict.doubted != self._deployment.doubted:
            noted = replace(self._deployment, doubted=verdict.doubted)
            self.plan.do(Amend(noted, f"release {noted.number}: note its doubted routes"))

    def _awaits_own_rollbacks(self, failed: Sequence[DeploymentStep]) -> bool:
        """Return whether to wait for failed services that `failure_action: rollback` is reverting.

        This applies only to a deployment that has no automatic rollback of the whole stack.
        """
        states = [endings.update_state(self._view, step) for step in failed]
        if self._deployment.policy.rolls_back or UpdateState.ROLLBACK_STARTED not in states:
            return False
        return self._deadlines.has_time("return", self._deployment.timeout or TIMEOUT)

    def _awaits_kept_updates(self, survey: Survey) -> bool:
        """Return whether the rollback must wait for the update of a service that it has not reverted.

        `survey.kept` has the steps that the rollback leaves on their new version. The rollback waits, for a
        limited time, if one of these services has a failed (paused) update while another is still updating.
        The failed service may be kept only for the sake of the updating one, and both are rolled back if the
        second update fails too.
        """
        states = {endings.update_state(self._view, step) for step in survey.steps if step.id in survey.kept}
        is_undecided = {UpdateState.PAUSED, UpdateState.UPDATING} <= states
        return is_undecided and self._deadlines.has_time("kept", START_TIMEOUT)

    def _awaits_sidecars(self, survey: Survey) -> bool:
        """Return whether the rollback must still wait for sidecars that worked before to be ready again.

        A sidecar is a service whose tasks run beside those of an owner service. Rolling back the owner also
        restarts its sidecars, even unchanged ones. The wait has a time limit.
        """
        steps = (step for step in survey.steps if step.was_ready and not step.one_way)
        services = filter(None, (self._view.get(Service, step.object_id) for step in steps))
        sidecars = (each for each in services if owner_of(each.spec.labels))
        states = (readiness(self._view, each, now=self._context.now) for each in sidecars)
        is_open = any(not (state.works or state.crashes or state.failed) for state in states)
        return is_open and self._deadlines.has_time("sidecars", START_TIMEOUT)

    def _awaits_log_readers(self, step: DeploymentStep) -> bool:
        loses_log = step.task_id and step.object_kind is StepKind.SERVICE and step.action is StepAction.CREATE
        return bool(loses_log) and self._deadlines.has_time(f"log {step.id}", LOG_TIME)


def _answering_task(view: View, step: DeploymentStep) -> Task | None:
    """Return the service's newest serving task, or None if there is none or it listens on no port."""
    task = serving_task(view, step)
    served = task.status.served if task else None
    return None if served is not None and not served.ports else task
