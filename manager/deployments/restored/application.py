"""A restore is judged by the application that uses its data, with the probes of deployments. Pure."""

from collections.abc import Collection, Iterator
from enum import StrEnum

import msgspec

from cluster.objects import Service
from cluster.objects.deployment import DeploymentStatus, RouteState
from cluster.protocol.usage import Probe
from manager.deployments.judging import routes
from manager.deployments.judging.deadlines import START_TIMEOUT
from manager.deployments.releases import history
from manager.deployments.restored.migrations import is_switched_off, with_dependencies
from manager.dispatcher.queries.answers import Answers
from manager.dispatcher.queries.route_probes import has_watched_route, probe_of
from manager.orchestrator.jobs.job import is_job
from manager.orchestrator.updates.request_errors import proxies
from manager.store import View
from manager.store.tables import stack_of


class Health(StrEnum):
    """A service's route is in one of these states."""

    UNWATCHED = "unwatched"
    WORKING = "working"
    UNDECIDED = "undecided"
    FAILING = "failing"


class Question(msgspec.Struct, frozen=True, kw_only=True):
    """These `services` get restored data. The routes of `probed` have been watched for `watched_for` ns."""

    services: frozenset[str]
    probed: frozenset[str] = frozenset()
    watched_for: int = 0
    data_as_of: int = 0
    """The oldest of the restored data was saved at this time. It is 0 for the data of another stack."""


class Member(msgspec.Struct, frozen=True, kw_only=True):
    """A member is a server in a stack that gets restored data. `fault` is what its route has shown so far."""

    service: str
    stack: str = ""
    needs_data: bool = False
    """It has restored data, or depends on a service that has."""
    needs_restart: bool = False
    """It may have migrated the data at its start, and the restored data is older than that start."""
    route: Health = Health.UNWATCHED
    fault: str = ""
    is_proven: bool = False
    failed_when_released: bool = False


def servers_of(view: View, names: Collection[str]) -> Iterator[Service]:
    """Yield these servers and those of their stacks, unless they or what they need are switched off."""
    stacks = {stack_of(each) for name in names if (each := view.by_name(Service, name))} - {""}
    for service in view.all(Service):
        if (service.spec.name in names or stack_of(service) in stacks) and not is_job(service):
            needed = with_dependencies(view, service, only_required=True)
            if not any(is_switched_off(each) for each in needed if not is_job(each)):
                yield service


def probe_for(view: View, service: Service) -> Probe | None:
    """Return the request by which a deployment would judge a service."""
    is_watched = has_watched_route(service.spec) and proxies(view)
    return probe_of(view, service.id) if is_watched else None


def member_of(view: View, service: Service, asked: Question, answers: Answers, now: int) -> Member:
    """Return how a server stands to a restore, and what its route's `answers` say."""
    needed = with_dependencies(view, service)
    needs_data = any(each.spec.name in asked.services for each in needed)
    runs_on = service.spec.name not in asked.services
    has_migration_job = any(map(is_job, needed))
    tasks = view.tasks_of_service(service.id)
    started_later = any(task.running and task.running_at >= asked.data_as_of for task in tasks)
    member = Member(
        service=service.spec.name,
        stack=stack_of(service),
        needs_data=needs_data,
        needs_restart=needs_data and runs_on and started_later and not has_migration_job,
    )
    if probe_for(view, service) is None:
        return member
    answers = answers.since(now - asked.watched_for)
    statuses = [status for _, status in answers.probes[-routes.MIN_ERRORS :]]
    fault = routes.fault_of(answers, answers.since(now - asked.watched_for // 2))
    if fault is None:
        return msgspec.structs.replace(member, route=Health.WORKING)
    is_old = _failed_when_released(view, service)
    may_be_starting = not fault.is_proven or any(status in routes.UNAVAILABLE for status in statuses)
    limit = START_TIMEOUT if may_be_starting and not is_old else routes.ERROR_TIMEOUT
    return msgspec.structs.replace(
        member,
        route=Health.UNDECIDED if asked.watched_for < limit else Health.FAILING,
        fault=fault.text,
        is_proven=fault.is_proven,
        failed_when_released=is_old,
    )


def _failed_when_released(view: View, service: Service) -> bool:
    """Return whether the last deployment got no good answer either, as the probed page may never work."""
    judged = (each for each in history(view, stack_of(service)) if service.id in each.routes)
    last = next((each for each in judged if each.status is DeploymentStatus.DEPLOYED), None)
    if last is None:
        return False
    return service.spec.name in last.failing or last.routes[service.id] is RouteState.UNPROBED
