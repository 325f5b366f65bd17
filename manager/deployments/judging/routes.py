"""Judges a deployment, and its automatic rollback, by how the stack's HTTP routes answer.

Before its first write, a deployment records which routes work. It watches the routes once all new tasks are
ready, during the time in which the tasks are monitored for crashes anyway. So errors during the switch to the
new tasks do not count, and a good release takes no longer.

A route passes on evidence, not because time has passed without errors: a probe has got a good answer, and the
proxies' request counts for the watched time have arrived and are not mostly errors.

A redirect is not an answer. A probe's status is that of the page to which its redirects lead, and visitors
who were only redirected do not count as served.
"""

from collections.abc import Sequence
from dataclasses import dataclass, field
from typing import NamedTuple

from msgspec.structs import replace

from cluster.api.deployments import Progress
from cluster.extensions.http import http_routes
from cluster.objects import Deployment, DeploymentStep, Service, Task
from cluster.objects.deployment import DeploymentStatus, RouteDoubt, RouteState, Stage, StepKind, StepState
from cluster.protocol.usage import NO_ANSWER, NOT_SENT, Probe, RequestUsage
from cluster.seams import MILLISECOND, SECOND
from cluster.system.wall_clock import is_future
from cluster.volumes.task_data import data_of_spec
from manager.data.upgrades import has_data, is_built, is_database, may_upgrade_while_listening
from manager.deployments.judging.deadlines import START_TIMEOUT, TIMEOUT, stopping_tasks
from manager.deployments.judging.ports import port_change
from manager.deployments.judging.stopwatch import Stopwatch
from manager.deployments.judging.survey import Survey
from manager.deployments.releases import history, services_of
from manager.dispatcher.queries.answers import Answers, Heard
from manager.dispatcher.queries.route_probes import has_watched_route, newest_serving, probe_of
from manager.orchestrator.jobs.job import is_job
from manager.orchestrator.updates.request_errors import mostly_fail, proxies
from manager.profile.service import takes_traffic
from manager.store import View

ENOUGH_REQUESTS = 5
"""The number of most recent requests by which a route is judged."""
MIN_ERRORS = 3
MIN_COUNTED = 2 * SECOND
"""A route can pass only when every proxy has reported request counts for this much of the watched time."""
REPORT_TIMEOUT = 30 * SECOND
"""How long to wait for a node's late request counts. After that, the release continues with a warning."""
_TELL_DOUBT_AFTER = 3 * SECOND
ERROR_TIMEOUT = 10 * SECOND
"""How long a route may answer mostly with errors before it fails. Programs need this time to reconnect."""
_FIRST_PROBE_TIMEOUT = 5 * SECOND
UNAVAILABLE = (NO_ANSWER, 502, 503, 504)
"""The probe results that may only mean that a server, or the backend behind it, is still starting."""


@dataclass
class Traffic:
    """What the controller knows about HTTP traffic during one decision, and which probes it wants sent next.

    `heard` has the request counts and probe results that the nodes have reported up to the time `now`.
    `probes` is an output: the decision adds the probes to send, by service id.
    """

    heard: Heard
    now: int
    probes: dict[str, Probe] = field(default_factory=dict)
    next_look: int = 0
    """After how many ns the decision wants to run again with fresh reports, or 0 if it does not."""


class RouteFailure(NamedTuple):
    """A finding that the route of a step's service keeps answering with errors, or does not answer.

    `upgrading` is true if the cause may be that the service is still upgrading its data.
    """

    step: DeploymentStep
    text: str
    upgrading: bool = False


class Verdict(NamedTuple):
    """The result of judging a deployment's routes.

    `pending` is true if a route must be watched for longer. `doubted` covers the routes that answer badly but
    have not yet been declared failed, and so delay the deployment. It maps each such route's service id to
    the suspected cause.
    """

    pending: bool = False
    failures: Sequence[RouteFailure] = ()
    doubted: dict[str, RouteDoubt] = {}
    warnings: Sequence[str] = ()


class Fault(NamedTuple):
    """The reason why a route does not pass yet.

    `is_proven` is true once enough requests have failed. `of_probes` is true if the evidence comes from
    probes rather than from visitors.
    """

    text: str
    is_proven: bool
    of_probes: bool = False


class RouteWatch:
    """Judges a deployment's routes during one decision of the controller."""

    def __init__(self, view: View, deployment: Deployment, stopwatch: Stopwatch, traffic: Traffic) -> None:
        self._view, self._deployment, self._stopwatch, self._traffic = view, deployment, stopwatch, traffic

    def needs_baseline(self) -> bool:
        """Return whether the deployment must still record which routes work before it changes anything."""
        if not self._deployment.policy.watches_routes or self._deployment.routes:
            return False
        steps = self._view.steps_of(self._deployment.id)
        return any(s.changed for s in steps) and any(map(_is_watched, steps)) and bool(proxies(self._view))

    def baseline(self) -> Deployment | None:
        """Return a copy of the deployment with `routes` and `probed` set to how each route answers now.

        Return None, and request probes, while a route has no probe result yet. That wait lasts at most
        `_FIRST_PROBE_TIMEOUT`.
        """
        elapsed = self._stopwatch.elapsed("baseline")
        ends = (each.ended_at for each in history(self._view, self._deployment.stack))
        last_release = max((at for at in ends if not is_future(at, self._traffic.now)), default=0)
        self._traffic.next_look = 50 * MILLISECOND
        states, probed = {}, {}
        for step in filter(_is_watched, self._view.steps_of(self._deployment.id)):
            id, service = step.object_id, self._view.get(Service, step.object_id)
            if not (step.was_ready and service and http_routes(service.spec)):
                states[id] = RouteState.FAILING
                continue
            answers = self._traffic.heard.answers.get(id, Answers())
            if probes := answers.since(self._traffic.now - elapsed).probes:
                probed[id] = probes[-1][1]
            elif elapsed < _FIRST_PROBE_TIMEOUT:
                self._probe(step)
            requests = answers.latest(ENOUGH_REQUESTS, heard_after=last_release)
            states[id] = _state_before(requests, probed.get(id, NO_ANSWER))
            # The errors that visitors get from a stopped site say nothing about its version.
            if states[id] is not RouteState.WORKING and self._ends_a_stop():
                states[id] = self._state_when_released(step)
            elif service.stopped:
                states[id] = RouteState.UNPROBED
        return None if self._traffic.probes else replace(self._deployment, routes=states, probed=probed)

    def _ends_a_stop(self) -> bool:
        """Return whether the stack has stopped services, and the deployment starts every one of them.

        Stopped jobs are ignored.
        """
        services = services_of(self._view, self._deployment.stack)
        stopped = {each.id for each in services if each.stopped and not is_job(each)}
        steps = self._view.steps_of(self._deployment.id)
        started = {step.object_id for step in steps if step.changed and not (step.follows or step.no_start)}
        return bool(stopped) and stopped <= started

    def _state_when_released(self, step: DeploymentStep) -> RouteState:
        """Return whether the service's routes were working, failing or unprobed in the newest good release.

        They count as failing if the stack has no good release.
        """
        releases = history(self._view, self._deployment.stack)
        last = next((each for each in releases if each.status is DeploymentStatus.DEPLOYED), None)
        if last is None or step.name in last.failing:
            return RouteState.FAILING
        was_probed = last.routes.get(step.object_id, RouteState.UNPROBED) is not RouteState.UNPROBED
        return RouteState.WORKING if was_probed else RouteState.UNPROBED

    def verdict(self, survey: Survey, job_ended_at: int = 0) -> Verdict:
        """Judge the routes by their answers since all tasks became ready and the last one-off job ended.

        The verdict is empty if the deployment watches no routes, or while a step may still interrupt
        requests.
        """
        deployment = self._deployment
        if not deployment.routes:
            return Verdict()
        watch = f"routes {deployment.status}"
        if not all(_has_settled(self._view, survey, step) for step in survey.steps):
            self._stopwatch.stop(watch)
            return Verdict()
        watched_for = self._stopwatch.elapsed(watch, (job_ended_at,))
        self._traffic.next_look = 500 * MILLISECOND
        verdicts = [
            self._judge(step, watched_for)
            for step in self._view.steps_of(deployment.id)
            if step.object_id in deployment.routes and serving_task(self._view, step)
        ]
        failures = [failure for verdict in verdicts for failure in verdict.failures]
        doubted = {id: doubt for verdict in verdicts for id, doubt in verdict.doubted.items()}
        warnings = [warning for verdict in verdicts for warning in verdict.warnings]
        return Verdict(any(verdict.pending for verdict in verdicts), failures, doubted, warnings)

    def _judge(self, step: DeploymentStep, watched_for: int) -> Verdict:
        id, now, wait = step.object_id, self._traffic.now, f"errors {step.id}"
        answers = self._traffic.heard.answers.get(id, Answers()).since(now - watched_for)
        statuses = [status for _, status in answers.probes[-MIN_ERRORS:]]
        self._probe(step)
        fault = _fault_of_requests(answers)
        if id in self._traffic.probes and self._deployment.routes[id] is not RouteState.UNPROBED:
            # Only the watch's second half shows that visitors are served: old tasks finish requests, too.
            fault = fault_of(answers, answers.since(now - watched_for // 2))
        if fault is None:
            self._stopwatch.stop(wait)
            if not self._has_counted(watched_for, MIN_COUNTED):
                return _await_reports(step, watched_for)
            return Verdict(warnings=_rejections(step, self._deployment.probed.get(id, NO_ANSWER), statuses))

        is_silent = id in self._traffic.probes and not statuses
        unavailable = is_silent or any(status in UNAVAILABLE for status in statuses)
        limit, upgrading = self._error_limit(step, statuses, unavailable=unavailable)
        doubted_for = min(watched_for, self._stopwatch.elapsed(wait))
        doubt = RouteDoubt.UPGRADING if upgrading else RouteDoubt.ERRORS
        if doubted_for < limit:
            return Verdict(pending=True, doubted={id: doubt} if doubted_for >= _TELL_DOUBT_AFTER else {})
        text = f"the route of service {step.name} {fault.text}"
        if fault.is_proven:
            return Verdict(failures=[RouteFailure(step, text, upgrading)])
        awaits_probes = fault.of_probes and self._deployment.routes[id] is RouteState.WORKING
        if awaits_probes or not self._has_counted(watched_for, ERROR_TIMEOUT):
            # A short --timeout ends before three probes can have timed out.
            return _await_reports(step, doubted_for - max(limit, START_TIMEOUT))
        return Verdict(warnings=[text])

    def _has_counted(self, watched_for: int, duration: int) -> bool:
        return self._traffic.heard.has_counted(proxies(self._view), self._traffic.now - watched_for, duration)

    def _error_limit(
        self, step: DeploymentStep, statuses: Sequence[int], *, unavailable: bool
    ) -> tuple[int, bool]:
        """Return a pair: how many ns to tolerate the route's errors, and whether a data upgrade is suspected.

        `statuses` are the latest probes' results. `unavailable` is true if probes got no answer, or a 502,
        503 or 504. The server may then still be starting, so the limit is normally longer than
        `ERROR_TIMEOUT`.
        """
        deployment = self._deployment
        if not unavailable or not has_to_work(self._view, deployment, step):
            return ERROR_TIMEOUT, False
        if deployment.timeout:
            return deployment.timeout, False
        goes_forward = deployment.status is DeploymentStatus.RUNNING
        if goes_forward and may_upgrade_while_listening(self._view, step) and has_data(self._view, step):
            return TIMEOUT, True
        if set(statuses) == {502} and self._has_lost_its_backend(step):
            return ERROR_TIMEOUT, False
        return START_TIMEOUT, False

    def _has_lost_its_backend(self, proxy: DeploymentStep) -> bool:
        """Return whether this deployment made a service behind a reverse proxy stop listening on a port.

        If so, the proxy's 502 answers are a lasting fault, not a sign of a slow start. `proxy` is the step of
        the reverse proxy, the service that has the route. The result is False if the deployment changes the
        proxy too.
        """
        view, deployment = self._view, self._deployment
        return not proxy.changed and any(
            port_change(view, deployment, step)
            for step in suspects(view, proxy, view.steps_of(deployment.id))
            if not (may_upgrade_while_listening(view, step) and has_data(view, step))
        )

    def _probe(self, step: DeploymentStep) -> None:
        if probe := probe_of(self._view, step.object_id):
            self._traffic.probes[step.object_id] = probe


def has_to_work(view: View, deployment: Deployment, step: DeploymentStep) -> bool:
    """Return whether errors on the step's route count against the deployment.

    The errors count except in two cases:

    - The route was already failing before the deployment.
    - The deployment started a stopped service, and the rollback has stopped that service again. Errors are
      then expected on every route of the stack.
    """
    undone = (each for each in view.steps_of(deployment.id) if each.state is StepState.UNDONE)
    stops_again = any(each.before is not None and each.before.stopped for each in undone)
    return deployment.routes[step.object_id] is not RouteState.FAILING and not stops_again


def serving_task(view: View, step: DeploymentStep) -> Task | None:
    """Return the newest task of the step's service that takes traffic, or None if no task does."""
    return newest_serving(view, step.object_id)


def _is_watched(step: DeploymentStep) -> bool:
    return step.service is not None and not step.follows and has_watched_route(step.service)


def _state_before(requests: RequestUsage, probed: int) -> RouteState:
    if mostly_fail(requests) and requests.failed >= MIN_ERRORS:
        return RouteState.FAILING
    if probed >= 500:  # perhaps only that page fails, and visitors ask for others
        return RouteState.UNPROBED if requests.requests and not requests.failed else RouteState.FAILING
    return RouteState.UNPROBED if probed in (NO_ANSWER, NOT_SENT) else RouteState.WORKING


def fault_of(answers: Answers, lately: Answers) -> Fault | None:
    """Return why a probed route does not pass, judged by visitors' requests and probes; None if it passes.

    `lately` is the most recent part of `answers`. Failed probes are ignored if enough visitors were served in
    that part.
    """
    fault = _fault_of_requests(answers)
    if fault and fault.is_proven:
        return fault
    return _fault_of_probes(answers, lately) or fault


def _fault_of_requests(answers: Answers) -> Fault | None:
    requests = answers.latest(ENOUGH_REQUESTS)
    if not mostly_fail(requests) or _has_recovered(answers):
        return None
    evidence = f"{requests.failed} of its last {requests.visits} requests have failed"
    return Fault(f"answers with server errors (5xx): {evidence}", requests.failed >= MIN_ERRORS)


def _fault_of_probes(answers: Answers, lately: Answers) -> Fault | None:
    """Return a fault if no probe has a result yet, or if the last probe failed. Otherwise return None.

    A failed probe is ignored if `lately`, the most recent part of `answers`, shows that enough visitors were
    served.
    """
    statuses = [status for _, status in answers.probes[-MIN_ERRORS:]]
    are_bad = [status == NO_ANSWER or status >= 500 for status in statuses]
    requests = lately.latest(ENOUGH_REQUESTS)
    serves_visitors = (
        requests.served + requests.failed >= ENOUGH_REQUESTS and requests.served >= requests.failed
    )
    if statuses and (serves_visitors or not are_bad[-1]):
        return None
    text = "does not answer Shoal's own GET requests"
    if statuses and statuses[-1] != NO_ANSWER:
        text = f"answers with server errors (5xx): Shoal's own GET requests get status {statuses[-1]}"
    if answers.redirected:
        text += " after a redirect"
    return Fault(text, sum(are_bad) >= MIN_ERRORS, of_probes=True)


def _await_reports(step: DeploymentStep, waited: int) -> Verdict:
    """Return the verdict on a route for which a node's request counts or probe results are still missing.

    The verdict is pending while `waited` (ns) is below `REPORT_TIMEOUT`. After that, the route passes with a
    warning, because a node that reports late is not the release's fault.
    """
    if waited < REPORT_TIMEOUT:
        return Verdict(pending=True)
    return Verdict(
        warnings=[
            f"the route of service {step.name} could not be checked, because a node did not report in time"
        ]
    )


def _rejections(step: DeploymentStep, before: int, statuses: Sequence[int]) -> list[str]:
    """Return a list with one warning if the route has begun to reject probes with a 4xx status, or else [].

    `before` is the probe's status before the deployment, and the last of `statuses` is its status now. There
    is a warning for a change from 2xx or 3xx to any 4xx, and for a change from another 4xx to 400. The
    release does not fail, because the change may be intended, as when a page now requires a login.
    """
    status = statuses[-1] if statuses else NO_ANSWER
    # An API may always have answered 404 at its root. A 400 there is still news.
    is_news = 200 <= before < 400 or (status == 400 and 400 < before < 500)
    if not (400 <= status < 500 and is_news):
        return []
    change = f"now answers Shoal's own GET requests with status {status} (previously {before})"
    advice = f"If this is unexpected, see `shoal service logs {step.name}`"
    return [f"the route of service {step.name} {change}. {advice}"]


def _has_recovered(answers: Answers) -> bool:
    """Return whether probes have gone from server errors to success since the route's last visitors.

    On a site with few visitors, this shows that the errors which the last visitors got are over.
    """
    statuses = [status for _, status in answers.since(answers.counts[-1].began).probes]
    return bool(statuses) and NO_ANSWER < statuses[-1] < 500 <= max(statuses)


def _has_settled(view: View, survey: Survey, step: DeploymentStep) -> bool:
    """Return whether a step is past the point at which replacing its tasks could interrupt requests."""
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
    """Return the steps to blame for errors on the route of the step `routed`.

    The result is the first of these that is not empty:

    1. The changed services among the routed service and those that share a volume or folder with it.
    2. The changed application services on which it depends.
    3. All changed application services.
    4. `routed` itself.

    An application service is one that is built from the project's files, has dependencies, or has no data.
    The first three groups exclude databases and jobs. Blamed steps are rolled back even if their services
    have data.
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
