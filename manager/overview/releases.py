"""The overview lists each stack's last releases, and has a problem for one that crashes or left it down."""

from collections.abc import Iterable, Iterator, Sequence

from msgspec.structs import replace

from cluster.objects import Deployment, DeploymentStep, Service
from cluster.objects.deployment import DeploymentStatus, StepKind, StepState
from manager.deployments.afterwards import RESTART_ADVICE, WATCHED, has_crashed, is_never_restarted
from manager.deployments.kinds.services import interference
from manager.deployments.releases import history, last_good, newest
from manager.deployments.report import row, serving
from manager.deployments.safe_defaults import takes_traffic
from manager.explain.formatting import many
from manager.orchestrator.jobs.job import is_job
from manager.orchestrator.snapshot import group
from manager.overview.problem import Problem
from manager.overview.rows import StackRow
from manager.store import View
from manager.store.tables import stack_of

_SHOWN = 5


def stack_rows(view: View, who: tuple[str, ...]) -> tuple[StackRow, ...]:
    """Return the stacks that have releases, for a caller who has the stacks `who`, or all."""
    names = {each.stack for each in view.all(Deployment) if not who or each.stack in who}
    return tuple(_stack_row(history(view, name)) for name in sorted(names))


def _stack_row(releases: Sequence[Deployment]) -> StackRow:
    good = last_good(releases)
    rows = tuple(replace(row(each), message="") for each in releases[:_SHOWN])
    return StackRow(name=releases[0].stack, releases=rows, rollback_to=good.number if good else 0)


def with_release_problems(
    view: View, stacks: Iterable[StackRow], of_services: Sequence[Problem], now: int
) -> list[Problem]:
    """Return the problems of releases before those of services.

    Where a service's own problem says that it is down, that one names the way back.
    """
    own: list[Problem] = []
    told = {each.key: each for each in of_services}
    for stack in stacks:
        status = stack.releases[0].status
        if status not in (DeploymentStatus.CRASHING, DeploymentStatus.FAILED):
            continue
        release = newest(view, stack.name)
        assert release is not None
        key, subject = f"release/{stack.name}", f"Release {release.number} of stack {stack.name}"
        services, advice = list(_services(view, release)), _way_back(stack)
        if status == DeploymentStatus.CRASHING:
            if crashing := [each for _, each in services if _crashes(view, release, each, now)]:
                text = f"{subject} began to crash soon after it was deployed: see {_named(crashing)}."
                advice += f" {RESTART_ADVICE}." if any(map(is_never_restarted, crashing)) else ""
                own.append(Problem(key, text, advice))
            continue
        untold = []
        for service in (each for step, each in services if _is_left_down(view, step, each, now)):
            if (problem := told.get(f"service/{service.id}")) is None or problem.expected:
                untold.append(service)
            else:
                told[problem.key] = problem._replace(
                    advice=f"{problem.advice} {subject} has failed. {advice}"
                )
        if untold:
            own.append(Problem(key, f"{subject} has failed, and left {_named(untold)} down.", advice))
    return [*own, *told.values()]


def _way_back(stack: StackRow) -> str:
    if not stack.rollback_to:
        return "There is no earlier good release: deploy a corrected one."
    return f"`shoal rollback --stack {stack.name}` returns to release {stack.rollback_to}."


def _named(services: Sequence[Service]) -> str:
    others = f" and {many(len(services) - 1, 'other')}" if services[1:] else ""
    return f"service {services[0].spec.name}{others}"


def _services(view: View, release: Deployment) -> Iterator[tuple[DeploymentStep, Service]]:
    for step in view.steps_of(release.id):
        service = view.get(Service, step.object_id) if step.object_kind is StepKind.SERVICE else None
        if service is not None and not is_job(service) and stack_of(service) == release.stack:
            yield step, service


def _crashes(view: View, release: Deployment, service: Service, now: int) -> bool:
    """Return whether a slot has crashed in this release, and has not run well for long since."""
    for slot in group(view.tasks_of_service(service.id)).values():
        crashed = [t for t in slot.tasks if has_crashed(t) and t.version > release.created_version]
        stays_down = not slot.newest.running and any(task in crashed for task in slot.tasks[-2:])
        if stays_down or any(now < task.updated_at + WATCHED for task in crashed):
            return True
    return False


def _is_left_down(view: View, step: DeploymentStep, service: Service, now: int) -> bool:
    """Return whether a service that takes traffic is as a failed step has written it, and takes none."""
    failed = step.state is not StepState.UNDONE and step.since > 0
    if not (failed and takes_traffic(service.spec)):
        return False
    tasks = serving(view, service, now)
    return tasks.running == 0 < tasks.wanted and not interference(view, step)
