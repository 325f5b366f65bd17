"""Lets a restore finish although a service waits for something that only a person can fix.

A restore ends with a *final check*, a deployment that waits for the services to work. A service is *blocked*
if it waits for a node, for data or for a lost image, or if its update is paused. Its step is then stored as
failed but optional, so that the check does not wait for it.
"""

from collections.abc import Iterator, Sequence

from msgspec.structs import replace

from cluster.api.deployments import Progress
from cluster.objects import Deployment, DeploymentStep, Service
from cluster.objects.deployment import StepState
from cluster.seams import SECOND
from manager.controller.plan import Change
from manager.deployments.judging.deadlines import Deadlines
from manager.deployments.judging.survey import Survey
from manager.deployments.writes import Amend, Fail
from manager.store import View
from manager.store.tables import stack_of

REPORT_TIME = 10 * SECOND
"""How long the nodes get to reconnect after a restore and to report their data and tasks."""


def given_up(view: View, check: Deployment, survey: Survey, deadlines: Deadlines) -> Sequence[Change]:
    """Return the writes that stop a restore's final check from waiting for services that cannot become ready.

    The writes mark a service's step as failed in two cases:

    - For `REPORT_TIME`, the service has been blocked: it waits for a node, for data or for a lost image, or
      its update is paused.
    - The service's task waits for a dependency, and a step of the same stack has already failed.
    """
    running = survey.having(Progress.RUNNING)
    overdue = []
    for step in running:
        if not survey.standings[step.id].blocked:
            deadlines.end_wait(f"blocked {step.id}")
        elif not deadlines.has_time(f"blocked {step.id}", REPORT_TIME):
            overdue.append(step)
    if overdue:
        return list(_left_behind(view, check, survey, overdue))
    failed = {_stack_or_name(view, step) for step in survey.steps if step.state is StepState.FAILED}
    standings = (
        (step, survey.standings[step.id]) for step in running if _stack_or_name(view, step) in failed
    )
    return [
        Fail(step, standing._replace(text=f"service {step.name} is not ready: {standing.text}"))
        for step, standing in standings
        if standing.task is not None and standing.task.held
    ]


def _left_behind(
    view: View, check: Deployment, survey: Survey, blocked: Sequence[DeploymentStep]
) -> Iterator[Change]:
    """Yield the writes that let a restore's final check finish without the `blocked` steps' services.

    The `blocked` steps are marked as failed but optional. So are the other running or failed steps that only
    watch a service of the same stack, because those services may just be waiting for a blocked one. For the
    same reason, the stack's routes are no longer checked.

    The exception is a step with `gate` set, which stands for a job or for a service whose data was restored.
    Such steps wait only for each other, so they are marked only if a blocked step of their stack has `gate`
    set too.
    """
    stacks = {_stack_or_name(view, step) for step in blocked}
    wholly = {_stack_or_name(view, step) for step in blocked if step.gate}
    for step in survey.having(Progress.RUNNING, Progress.FAILED):
        if _stack_or_name(view, step) in (wholly if step.gate else stacks) and not step.changed:
            text = step.error or f"service {step.name} is not ready: {survey.standings[step.id].text}"
            yield Amend(replace(step, state=StepState.FAILED, error=text, optional=True), text)
    unjudged = {step.object_id for step in survey.steps if _stack_or_name(view, step) in stacks}
    routes = {id: state for id, state in check.routes.items() if id not in unjudged}
    yield Amend(replace(check, routes=routes), "leave the routes of blocked stacks unjudged")


def awaits_reports(check: Deployment, survey: Survey, deadlines: Deadlines) -> bool:
    """Return whether the final check after a cluster restore must still wait for the nodes' first reports.

    Until then, tasks may look ready only because the restored state says so. The wait lasts `REPORT_TIME`.
    """
    return (
        check.first
        and any(step.was_ready for step in survey.steps)
        and deadlines.has_time("reports", REPORT_TIME)
    )


def _stack_or_name(view: View, step: DeploymentStep) -> str:
    service = view.get(Service, step.object_id)
    return (stack_of(service) if service else "") or step.name
