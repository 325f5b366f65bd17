"""Finds the servers that a restore of data affects, and which of them must be restarted. Pure."""

from collections.abc import Collection, Iterator, Sequence

import msgspec

from cluster.objects import Service
from cluster.objects.restore import RestoreStep, StepKind
from manager.deployments.restored.migrations import is_switched_off, with_dependencies
from manager.orchestrator.jobs.job import is_job
from manager.store import View
from manager.store.tables import stack_of


class Question(msgspec.Struct, frozen=True, kw_only=True):
    """The facts about a restore that `member_of` needs to work out how the restore affects a server.

    `services` has the names of the services that get restored data.
    """

    services: frozenset[str]
    data_as_of: int = 0
    """The time at which the oldest of the restored data was saved, or 0 if data comes from another stack."""


class Member(msgspec.Struct, frozen=True, kw_only=True):
    """Describes how a restore affects one server of a stack that gets restored data."""

    service: str
    stack: str = ""
    needs_data: bool = False
    """True if the server gets restored data, or depends directly or indirectly on a service that does."""
    needs_restart: bool = False
    """True if the server must restart, because it may migrate its dependency's data when it starts.

    That applies if the server started after the restored data was saved, and depends on no migration job.
    """


def question_for(steps: Sequence[RestoreStep], services: Collection[str]) -> Question:
    """Return a summary of a restore: the `services` that get data, and the time of the oldest data."""
    data_steps = [step for step in steps if step.kind in (StepKind.VOLUME, StepKind.DUMP)]
    as_of = min((0 if step.target else step.as_of for step in data_steps), default=0)
    return Question(services=frozenset(services), data_as_of=as_of)


def servers_of(view: View, names: Collection[str]) -> Iterator[Service]:
    """Yield the servers named in `names`, and all other servers in the stacks of the named services.

    A server is any service that is not a job. A server is left out if it is stopped or scaled to zero, or if
    that is true of a server among its required dependencies, direct or indirect.
    """
    stacks = {stack_of(each) for name in names if (each := view.by_name(Service, name))} - {""}
    for service in view.all(Service):
        if (service.spec.name in names or stack_of(service) in stacks) and not is_job(service):
            needed = with_dependencies(view, service, only_required=True)
            if not any(is_switched_off(each) for each in needed if not is_job(each)):
                yield service


def member_of(view: View, service: Service, asked: Question) -> Member:
    """Return how the restore described by `asked` affects a server.

    The result says whether the server uses the restored data, directly or through a dependency, and whether
    it must restart.
    """
    needed = with_dependencies(view, service)
    needs_data = any(each.spec.name in asked.services for each in needed)
    runs_on = service.spec.name not in asked.services
    has_migration_job = any(map(is_job, needed))
    tasks = view.tasks_of_service(service.id)
    started_later = any(task.running and task.running_at >= asked.data_as_of for task in tasks)
    return Member(
        service=service.spec.name,
        stack=stack_of(service),
        needs_data=needs_data,
        needs_restart=needs_data and runs_on and started_later and not has_migration_job,
    )
