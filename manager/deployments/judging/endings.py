"""Chooses the status with which a deployment ends or starts its rollback, and the message for it. Pure."""

from collections.abc import Iterable, Iterator, Sequence
from typing import NamedTuple

from msgspec.structs import replace

from cluster.api.deployments import Progress
from cluster.extensions.role import may_end
from cluster.objects import Deployment, DeploymentStep, Service, Task
from cluster.objects.deployment import DeploymentStatus, Stage, StepAction, StepKind, StepState
from cluster.seams import SECOND
from cluster.states import UpdateState
from manager.data.upgrades import has_data, has_new_image, replaced_volumes
from manager.deployments.judging.deadlines import TIMEOUT
from manager.deployments.judging.drains import is_moving
from manager.deployments.judging.ports import lost_ports
from manager.deployments.judging.rollback_exceptions import is_at_first_work
from manager.deployments.judging.routes import RouteFailure, Verdict, has_to_work, serving_task
from manager.deployments.judging.survey import Survey
from manager.deployments.kinds.services import interference, keeps_change
from manager.deployments.one_off_jobs import is_at_first_run, unexpected_end
from manager.deployments.releases import history, inherited
from manager.orchestrator.readiness import Readiness, readiness
from manager.store import View

_MAX_LISTED = 10
_ENDED = (
    DeploymentStatus.DEPLOYED,
    DeploymentStatus.FAILED,
    DeploymentStatus.CANCELLED,
    DeploymentStatus.ROLLED_BACK,
)


class Ending(NamedTuple):
    """A deployment's next status, with the message that explains it.

    `kept` names the services that a rollback leaves on the new version, and `failing` those that do not work.
    """

    status: DeploymentStatus
    message: str = ""
    kept: tuple[str, ...] = ()
    failing: tuple[str, ...] = ()


def after_failure(view: View, deployment: Deployment, failed: Sequence[DeploymentStep]) -> Ending | None:
    """Return the deployment's next status given its `failed` steps: ROLLING_BACK or FAILED.

    Return None if the deployment continues with its other steps.
    """
    reasons = _listed(step.error for step in failed)
    overtaken = any(step.object_kind is StepKind.SERVICE and interference(view, step) for step in failed)
    # A service that was broken before, and is left as it is, is no reason to take the others back.
    broken = any((step.changed or step.was_ready) and not _file_forbids_rollback(step) for step in failed)
    if deployment.policy.rolls_back and (overtaken or broken):
        return Ending(DeploymentStatus.ROLLING_BACK, reasons)
    refused = any(step.object_kind is StepKind.IMAGE or (step.changed and not step.since) for step in failed)
    return Ending(DeploymentStatus.FAILED, reasons) if overtaken or refused else None


def after_last_step(view: View, deployment: Deployment, survey: Survey, verdict: Verdict) -> Ending:
    """Return the next status and message of a deployment that has no step left to apply or to wait for."""
    blocked = [step for step in survey.steps if step.id in survey.blocked]
    failed, canaries = survey.having(Progress.FAILED), survey.having(Progress.CANARY)
    routes = verdict.failures
    failing = _names(route.step for route in routes)
    if canaries and not failed:
        texts = [f"service {step.name}: {survey.standings[step.id].text}" for step in canaries]
        after = (
            ["After you promote the canary, run the same command again to deploy the remaining services"]
            if blocked
            else []
        )
        return Ending(DeploymentStatus.CANARY, _listed([*texts, *after]))
    if not failed and not blocked:
        # These routes were already failing. That fails only a rollback, which was meant to repair them.
        is_failed_rollback = routes and deployment.policy.is_rollback
        status = DeploymentStatus.FAILED if is_failed_rollback else DeploymentStatus.DEPLOYED
        return Ending(
            status, _listed([*(route.text for route in routes), *verdict.warnings]), failing=failing
        )
    in_vain = (
        f"service {step.name} cannot be deployed, because it depends on a condition that can no longer be "
        f"met: it {survey.standings[step.id].text}"
        for step in blocked[:1]
    )
    reasons = _listed([step.error for step in failed] or in_vain)
    half_done = any(step.stage < Stage.CLEAN_UP for step in blocked)
    if deployment.policy.rolls_back and half_done and not any(map(_file_forbids_rollback, failed)):
        return Ending(DeploymentStatus.ROLLING_BACK, reasons)
    returned = failed and all(update_state(view, step) is UpdateState.ROLLBACK_COMPLETED for step in failed)
    status = DeploymentStatus.ROLLED_BACK if returned else DeploymentStatus.FAILED
    lines = [reasons, *_versions_left(survey), *_possible_jobs(view, deployment, survey)]
    return Ending(status, "\n".join(lines), failing=failing)


def _possible_jobs(view: View, deployment: Deployment, survey: Survey) -> Iterator[str]:
    """Yield at most one hint, which names the new services that may really be unfinished one-off jobs.

    Such a service is still on its first run. Another service may have failed only because it needs the job's
    work.
    """
    created = (step for step in survey.having(Progress.DONE) if step.action is StepAction.CREATE)
    services = filter(None, (view.get(Service, step.object_id) for step in created if deployment.safe))
    if names := [service.spec.name for service in services if is_at_first_run(view, service)]:
        yield (
            f"Still on its first run: {_listed(names, ', ')}. If that is a job whose work the failed service "
            "needs, let it finish and deploy the same files again"
        )


def during_upgrade(survey: Survey, upgrading: Sequence[DeploymentStep]) -> Ending:
    """Return the FAILED ending for a deployment that gives up waiting for services to upgrade their data.

    `upgrading` has the steps of those services. Nothing is rolled back, and the services are left running.
    """
    lines = [_listed(map(_left_running, upgrading)), *_versions_left(survey)]
    return Ending(DeploymentStatus.FAILED, "\n".join(lines), failing=_names(upgrading))


def after_rollback(
    view: View, deployment: Deployment, survey: Survey, routes: Sequence[RouteFailure], now: int
) -> Ending:
    """Return the final status of a deployment that has been rolled back as far as possible."""
    stuck = [step for step in survey.steps if step.state is StepState.STUCK]
    kept = [step for step in survey.steps if step.successor or (step.id in survey.kept and step.service)]
    broken = [each for each in routes if has_to_work(view, deployment, each.step)]
    errors = [*(step.error for step in stuck), *(route.text for route in broken)]
    faults = [f"The rollback also failed: {error}" for error in errors]
    faults += map(_left_running, survey.upgrading)
    left_broken = [
        step
        for step in kept
        if step.state is StepState.FAILED or update_state(view, step) is UpdateState.PAUSED
    ]
    faults += [
        (
            f"Not rolled back: service {step.name} has failed, but a service that stays on the new version "
            "may have upgraded its data"
        )
        for step in left_broken
    ]
    faults += [
        (
            f"Not rolled back: service {step.name} stays on the new version, because somebody else has "
            "changed it"
        )
        for step in survey.steps
        if step.id not in survey.kept and keeps_change(view, step)
    ]
    also = [
        f"Release {each.number} was still unfinished, so it is rolled back too"
        for each in inherited(history(view, deployment.stack), deployment)
    ]
    lines = [deployment.message, *also[:_MAX_LISTED], *faults[:_MAX_LISTED]]
    lines += _not_undone(view, deployment, survey, kept, stuck)
    failing = [step for step in stuck if step.before is not None] + left_broken
    failing += [step for step in survey.steps if step.was_ready and _is_down(view, step, now)]
    failing += [step for step, state in unproven(view, survey, now) if state.crashes or not state.works]
    failing += [route.step for route in routes]
    status = DeploymentStatus.FAILED if faults else _status_after_rollback(deployment, survey.steps)
    return Ending(status, "\n".join(lines), _names(kept), _names(e for e in failing if not e.follows))


def unproven(view: View, survey: Survey, now: int) -> Iterator[tuple[DeploymentStep, Readiness]]:
    """Yield each rolled-back service that was not ready before the deployment and is still not ready.

    Each result is the service's step and its current readiness.
    """
    for step in survey.steps:
        if step.state is not StepState.UNDONE or step.before is None or step.was_ready or step.had_ended:
            continue
        service = view.by_name(Service, step.name)
        if service is not None and not service.stopped:
            state = readiness(view, replace(service, update_status=None), now=now)
            if not state.met:
                yield step, state


def with_running_migrations(view: View, deployment: Deployment, ending: Ending) -> Ending:
    """Return the ending, with its message extended to name any migrations and jobs that are still running."""
    running = [
        step.name
        for step in (view.steps_of(deployment.id) if ending.status in _ENDED else ())
        if step.migration or (step.one_way and step.service and may_end(step.service.task_template))
        if not all(map(_is_over, view.tasks_of_service(step.object_id)))
    ]
    note = (
        f"\nStill running when the deployment ended: {_listed(running, ', ')}. Migrations and jobs are "
        "allowed to finish"
    )
    return ending._replace(message=(ending.message + note).lstrip()) if running else ending


def with_changed_behaviour(view: View, deployment: Deployment, ending: Ending) -> Ending:
    """Return the ending, with warnings added about services that no longer listen on a port or have exited.

    An exit is mentioned only if its code was 0, the deployment succeeded, and the stack uses the safe
    defaults. Such a service counts as complete, so the user would not otherwise notice that it has stopped.
    """
    has_succeeded = (
        ending.status in (DeploymentStatus.DEPLOYED, DeploymentStatus.CANARY) and not ending.failing
    )
    steps = view.steps_of(deployment.id) if has_succeeded and deployment.safe else ()
    ends = filter(None, (unexpected_end(view, step) for step in steps))
    notes = _listed([*lost_ports(view, deployment, has_succeeded=has_succeeded), *ends])
    return ending._replace(message="\n".join(filter(None, (ending.message, notes))))


def update_state(view: View, step: DeploymentStep) -> UpdateState | None:
    """Return the state of the rolling update of the step's service, or None if the step began no update."""
    service = view.get(Service, step.object_id) if step.action is StepAction.UPDATE else None
    return service.update_status.state if service and service.update_status else None


def _status_after_rollback(deployment: Deployment, steps: Sequence[DeploymentStep]) -> DeploymentStatus:
    if deployment.cancelled_by:
        return DeploymentStatus.CANCELLED
    if any(step.migration and step.state is StepState.FAILED for step in steps):
        return DeploymentStatus.FAILED
    undone = (step for step in steps if step.state is StepState.UNDONE)
    took_services_back = any(step.object_kind is StepKind.SERVICE or step.old_network for step in undone)
    return DeploymentStatus.ROLLED_BACK if took_services_back else DeploymentStatus.FAILED


def _not_undone(
    view: View,
    deployment: Deployment,
    survey: Survey,
    kept: Sequence[DeploymentStep],
    stuck: Sequence[DeploymentStep],
) -> Iterator[str]:
    returned = [s for s in survey.steps if s.state is StepState.UNDONE and s.before and has_new_image(s)]
    if names := _names(step for step in (*stuck, *returned) if has_data(view, step) and not step.upgrade):
        yield (
            f"Release {deployment.number} may have changed the data of {_listed(names, ', ')}. A rollback "
            "does not undo changes to data. If the failed version upgrades its data files, check them or "
            "restore a backup"
        )
    for step in survey.steps:
        volumes = _listed(replaced_volumes(view, step), ", ")
        if volumes and step.id in survey.kept:
            yield (
                f"Service {step.name} keeps using {volumes}, because the volumes that it used before this "
                "release lack its latest writes"
            )
        elif volumes and step.state is StepState.UNDONE:
            yield (
                f"Service {step.name} uses its previous data again. What it wrote during this release is "
                f"kept in {volumes}"
            )
    at_work = [step for step in kept if is_at_first_work(view, step)]
    if at_work:
        yield (
            f"Left running: {_listed(_names(at_work), ', ')}. A new service is not removed while it may be "
            "a one-off job, or may be setting up its data. To remove it, run `shoal service rm "
            f"{' '.join(_names(at_work)[:_MAX_LISTED])}`"
        )
    kept = [step for step in kept if step not in at_work]
    if kept and deployment.policy.is_rollback:
        yield (
            f"These services were rolled back to release {deployment.restores} and stay on it: "
            f"{_listed(_names(kept), ', ')}"
        )
    elif kept:
        yield (
            f"Kept on the new version: {_listed(_names(kept), ', ')}. "
            "The old version may not be able to read the data that the new one has written"
        )
    if names := _names(s for s in survey.steps if s.id in survey.kept and s.action is StepAction.REMOVE):
        yield (
            "Not recreated, because a service that stays on the new version uses the same data: "
            f"{_listed(names, ', ')}"
        )
    if jobs := _names(s for s in survey.steps if s.one_way and s.service and s.since and s.changed):
        yield (
            f"Not undone: the changes made by {_listed(jobs, ', ')}, because jobs and migrations cannot be "
            "rolled back"
        )


def _is_down(view: View, step: DeploymentStep, now: int) -> bool:
    service = view.get(Service, step.object_id)
    if service is None or step.one_way or serving_task(view, step) or is_moving(view, service):
        return False
    return not readiness(view, service, now=now).works


def _left_running(step: DeploymentStep) -> str:
    work = "upgrading" if has_new_image(step) else "working on"
    return (
        f"service {step.name} is not ready after {TIMEOUT // SECOND} s. It is left running because it may "
        f"be {work} its data. Once it is ready, run `shoal deploy` to complete the release"
    )


def _versions_left(survey: Survey) -> list[str]:
    """Return message lines that name the services which were updated, and those which were not.

    They describe the stack after a failure that is not rolled back.
    """
    ahead = [step.name for step in survey.having(Progress.DONE) if step.changed and step.service]
    unwritten = survey.having(Progress.PENDING)
    behind = [step.name for step in unwritten if step.changed and step.object_kind is StepKind.SERVICE]
    lists = {"Services on the new version": ahead, "Services not updated": behind}
    return [f"{text}: {_listed(names, ', ')}" for text, names in lists.items() if names]


def _file_forbids_rollback(step: DeploymentStep) -> bool:
    config = step.service.update_config if step.service and not (step.follows or step.upgrade) else None
    return config is not None and config.failure_action != "rollback"


def _is_over(task: Task) -> bool:
    return task.status.state.terminal or task.desired_state.stops


def _names(steps: Iterable[DeploymentStep]) -> tuple[str, ...]:
    return tuple(dict.fromkeys(step.name for step in steps))


def _listed(texts: Iterable[str], separator: str = "\n") -> str:
    distinct = list(dict.fromkeys(texts))
    more = [f"and {len(distinct) - _MAX_LISTED} more"] if len(distinct) > _MAX_LISTED else []
    return separator.join([*distinct[:_MAX_LISTED], *more])
