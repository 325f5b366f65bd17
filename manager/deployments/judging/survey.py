"""Computes the progress of every step of a deployment, and which steps can be applied or undone now. Pure."""

from collections.abc import Sequence
from dataclasses import dataclass, field

from msgspec.structs import replace

from cluster.api.deployments import Progress
from cluster.extensions.depends_on import HEALTHY, STARTED
from cluster.objects import Deployment, DeploymentStep, Service, Task
from cluster.objects.deployment import Stage, StepAction, StepKind, StepState, Wait
from cluster.states import TaskState
from cluster.values.stack_label import DEFAULTS
from manager.data.upgrades import upgrading_task
from manager.deployments.context import DONE, Standing
from manager.deployments.judging.rollback_exceptions import rollback_exceptions
from manager.deployments.releases import history, inherited
from manager.deployments.steps import kind_of
from manager.failover.awaited import on_down_node
from manager.orchestrator.readiness import READY, readiness
from manager.profile.service import takes_traffic
from manager.store import View
from manager.task_versions import dirty

_OVER = (Progress.DONE, Progress.SKIPPED)
_HALTED = (Progress.FAILED, Progress.CANARY)
_VERBS = {"service_started": "start", "service_healthy": "be healthy", READY: "be ready"}


@dataclass
class Survey:
    """The progress of all steps of a deployment at one moment.

    `standings` is keyed by step id. `due` has the steps to apply now, or to undo now if `goes_back` is true.
    `blocked` has the ids of pending steps that cannot proceed, because they wait for a failed step or a
    canary.
    """

    steps: Sequence[DeploymentStep]
    standings: dict[str, Standing] = field(default_factory=dict)
    due: list[DeploymentStep] = field(default_factory=list)
    blocked: set[str] = field(default_factory=set)
    goes_back: bool = False
    kept: set[str] = field(default_factory=set)
    """The ids of the steps that the automatic rollback does not undo."""
    amended: Sequence[DeploymentStep] = ()
    """Edited steps that the automatic rollback must store before it undoes anything more."""

    @property
    def upgrading(self) -> list[DeploymentStep]:
        """Return the steps that wait for a task which may be upgrading its data."""
        return [step for step in self.steps if self.standings[step.id].upgrading]

    def having(self, *progress: Progress) -> list[DeploymentStep]:
        """Return the steps whose progress is one of the given values."""
        return [step for step in self.steps if self.standings[step.id].progress in progress]


def stored_standing(step: DeploymentStep) -> Standing | None:
    """Return a FAILED standing if the step is stored as failed or stuck, or else None."""
    failed = step.state in (StepState.FAILED, StepState.STUCK)
    return Standing(Progress.FAILED, step.error) if failed else None


def forward(view: View, deployment: Deployment, now: int) -> Survey:
    """Return the progress of each step of a deployment that is being applied, and the steps to apply next."""
    survey = Survey(view.steps_of(deployment.id))
    for step in survey.steps:
        standing = stored_standing(step) or kind_of(step).standing(view, step, now)
        may_be_taken_back = deployment.policy.rolls_back and standing.progress is Progress.RUNNING
        if may_be_taken_back and (task := upgrading_task(view, step)):
            standing = _upgrading(standing, task)
        waiting = step.state is StepState.PENDING and standing.progress is not Progress.FAILED
        survey.standings[step.id] = Standing(Progress.PENDING) if waiting else standing
    stage, holders = _open_stage(survey)
    halted = any(survey.standings[each.id].progress in _HALTED for each in holders)
    latest: dict[str, DeploymentStep] = {}
    for step in survey.steps:
        if survey.standings[step.id].progress is Progress.PENDING:
            if step.stage > stage:
                why, dead = f"waits for {holders[0].object_kind} {holders[0].name}", halted
                dead |= any(each.id in survey.blocked for each in holders)
            else:
                why, dead = _awaited(view, survey, step, latest)
            survey.standings[step.id] = Standing(Progress.PENDING, why)
            if dead:
                survey.blocked.add(step.id)
            elif not why:
                survey.due.append(step)
        if step.object_kind is StepKind.SERVICE:
            latest[step.name] = step
    return survey


def _upgrading(standing: Standing, task: Task) -> Standing:
    return standing._replace(progress=Progress.RUNNING, task=task, upgrading=True)


def _open_stage(survey: Survey) -> tuple[Stage, list[DeploymentStep]]:
    """Return a pair: the latest stage that may run now, and the steps that keep the next one from starting.

    A deployment's steps are grouped into ordered stages (`Stage`). Once a step has been applied, the result
    is never a stage before that step's. The clean-up stage starts only when all other steps are done.
    """
    begun = max((step.stage for step in survey.steps if step.since), default=Stage.PULL)
    holders: dict[Stage, list[DeploymentStep]] = {}
    for step in survey.steps:
        progress = survey.standings[step.id].progress
        unwritten = progress is Progress.PENDING or (
            step.state is StepState.FAILED and not step.since and step.changed
        )
        if progress in _OVER or step.stage is Stage.CLEAN_UP:
            continue
        if step.gate or unwritten:
            holders.setdefault(max(step.stage, begun), []).append(step)
        elif begun < Stage.CLEAN_UP:
            holders.setdefault(Stage.UPDATE, []).append(step)
    stage = min(holders, default=Stage.CLEAN_UP)
    return stage, holders.get(stage, [])


def _awaited(
    view: View, survey: Survey, step: DeploymentStep, latest: dict[str, DeploymentStep]
) -> tuple[str, bool]:
    """Return a text that says what a pending step waits for, and whether the step is blocked.

    The text is "" if the step can be applied now. A step is blocked if waiting cannot help, as when it
    depends on a failed step or on a canary. `latest` maps each service's name to its last step that comes
    before `step`.
    """
    removal = latest.get(step.name) if step.object_kind is StepKind.SERVICE else None
    if removal is not None and (progress := survey.standings[removal.id].progress) is not Progress.DONE:
        return "waits for its old tasks to stop", progress in _HALTED or removal.id in survey.blocked
    if step.no_start or step.upgrade:  # an upgrade comes before all other services
        return "", False
    waits = (_effective_wait(view, step, wait) for wait in step.waits)
    unmet = [each for wait in waits if (each := _unmet(view, survey, wait, latest.get(wait.name)))]
    if not unmet and step.one_way and step.changed:
        unmet = [(f"waits for the old tasks of {name} to stop", False) for name in _still_old(view, step)]
    return max(unmet, key=lambda each: each[1], default=("", False))


def _still_old(view: View, job: DeploymentStep) -> list[str]:
    """Return the names of a job's dependencies that are being updated and still have old tasks running.

    The job waits for those tasks to stop, because it runs only once and must not reach an old version.
    """
    services = filter(None, (view.by_name(Service, wait.name) for wait in job.waits))
    return [
        service.spec.name
        for service in services
        if service.updating and DEFAULTS in (service.spec.labels or ())
        if any(
            task.status.state is TaskState.RUNNING and not task.status.finishing and task.one_off is None
            for task in view.tasks_of_service(service.id)
            if dirty(service, task, None) and not on_down_node(view, task)
        )
    ]


def _effective_wait(view: View, step: DeploymentStep, wait: Wait) -> Wait:
    """Return the `depends_on` entry `wait`, tightened from "started" to "healthy" where that is needed.

    The condition is tightened if all of these hold:

    - The dependency is being updated, and still runs old tasks.
    - `step` updates a working service that takes traffic.
    - The stack has the safe defaults.

    The reason is that the dependency's new tasks get no connections until they are healthy. If the step's
    service were updated sooner, it would reach the dependency's old version, which may use another port.
    """
    spec, other = step.service, view.by_name(Service, wait.name)
    if wait.condition != STARTED or spec is None or other is None or not other.updating:
        return wait
    replaces_server = step.was_ready and step.changed and takes_traffic(spec)
    if not replaces_server or DEFAULTS not in (spec.labels or ()):
        return wait
    serving = (task for task in view.tasks_of_service(other.id) if task.running and task.one_off is None)
    return replace(wait, condition=HEALTHY) if any(dirty(other, task, None) for task in serving) else wait


def _unmet(view: View, survey: Survey, wait: Wait, other: DeploymentStep | None) -> tuple[str, bool] | None:
    if other is None:
        return None
    progress, service = survey.standings[other.id].progress, view.get(Service, other.object_id)
    text = f"waits for {wait.name} to {_VERBS.get(wait.condition, 'complete')}"
    if progress is Progress.PENDING:
        return text, other.id in survey.blocked
    if progress is Progress.CANARY:
        return text, True
    if wait.condition == READY and progress is not Progress.FAILED:  # only a restore's final check asks this
        return (text, False) if progress is Progress.RUNNING else None
    if progress is Progress.SKIPPED and wait.condition == STARTED and not other.migration:
        return None
    if progress not in (Progress.FAILED, Progress.SKIPPED) and service is not None:
        state = readiness(view, service, wait.condition)
        if not state.failed:
            return None if state.met else (text, False)
    return (text, True) if wait.required else None


def backward(view: View, deployment: Deployment, now: int) -> Survey:
    """Return the progress of each step of a deployment that is being rolled back, and the steps to undo next.

    All steps are undone in parallel, with three exceptions. A removed service is recreated only after the new
    services have stopped. A replaced network is recreated only after the services have their old specs. New
    networks, secrets and configs are removed last.

    If the deployment superseded unfinished releases, their steps are undone afterwards, newest release first.
    """
    releases = (deployment, *inherited(history(view, deployment.stack), deployment))
    all_steps = [step for release in releases for step in view.steps_of(release.id)]
    kept, upgrading, amended = rollback_exceptions(view, deployment, all_steps)
    survey = Survey((), goes_back=True, kept=kept, amended=amended)
    for release in releases:
        steps = view.steps_of(release.id)
        survey.steps = [*survey.steps, *steps]
        for step in steps:
            if task := upgrading.get(step.id):
                survey.standings[step.id] = _upgrading(kind_of(step).standing(view, step, now), task)
            else:
                survey.standings[step.id] = DONE if step.id in kept else _standing_back(view, step, now)
        if todo := [step for step in survey.having(Progress.UNDOING) if step.state is not StepState.UNDONE]:
            break
    busy = [*survey.having(Progress.UNDOING), *survey.upgrading]
    stopping = any(step.object_kind is StepKind.SERVICE and step.action is StepAction.CREATE for step in busy)
    changing = any(step.object_kind is StepKind.SERVICE for step in busy)
    for step in reversed(todo):
        if step.object_kind is StepKind.SERVICE:
            waits = stopping and step.action is StepAction.REMOVE
        elif step.action is StepAction.REPLACE:
            waits = bool(upgrading) or any(each.object_kind is StepKind.SERVICE for each in todo)
        else:
            waits = changing and step.action is StepAction.CREATE
        if not waits:
            survey.due.append(step)
    return survey


def _standing_back(view: View, step: DeploymentStep, now: int) -> Standing:
    if step.state is StepState.UNDONE:
        standing = kind_of(step).standing(view, step, now)
        progress = {Progress.DONE: Progress.UNDONE, Progress.RUNNING: Progress.UNDOING}
        return standing._replace(progress=progress.get(standing.progress, standing.progress))
    if step.state is not StepState.STUCK and kind_of(step).needs_undo(view, step):
        return Standing(Progress.UNDOING)
    return final_standing(step)


def final_standing(step: DeploymentStep) -> Standing:
    """Return a step's progress from its stored state alone, without looking at the cluster."""
    progress = {StepState.PENDING: Progress.PENDING, StepState.UNDONE: Progress.UNDONE}
    return stored_standing(step) or Standing(progress.get(step.state, Progress.DONE))
