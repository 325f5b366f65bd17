"""Sorts a deployment's services into start order, and finds the dependencies and dependents of each. Pure."""

from collections.abc import Collection, Iterable, Sequence
from dataclasses import dataclass
from graphlib import CycleError, TopologicalSorter

from cluster.api.deployments import WantedService
from cluster.errors import InvalidArgument
from cluster.extensions.cron import LABEL as SCHEDULE
from cluster.extensions.depends_on import COMPLETED, Dependency, depends_on, read, whole_name
from cluster.objects.deployment import Wait
from cluster.spec import ServiceSpec


@dataclass(frozen=True)
class Member:
    """One service of a deployment, with its `depends_on` relations to the deployment's other services.

    `dependencies` are the service's own entries of `depends_on`, and `waits` are the same entries in the form
    that a step stores. `dependents` are the entries of other services that name this service.

    Despite its name, this class has nothing to do with the service role "member of a group".
    """

    wanted: WantedService
    dependencies: Sequence[Dependency]
    dependents: Sequence[Dependency]
    waits: tuple[Wait, ...]

    @property
    def name(self) -> str:
        """Return the service's name, including the stack's prefix."""
        return self.wanted.spec.name

    @property
    def migration(self) -> bool:
        """Return whether the service is a migration: a job that must complete before others are updated.

        A service is a migration if the request says so, or if it is a job whose completion another service
        waits for.
        """
        return self.wanted.migration or (runs_once(self.wanted.spec) and bool(self._awaiting))

    @property
    def optional(self) -> bool:
        """Return whether this is a job whose failure its dependents tolerate.

        That is so if at least one service waits for it to complete, and all that do have `required: false`.
        """
        return bool(self._awaiting) and not any(each.required for each in self._awaiting)

    @property
    def is_called(self) -> bool:
        """Return whether another service depends on this service running, rather than on its completion."""
        return any(each.condition != COMPLETED for each in self.dependents)

    @property
    def _awaiting(self) -> list[Dependency]:
        return [each for each in self.dependents if each.condition == COMPLETED]


def runs_once(spec: ServiceSpec) -> bool:
    """Return whether the spec is a job without a cron schedule, which runs once per change of its spec."""
    job = spec.mode.replicated_job is not None or spec.mode.global_job is not None
    return job and SCHEDULE not in (spec.labels or {})


def members(services: Sequence[WantedService]) -> list[Member]:
    """Return the services in start order, dependencies first.

    Raises InvalidArgument for a duplicate name or a dependency cycle.
    """
    by_name: dict[str, WantedService] = {}
    for each in services:
        if by_name.setdefault(each.spec.name, each) is not each:
            raise InvalidArgument(f"service {each.spec.name} is listed twice")
    own: dict[str, dict[str, Dependency]] = {}
    dependents: dict[str, list[Dependency]] = {name: [] for name in by_name}
    for name, each in by_name.items():
        given = depends_on(each.spec.labels) if each.depends_on is None else read(each.depends_on)
        own[name] = {other: one for one in given if (other := whole_name(each.spec, one.name)) in by_name}
        for other, dependency in own[name].items():
            dependents[other].append(dependency)
    try:
        order = list(TopologicalSorter({**dict.fromkeys(by_name, ()), **own}).static_order())
    except CycleError as error:
        raise InvalidArgument(f"services wait for each other: {' → '.join(error.args[1])}") from error
    return [
        Member(by_name[name], list(own[name].values()), dependents[name], _waits(own[name])) for name in order
    ]


def _waits(dependencies: dict[str, Dependency]) -> tuple[Wait, ...]:
    return tuple(
        Wait(name=name, condition=each.condition, required=each.required)
        for name, each in dependencies.items()
    )


def first_members(ordered: Sequence[Member], new: Collection[str]) -> set[str]:
    """Return the names of the services to deploy in the migration stage, before the rest of the stack.

    The set is empty if there are no migrations. Otherwise it has:

    - The migrations, and their direct and indirect dependencies.
    - The services in `new`, because a migration may need one of them without declaring the dependency. Such a
      service is left out if it depends on a migration, or on a service outside this stage.

    `new` names the services that do not exist yet, and the one-off jobs.
    """
    needed = {each.name for each in ordered if each.migration}
    if not needed:
        return set()
    free: set[str] = set()
    migrations = set(needed)
    for each in reversed(ordered):
        if each.name in needed:
            needed.update(_names(each.waits))
    for each in ordered:
        wanted = each.name not in migrations and (each.name in new or each.name in needed)
        if wanted and free.issuperset(_names(each.waits)):
            free.add(each.name)
    return needed | free


def needed_by(first: Iterable[Member], others: Sequence[Member]) -> list[Member]:
    """Return the services in `others` that a service in `first` depends on, directly or indirectly.

    Jobs that run once are left out. `others` must be in start order.
    """
    needed = {name for each in first for name in _names(each.waits)}
    for each in reversed(others):
        if each.name in needed:
            needed.update(_names(each.waits))
    return [each for each in others if each.name in needed and not runs_once(each.wanted.spec)]


def _names(waits: Iterable[Wait]) -> list[str]:
    return [each.name for each in waits]
