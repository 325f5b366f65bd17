"""Converts stored deployments to the form in which the API returns them. Works on any manager. Pure."""

import re
from collections.abc import Iterator

from msgspec.structs import replace

from cluster.api.deployments import ChangeReport, Progress, Release, Serving, StepReport
from cluster.objects import Deployment, DeploymentStep, Service
from cluster.objects.deployment import DeploymentStatus, RouteDoubt, RouteState, StepState, UpgradeState
from cluster.values.task_output import with_quote
from cluster.values.timestamps import rfc3339
from manager.data.overlap import finishing_notes
from manager.data.upgrades import has_new_image, steps_setting_up
from manager.deployments.context import Standing
from manager.deployments.database_upgrades import activity, closing_lines, is_before_upgrade, state_of
from manager.deployments.images.lost import services_without_image
from manager.deployments.judging.drains import is_moving
from manager.deployments.judging.repair_advice import repair_advice
from manager.deployments.judging.survey import backward, final_standing, forward
from manager.deployments.releases import inherited_steps, newest, services_of
from manager.deployments.restore_points.reporting import message_of, with_backup_step
from manager.failover.awaited import on_down_node
from manager.orchestrator.awaited_holds import awaited_hold
from manager.orchestrator.jobs.job import is_job
from manager.orchestrator.readiness import is_well, readiness
from manager.profile.service import takes_traffic
from manager.rbac.task_secrets import shown_to, team_of
from manager.rbac.visible import may_see
from manager.scheduler.why import Nodes
from manager.store import View

_NAME = re.compile(r"[\w-]+")


def row(deployment: Deployment) -> Release:
    """Return a release's summary for lists, without its steps."""
    return Release(
        stack=deployment.stack,
        number=deployment.number,
        status=deployment.status,
        active=deployment.status.active,
        message=message_of(deployment),
        created_at=rfc3339(deployment.created_at),
        ended_at=rfc3339(deployment.ended_at) if deployment.ended_at else "",
        user=deployment.user,
        commit=deployment.commit,
        subject=deployment.subject,
        restores=0 if deployment.status is DeploymentStatus.REVERTED else deployment.restores,
        backup=deployment.backup,
        rolls_back=deployment.policy.rolls_back,
        kept=list(deployment.kept),
        failing=list(deployment.failing),
        fault=deployment.fault if deployment.status.active else "",
    )


def listed(view: View, deployment: Deployment) -> Release:
    """Return a release's summary, plus what prevents a rollback to it: lost images or a database upgrade."""
    return replace(
        row(deployment),
        without_image=services_without_image(view, deployment),
        before_upgrade=is_before_upgrade(view, deployment),
    )


def report(view: View, deployment: Deployment, now: int) -> Release:
    """Return a release's full report: its steps' progress, repair advice, and which services take traffic."""
    steps, status = view.steps_of(deployment.id), deployment.status
    is_newest = newest(view, deployment.stack) == deployment
    try:
        standings = _standings(view, deployment, now, is_newest=is_newest)
    except Exception:
        if not (status.active or deployment.fault):
            raise
        # The deployer makes the same survey and reports the bug. Clients must still follow and cancel.
        standings = {}
    for step in steps_setting_up(view, deployment):
        standings[step.id] = standings.get(step.id, Standing(Progress.RUNNING))._replace(upgrading=True)
    for step in steps if status.active else ():
        if doubt := deployment.doubted.get(step.object_id):
            text = "waits for its route to answer without server errors"
            standings[step.id] = Standing(Progress.RUNNING, text, upgrading=doubt is RouteDoubt.UPGRADING)
    for step in steps if status.active and deployment.upgrades else ():
        if text := activity(view, step):
            standings[step.id] = Standing(Progress.RUNNING, text)
    steps = [*steps, *(step for step in inherited_steps(view, deployment) if step.state is StepState.STUCK)]
    public = [
        each for each in services_of(view, deployment.stack) if takes_traffic(each.spec) and not is_job(each)
    ]
    has_just_ended = is_newest and not status.active
    finishing = finishing_notes(view, services_of(view, deployment.stack)) if has_just_ended else ()
    known = {
        step.id: _with_check_output(view, standings.get(step.id) or final_standing(step)) for step in steps
    }
    reports = list(_with_holds(view, steps, known, now))
    return replace(
        listed(view, deployment),
        warnings=list(deployment.warnings),
        finishing=[*finishing, *(closing_lines(view, deployment) if has_just_ended else ())],
        way_out=repair_advice(view, deployment),
        steps=with_backup_step(view, deployment, reports, now),
        serving=[
            replace(serving(view, each, now), answered=_has_answered(deployment, each)) for each in public
        ],
        stopped=[each.spec.name for each in public if each.stopped],
        moving=[each.spec.name for each in public if is_moving(view, each)],
    )


def _with_holds(
    view: View, steps: list[DeploymentStep], standings: dict[str, Standing], now: int
) -> Iterator[StepReport]:
    """Yield a report for each step, including any *hold*: the data guard's reason to keep a task waiting.

    The data guard keeps a task from starting where that would endanger its service's data. The waiting task
    may belong to the step's own service, or to a dependency that the step waits for.
    """
    nodes = Nodes(view)
    # A change that is still to come may end its service's hold.
    to_come = [
        each.name for each in steps if each.changed and standings[each.id].progress is Progress.PENDING
    ]
    for step in steps:
        standing = standings[step.id]
        hold = nodes.report(standing.task, now)
        waits = (
            standing.task.held if standing.task else standing.progress is Progress.PENDING and standing.text
        )
        if waits and step.service and (hold := awaited_hold(view, nodes, step.service, now, to_come)):
            standing = standing._replace(text=f"{standing.text}; {hold.why}")
        yield replace(step_report(step, standing), hold=hold)


def _standings(view: View, deployment: Deployment, now: int, *, is_newest: bool) -> dict[str, Standing]:
    """Compute the current progress of a deployment's steps from the cluster's state, by step id.

    The result has:

    - All steps, if the deployment is running or rolling back.
    - All steps, if it is the stack's newest deployment and waits for a canary.
    - Only the skipped optional steps, if it is the newest and has otherwise ended.
    - No steps for an older deployment, because their stored states suffice.
    """
    status = deployment.status
    if status is DeploymentStatus.ROLLING_BACK:
        return backward(view, deployment, now).standings
    if status is DeploymentStatus.RUNNING or (is_newest and status is DeploymentStatus.CANARY):
        return forward(view, deployment, now).standings
    if is_newest and any(step.optional for step in view.steps_of(deployment.id)):
        surveyed = forward(view, deployment, now).standings  # an optional migration's failure is not stored
        return {id: each for id, each in surveyed.items() if each.progress is Progress.SKIPPED}
    return {}


def _has_answered(deployment: Deployment, service: Service) -> bool:
    worked = deployment.routes.get(service.id) is RouteState.WORKING
    return worked and service.spec.name not in deployment.failing


def _with_check_output(view: View, standing: Standing) -> Standing:
    """Return a step's progress with the output that its task has reported (`status.quote`) added to the text.

    An example is the output of a failing health check. Output that the stack's team may not read is left out.
    The progress of a failed step is returned unchanged.
    """
    task = standing.task
    if task is None or not task.status.quote or standing.progress is Progress.FAILED:
        return standing
    quote = shown_to(view, team_of(view, task), task).status.quote
    return standing._replace(text=with_quote(standing.text, quote))


def within(view: View, release: Release, deployment: Deployment, stacks: tuple[str, ...]) -> Release:
    """Return the report `release`, redacted for a team that has access only to `stacks`.

    A release can update services of other stacks that share its secrets. The steps of services that the team
    may not see are removed, and the names of those services are masked. The cause of a failed backup is
    removed too. An empty `stacks` means no restriction.
    """
    steps = (*view.steps_of(deployment.id), *inherited_steps(view, deployment)) if stacks else ()
    hidden = {step.name for step in steps if step.before is not None and not may_see(step.before, stacks)}
    if stacks:
        release = replace(release, message=message_of(deployment, for_team=True))
    if not hidden:
        return release

    def masked(text: str) -> str:
        return _NAME.sub(lambda name: "(of another stack)" if name[0] in hidden else name[0], text)

    return replace(
        release,
        message=masked(release.message),
        way_out=list(map(masked, release.way_out)),
        warnings=[each for each in release.warnings if masked(each) == each],
        steps=[
            replace(each, message=masked(each.message)) for each in release.steps if each.name not in hidden
        ],
    )


def step_report(step: DeploymentStep, standing: Standing) -> StepReport:
    """Convert a step and its progress to the API form.

    Specs are omitted, because they contain the values of environment variables, which may be secret.
    """
    failed = standing.progress is Progress.FAILED
    has_written = step.since > 0 and state_of(step) is not UpgradeState.RETURNED
    return StepReport(
        kind=step.object_kind,
        name=step.name,
        action=step.action,
        progress=standing.progress,
        id=step.object_id,
        message="" if failed else standing.text,
        error=step.error or (standing.text if failed else ""),
        task=step.task_id,
        node=step.node,
        task_error=step.task_error,
        image=step.service.task_template.image if step.service else "",
        migration=step.migration,
        follows=step.follows,
        upgrading=standing.upgrading,
        no_old_image=standing.upgrading and not has_new_image(step),
        written=has_written or (not step.changed and step.state is not StepState.PENDING),
        changes=[
            ChangeReport(field=c.field, how=c.how, key=c.key, old=c.old, new=c.new, by_hand=c.by_hand)
            for c in step.changes
        ],
    )


def serving(view: View, service: Service, now: int) -> Serving:
    """Return how many replicas of a service are running and able to take traffic, and how many are wanted."""
    tasks = view.tasks_of_service(service.id)
    slots = {
        task.slot_key
        for task in tasks
        if task.running and is_well(view, task) and not task.status.confined and not on_down_node(view, task)
    }
    return Serving(
        service=service.spec.name, running=len(slots), wanted=readiness(view, service, now=now).wanted
    )
