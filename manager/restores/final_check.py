"""Plans and reports the final check: a deployment that tests whether services work after a restore. Pure.

The services must meet the same conditions as in any other deployment. The check has a step for each restored
service, each migration that runs again, and each dependent service. Its only changes are restarts of
dependent services. It continues after the restore's record is gone, so it blocks neither backups nor another
restore.
"""

from collections.abc import Collection, Iterator

import msgspec
from msgspec.structs import replace

from cluster.api.deployments import Progress
from cluster.api.restore import MigrationState
from cluster.ids import new_id
from cluster.objects import Deployment, DeploymentStep, Service
from cluster.objects.deployment import (
    DeploymentStatus,
    RouteState,
    StepAction,
    StepState,
    Wait,
    final_check_name,
    is_final_check,
)
from cluster.objects.restore import CLUSTER, Restore
from cluster.seams import Random
from cluster.values.task_output import with_quote
from manager.backup.recovery import Phase, recovery_of, ways_for
from manager.data.hold import HoldKind
from manager.deployments.judging.survey import forward
from manager.deployments.releases import history, newest
from manager.deployments.restarts import restarted
from manager.deployments.restored import migrations
from manager.deployments.restored.application import member_of, question_for, servers_of
from manager.dispatcher.queries.route_probes import has_watched_route
from manager.orchestrator.awaited_holds import awaited_hold
from manager.orchestrator.jobs.job import is_job, is_repeated
from manager.orchestrator.readiness import READY
from manager.orchestrator.updates.request_errors import proxies
from manager.planning.comparison import listed
from manager.scheduler.why import Nodes
from manager.store import View
from manager.store.tables import stack_of

_OUT_OF_REACH = (
    HoldKind.NODE_LOST,
    HoldKind.VOLUME_LOST,
    HoldKind.APART,
    HoldKind.MISSING,
    HoldKind.NO_SHARE,
)


class Ending(msgspec.Struct, frozen=True, kw_only=True):
    """The runner's message to the leader that it has carried out all steps, so the final check can begin.

    `run` identifies the runner's work on the restore, and `timeout` is the final check's deployment timeout.
    """

    run: str
    also: frozenset[str] = frozenset()
    """More services to check: the backup has their lost volumes, which the user has yet to restore."""
    timeout: int = 0


class Result(msgspec.Struct, kw_only=True):
    """The progress or outcome of a final check.

    While the check is `active`, only `activities` is filled in.
    """

    active: bool = False
    activities: list[str] = []
    errors: list[str] = []
    blocked: dict[str, str] = {}
    """{message: advice} for each restored service that waits for a node or for data."""
    lacking: list[str] = []
    """The messages in `blocked` that are about unreachable data, which another backup would not fix."""
    waiting: list[str] = []
    """Messages about waits that the restore did not cause: of dependent services, or for a lost image."""
    warnings: list[str] = []


class Planner:
    """Builds the final check of one restore. The result is in the attributes `deployment` and `steps`."""

    def __init__(
        self, view: View, restore: Restore, ending: Ending, caller: str, rng: Random, now: int
    ) -> None:
        self._view, self._rng, self._now, cluster = view, rng, now, view.cluster()
        self.deployment = Deployment(
            id=new_id(rng),
            stack=final_check_name(restore.run),
            number=1 + len(view.deployments_of(final_check_name(restore.run))),
            caller=caller,
            subject=restore.subject,
            backup=restore.backup,
            first=restore.subject == CLUSTER,
            generation=cluster.generation if cluster else 0,
            timeout=ending.timeout,
        )
        self.steps: list[DeploymentStep] = []
        self._warnings: list[str] = []
        self._routes: dict[str, RouteState] = {}
        names = {*ending.also, *(name for step in restore.steps for name in step.services)}
        if restore.subject == CLUSTER:
            names = {each.spec.name for each in view.all(Service)}
        self._add_jobs(restore, names)
        self._add_servers(restore, names)
        self.deployment = replace(self.deployment, warnings=tuple(self._warnings), routes=self._routes)

    def _add_jobs(self, restore: Restore, names: Collection[str]) -> None:
        reports = {each.name: each for each in migrations.reports(self._view, restore.steps)}
        for name in dict.fromkeys([*reports, *sorted(names)]):
            job, report = self._view.by_name(Service, name), reports.get(name)
            if job is None or not is_job(job):
                continue
            if report is not None and report.state is MigrationState.LEFT:
                self._warnings.append(migrations.left_text(name, report.reason))
            elif report is not None and is_repeated(job):
                self._add(
                    job, gate=True, migration=True, optional=not migrations.is_required(self._view, job)
                )
            elif recovery_of(self._view, job, self._now).phase is not Phase.FAILED:  # skip older failures
                self._add(job, gate=True)

    def _add_servers(self, restore: Restore, names: Collection[str]) -> None:
        view, question = self._view, question_for(restore.steps, names)
        servers = sorted(servers_of(view, names), key=lambda each: each.spec.name not in names)
        has_proxies = bool(proxies(view))
        for service in servers:
            member, is_watched = (
                member_of(view, service, question),
                has_proxies and has_watched_route(service.spec),
            )
            if is_watched:
                self._routes[service.id] = _route_before(view, service, needs_data=member.needs_data)
            if member.needs_restart and self._may_restart(service):
                needed = (each.spec.name for each in migrations.with_dependencies(view, service))
                self._add(
                    service,
                    action=StepAction.UPDATE,
                    state=StepState.PENDING,
                    service=restarted(service.spec),
                    before=replace(service, previous_spec=None, endpoint=None, update_status=None),
                    follows=True,
                    crashes=0,
                    waits=tuple(Wait(name=name, condition=READY) for name in needed if name in names),
                )
            elif member.needs_data or is_watched:
                self._add(service, gate=member.service in names, recorded=not member.needs_data)

    def _may_restart(self, service: Service) -> bool:
        """Return whether the check may restart a service.

        If the service's stack is being deployed, add a warning and return False. That deployment would treat
        the restart as a conflicting change to its service.
        """
        release, name = newest(self._view, stack_of(service)), service.spec.name
        if release is None or not release.status.active:
            return True
        self._warnings.append(
            f"service {name} was not restarted, because its stack is being deployed. {_restart_advice(name)}"
        )
        return False

    def _add(self, service: Service, /, **fields: object) -> None:
        state = recovery_of(self._view, service, self._now).state
        step = DeploymentStep(
            id=new_id(self._rng),
            deployment_id=self.deployment.id,
            stack=self.deployment.stack,
            position=len(self.steps),
            name=service.spec.name,
            object_id=service.id,
            state=StepState.APPLIED,
            was_ready=state.works and not is_job(service),
            crashes=state.crashes,
        )
        self.steps.append(replace(step, **fields))


def with_routes(view: View, release: Deployment) -> Deployment:
    """Return the deployment `release` with `routes` set, if it deploys the services of a restore.

    `routes` says, by service id, whether the service's HTTP route must work for the deployment to succeed
    (`_route_before`). Any other deployment is returned unchanged, and so is every deployment in a cluster
    without an HTTP proxy.
    """
    if not release.policy.is_restore or is_final_check(release.stack) or not proxies(view):
        return release
    services = filter(None, (view.get(Service, step.object_id) for step in view.steps_of(release.id)))
    watched = (each for each in services if has_watched_route(each.spec))
    return replace(release, routes={each.id: _route_before(view, each, needs_data=True) for each in watched})


def last_check(view: View) -> Deployment | None:
    """Return the most recent final check, or None. The deployer keeps a final check for a day."""
    checks = (each for each in view.all(Deployment) if is_final_check(each.stack))
    return max(checks, key=lambda each: each.created_version, default=None)


def _route_before(view: View, service: Service, *, needs_data: bool) -> RouteState:
    """Return WORKING if a service's HTTP route is required to work after the restore, and FAILING if not.

    The route is required to work if it worked in the last successful deployment that checked it. A route that
    failed even then may never answer the probe, whatever the data. If no successful deployment has checked
    the route, `needs_data` decides: the route is required to work if the service needs the restored data.
    """
    judged = (each for each in history(view, stack_of(service)) if service.id in each.routes)
    last = next((each for each in judged if each.status is DeploymentStatus.DEPLOYED), None)
    if last is None:
        return RouteState.WORKING if needs_data else RouteState.FAILING
    has_failed = service.spec.name in last.failing or last.routes[service.id] is RouteState.UNPROBED
    return RouteState.FAILING if has_failed else RouteState.WORKING


def result_of(view: View, check: Deployment, now: int) -> Result:
    """Return what a final check is doing now, or its errors and warnings if it has ended."""
    survey = forward(view, check, now)
    if check.status.active:
        return Result(active=True, activities=list(_activities(view, check, now)))
    result, failed = Result(warnings=list(check.warnings)), survey.having(Progress.FAILED, Progress.SKIPPED)
    services = filter(None, (view.get(Service, step.object_id) for step in failed))
    lacks_image = any(recovery_of(view, each, now).lacks_image for each in services)
    for step in failed:
        text = step.error or survey.standings[step.id].text
        if step.state is not StepState.FAILED:  # an optional migration, or a failure after the check
            result.warnings.append(f"{text}. {_advice(step)}")
        elif not step.optional:
            result.errors.append(f"{with_quote(text, step.task_error)}. {_advice(step)}")
        else:
            service = view.get(Service, step.object_id)
            ways = " ".join(ways_for(view, service, now) if service else ()).removesuffix(".")
            advice = ways or f"See `shoal service explain {step.name}`"
            if step.gate and not lacks_image:
                result.blocked[text] = advice
                result.lacking += [text] if service and _lacks_data(view, service, now) else []
            else:
                result.waiting.append(f"{text}. {advice}")
    jobs = {step.name for step in failed if step.migration and not step.optional}
    if names := [step.name for step in survey.steps if _lacks_migration(view, step, jobs)]:
        result.warnings.append(
            f"these services run on data that lacks the changes of {listed(sorted(jobs))}: {listed(names)}. "
            f"To stop them, run `shoal service scale {' '.join(f'{name}=0' for name in names)}`"
        )
    result.warnings += [
        f"service {step.name} was not restarted. {_restart_advice(step.name)}"
        for step in survey.having(Progress.PENDING)
    ]
    if check.status in (DeploymentStatus.DEPLOYED, DeploymentStatus.CRASHING):
        result.warnings += check.message.splitlines()
    elif not any(step.state is StepState.FAILED for step in failed):
        result.errors.append(check.message)
    return result


def _lacks_migration(view: View, step: DeploymentStep, failed: Collection[str]) -> bool:
    """Return whether a step's service depends on one of the `failed` migrations.

    A failed migration does not block a service that has run before, so that service now runs on data without
    the migration's changes.
    """
    if not failed or (service := view.get(Service, step.object_id)) is None or is_job(service):
        return False
    return any(each.spec.name in failed for each in migrations.with_dependencies(view, service))


def _lacks_data(view: View, service: Service, now: int) -> bool:
    """Return whether a service, or a dependency that it waits for, is blocked by unreachable data."""
    nodes, task = Nodes(view), recovery_of(view, service, now).state.task
    hold = awaited_hold(view, nodes, service.spec, now) if task and task.held else nodes.report(task, now)
    return hold is not None and hold.kind in _OUT_OF_REACH


def _activities(view: View, check: Deployment, now: int) -> Iterator[str]:
    steps = view.steps_of(check.id)
    yield from (f"running migration {step.name} on the restored data" for step in steps if step.migration)
    if names := sorted(step.name for step in steps if not (step.recorded or step.migration)):
        yield f"waiting for {listed(names)} to be ready"
    yield from (f"restarting {step.name}" for step in steps if step.since)
    routed = sorted(step.name for step in steps if step.object_id in check.routes)
    if routed and all(
        e.serves or e.progress is Progress.DONE for e in forward(view, check, now).standings.values()
    ):
        yield f"checking the routes of {listed(routed)}"


def _advice(step: DeploymentStep) -> str:
    logs = f"See `shoal service logs {step.name}`"
    if step.recorded:  # only its route was judged
        return f"{logs}. {_restart_advice(step.name)}"
    if not step.task_error and not step.migration:
        return f"See `shoal service explain {step.name}`"
    return f"{logs}. To run the service again, run `shoal service update --force {step.name}`"


def _restart_advice(name: str) -> str:
    return (
        "If the service migrates its database on startup, restart it with `shoal service update --force "
        f"{name}`"
    )
