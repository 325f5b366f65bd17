"""A release and its rollback are judged by the answers of the stack's HTTP routes.

Before its first write, a deployment notes which routes work. It watches them from when all its tasks are
ready, while these are on probation anyway. So the errors of a gap don't count, and a good release takes no
longer. Where visitors send too few requests, probes stand in for them.
"""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from typing import NamedTuple

from cluster.api.deployments import Progress
from cluster.extensions.http import HTTP1, http_routes
from cluster.objects import Deployment, DeploymentStep, Service, Task
from cluster.objects.deployment import DeploymentStatus, RouteDoubt, RouteState, Stage, StepKind
from cluster.protocol.usage import NO_ANSWER, Probe, RequestUsage
from cluster.seams import MILLISECOND, SECOND
from cluster.volumes.task_data import data_of_spec
from manager.data.upgrades import has_data, is_built, is_database, may_upgrade_while_listening
from manager.deployments.judging.deadlines import START_TIMEOUT, TIMEOUT, stopping_tasks
from manager.deployments.judging.stopwatch import Stopwatch
from manager.deployments.judging.survey import Survey
from manager.deployments.releases import history
from manager.deployments.safe_defaults import takes_traffic
from manager.dispatcher.queries.answers import Answers
from manager.failover.awaited import on_down_node
from manager.orchestrator.updates.request_errors import mostly_fail, proxies
from manager.store import View

ENOUGH_REQUESTS = 5
"""A route is judged by this many of its latest requests. With fewer, it is probed too."""
MIN_ERRORS = 3
MIN_WATCH = 3 * SECOND
ERROR_TIMEOUT = 10 * SECOND
"""A route fails once it has answered mostly with errors for this long. Programs need time to reconnect."""
_FIRST_PROBE_TIMEOUT = 3 * SECOND
_UNAVAILABLE = (502, 503, 504)
"""A server gives these answers while it, or the program behind it, still starts."""


@dataclass
class Traffic:
    """A decision reads the `answers` known at the time `now`, and leaves here what to ask the nodes next."""

    answers: Mapping[str, Answers]
    now: int
    probes: dict[str, Probe] = field(default_factory=dict)
    next_look: int = 0
    """The decision wants new answers after this many ns; 0: it wants none."""


class RouteFailure(NamedTuple):
    """The route of a step's service keeps answering with errors."""

    step: DeploymentStep
    text: str
    upgrading: bool = False


class Verdict(NamedTuple):
    """`pending`: some route has to be watched for longer."""

    pending: bool = False
    failures: Sequence[RouteFailure] = ()
    doubted: dict[str, RouteDoubt] = {}


class RouteWatch:
    """This looks at a deployment's routes in one decision."""

    def __init__(self, view: View, deployment: Deployment, stopwatch: Stopwatch, traffic: Traffic) -> None:
        self._view, self._deployment, self._stopwatch, self._traffic = view, deployment, stopwatch, traffic

    def needs_baseline(self) -> bool:
        """Return whether the deployment has routes to watch, and has yet to note which of them work."""
        if not self._deployment.rolls_back or self._deployment.routes:
            return False
        steps = self._view.steps_of(self._deployment.id)
        return any(s.changed for s in steps) and any(map(_is_watched, steps)) and bool(proxies(self._view))

    def baseline(self) -> dict[str, RouteState] | None:
        """Return the state of each route by its service's id, or None while a probe is awaited."""
        elapsed = self._stopwatch.elapsed("baseline")
        last_release = max(each.ended_at for each in history(self._view, self._deployment.stack))
        self._traffic.next_look = 50 * MILLISECOND
        states = {}
        for step in filter(_is_watched, self._view.steps_of(self._deployment.id)):
            answers = self._traffic.answers.get(step.object_id, Answers())
            probes = answers.since(self._traffic.now - elapsed).probes
            if not probes and elapsed < _FIRST_PROBE_TIMEOUT:
                self._probe(step)
            requests = answers.latest(ENOUGH_REQUESTS, heard_after=last_release)
            states[step.object_id] = _state_before(step, requests, probes[-1][1] if probes else NO_ANSWER)
        return None if self._traffic.probes else states

    def verdict(self, survey: Survey) -> Verdict:
        """Judge the routes by their answers since all tasks are ready."""
        deployment = self._deployment
        if not deployment.routes:
            return Verdict()
        watch = f"routes {deployment.status}"
        if not all(_has_settled(self._view, survey, step) for step in survey.steps):
            self._stopwatch.stop(watch)
            return Verdict()
        watched_for = self._stopwatch.elapsed(watch)
        self._traffic.next_look = 500 * MILLISECOND
        verdicts = [
            self._judge(step, watched_for)
            for step in self._view.steps_of(deployment.id)
            if step.object_id in deployment.routes and serving_task(self._view, step)
        ]
        failures = [failure for verdict in verdicts for failure in verdict.failures]
        doubted = {id: doubt for verdict in verdicts for id, doubt in verdict.doubted.items()}
        return Verdict(any(verdict.pending for verdict in verdicts), failures, doubted)

    def _judge(self, step: DeploymentStep, watched_for: int) -> Verdict:
        state = self._deployment.routes[step.object_id]
        answers = self._traffic.answers.get(step.object_id, Answers()).since(self._traffic.now - watched_for)
        requests = answers.latest(ENOUGH_REQUESTS)
        statuses = [status for _, status in answers.probes[-MIN_ERRORS:]]
        last_status = statuses[-1] if statuses else NO_ANSWER
        goes_by_probes = requests.requests < ENOUGH_REQUESTS and state is not RouteState.UNPROBED
        if goes_by_probes or mostly_fail(requests):
            self._probe(step)
        probe_fails = last_status >= 500 or (last_status == NO_ANSWER and state is RouteState.WORKING)
        requests_fail = mostly_fail(requests) and not _has_recovered(answers)
        wait = f"errors {step.id}"
        if not requests_fail and not (goes_by_probes and probe_fails):
            self._stopwatch.stop(wait)
            return Verdict(pending=watched_for < MIN_WATCH)

        limit, upgrading = self._error_limit(step, unavailable=any(each in _UNAVAILABLE for each in statuses))
        if (doubted_for := min(watched_for, self._stopwatch.elapsed(wait))) < limit:
            doubt = RouteDoubt.UPGRADING if upgrading else RouteDoubt.ERRORS
            return Verdict(pending=True, doubted={step.object_id: doubt} if doubted_for >= MIN_WATCH else {})
        if requests_fail and requests.failed >= MIN_ERRORS:
            evidence = f"{requests.failed} of its last {requests.requests} requests have failed"
        elif goes_by_probes and sum(status >= 500 for status in statuses) >= MIN_ERRORS:
            evidence = f"Shoal's own GET requests get status {last_status}"
        else:
            return Verdict()
        text = f"the route of service {step.name} answers with server errors (5xx): {evidence}"
        return Verdict(failures=[RouteFailure(step, text, upgrading)])

    def _error_limit(self, step: DeploymentStep, *, unavailable: bool) -> tuple[int, bool]:
        """Return how long a route may answer with errors, and whether its service may be upgrading data."""
        deployment = self._deployment
        if not unavailable or deployment.routes[step.object_id] is RouteState.FAILING:
            return ERROR_TIMEOUT, False
        if deployment.timeout:
            return deployment.timeout, False
        goes_forward = deployment.status is DeploymentStatus.RUNNING
        if goes_forward and may_upgrade_while_listening(step) and has_data(self._view, step):
            return TIMEOUT, True
        return START_TIMEOUT, False

    def _probe(self, step: DeploymentStep) -> None:
        """Ask for a probe of the service's first route that takes plain HTTP requests, if a task serves."""
        service, task = self._view.get(Service, step.object_id), serving_task(self._view, step)
        routes = http_routes(service.spec) if service else ()
        route = next((e for e in routes if e.hosts and e.protocol == HTTP1 and not e.redirect), None)
        if route is not None and task is not None:
            self._traffic.probes[step.object_id] = Probe(
                node_id=task.node_id,
                task_id=task.id,
                port=route.port,
                host=route.hosts[0].replace("*", "www"),
                path="/" if route.strip_prefix else route.path,
                scheme="https" if route.tls else "http",
            )


def serving_task(view: View, step: DeploymentStep) -> Task | None:
    """Return the newest task of a step's service that takes traffic."""
    tasks = view.tasks_of_service(step.object_id)
    serving = (task for task in tasks if task.running and task.status.fit and not on_down_node(view, task))
    return max(serving, key=lambda task: task.created_version, default=None)


def _is_watched(step: DeploymentStep) -> bool:
    if step.service is None or step.follows or not http_routes(step.service):
        return False
    return step.service.update_config is None or step.service.update_config.failure_action != "continue"


def _state_before(step: DeploymentStep, requests: RequestUsage, probed: int) -> RouteState:
    if not step.was_ready or (mostly_fail(requests) and requests.failed >= MIN_ERRORS):
        return RouteState.FAILING
    if probed >= 500:  # perhaps only that page fails, and visitors ask for others
        return RouteState.UNPROBED if requests.requests and not requests.failed else RouteState.FAILING
    return RouteState.UNPROBED if probed == NO_ANSWER else RouteState.WORKING


def _has_recovered(answers: Answers) -> bool:
    """Return whether the probes have turned good since a quiet site's last visitors got errors."""
    statuses = [status for _, status in answers.since(answers.counts[-1].began).probes]
    return bool(statuses) and NO_ANSWER < statuses[-1] < 500 <= max(statuses)


def _has_settled(view: View, survey: Survey, step: DeploymentStep) -> bool:
    """Return whether a step can no longer cause a gap in which requests fail."""
    standing = survey.standings[step.id]
    if standing.progress is Progress.PENDING:
        return survey.goes_back or step.stage is Stage.CLEAN_UP
    if standing.progress not in (Progress.RUNNING, Progress.UNDOING):
        return standing.progress is not Progress.CANARY
    if standing.serves or step.object_kind is not StepKind.SERVICE:
        return True
    if step.service is None:
        return False
    # A worker may take long over its last job, and no request goes to it.
    stopping = stopping_tasks(view, step)
    may_listen = any(task.status.served is None or task.status.served.ports for task in stopping)
    return bool(stopping) and not may_listen and not takes_traffic(step.service)


def suspects(view: View, routed: DeploymentStep, steps: Sequence[DeploymentStep]) -> list[DeploymentStep]:
    """Return the steps that a route's errors are blamed on, so that they go back even if they have data.

    These are the changed parts of the application that are nearest to the route, and never its data stores.
    """
    changed = [s for s in steps if s.service and s.changed and not s.one_way and not is_database(view, s)]
    application = [s for s in changed if is_built(s) or s.waits or not has_data(view, s)]
    called = {wait.name for wait in routed.waits}
    return (
        [step for step in changed if step.id == routed.id or _sources(step) & _sources(routed)]
        or [step for step in application if step.name in called]
        or application
        or [routed]
    )


def _sources(step: DeploymentStep) -> set[str]:
    return {data.source for data in data_of_spec(step.object_id, step.service)} if step.service else set()
