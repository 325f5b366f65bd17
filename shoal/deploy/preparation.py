"""Every run of `shoal deploy` builds the project, shows a plan and asks."""

import sys
from collections.abc import Callable, Collection, Iterator, Mapping, Sequence
from contextlib import contextmanager
from dataclasses import dataclass, field, replace
from typing import TypeVar

import click
import msgspec

from cluster.api.stacks.checkout import NameSource, Purpose, Verdict
from cluster.api.stacks.inputs import InputReport, InputVerdict
from cluster.errors import Conflict
from cluster.values.cluster_images import reference_of
from shoal.cli.obstacles import Obstacles, no_terminal
from shoal.cli.output import eprint
from shoal.client.answers import (
    AddressesJson,
    ObjectJson,
    PlanJson,
    ServiceJson,
    SpecJson,
)
from shoal.client.engine.credentials import Credentials
from shoal.client.engine.requests import Engine
from shoal.client.observing import list_services, nodes_by_id
from shoal.client.stacks.namespace import Namespace
from shoal.client.stacks.problems import node_warnings
from shoal.client.stacks.state import name_of
from shoal.client.typed import spec_of
from shoal.compose.project.building import UNBUILT
from shoal.compose.project.loading import Project
from shoal.compose.stack import Stack
from shoal.compose.syntax.notes import Reminder
from shoal.deploy.addresses import dns_warnings, maintenance_text
from shoal.deploy.bases import base_changes
from shoal.deploy.building import (
    build_images,
    env_file_notes,
    missing_copies,
    other_environments,
    taken_secrets,
)
from shoal.deploy.checkout import ownership
from shoal.deploy.context import Listing
from shoal.deploy.image_volumes import ImageVolumes
from shoal.deploy.inputs import build_input, input_report
from shoal.deploy.kept_secrets import exposed_secrets, left_configs, with_kept_secrets
from shoal.deploy.kept_volumes import with_image_volumes
from shoal.deploy.lease import Lease
from shoal.deploy.notes import sift
from shoal.deploy.reconnecting import reconnecting
from shoal.deploy.refusals import check_plan
from shoal.deploy.registries import Registries
from shoal.deploy.restarts import restart_notes
from shoal.deploy.result import Result, Status
from shoal.deploy.selection import builds_for, part_of, with_counts
from shoal.stack.failovers import failover_warnings
from shoal.stack.images import ALWAYS, NEVER

T = TypeVar("T")
NOTHING = "Nothing would change."
DEPLOY = "Deploy?"
_NOT_BUILT = "sha256:" + "0" * 64


@dataclass(frozen=True)
class Choices:
    """These are the user's choices on the command line; `timeout` is in seconds."""

    yes: bool
    dry_run: bool
    prune: bool
    take_over: bool
    allow_commands: bool
    allow_empty_volumes: bool
    resolve: str
    timeout: float
    has_timeout: bool = False
    services: tuple[str, ...] = ()
    force_recreate: bool = False
    detach: bool = False
    allow_unset_variables: bool = False
    no_deps: bool = False
    scale: Mapping[str, int] = field(default_factory=dict)
    asks_scripts: bool = True
    """False: without a terminal, the plan needs no confirmation."""
    expires: int | None = None
    """The stack is removed so many ns after this deployment, whatever the files say."""
    allow_expiry: bool = False
    no_backup: bool = False
    upgrade_database: bool = False
    name_source: NameSource = NameSource.USER
    dropped_inputs: tuple[str, ...] = ()
    all_notes: bool = False
    no_start: frozenset[str] = frozenset()
    """These services are written, but not started."""
    only_changes: bool = False
    """If nothing would change, no plan is shown and nothing is posted."""


class Preparation:
    """This is the base of a run, which fills in `result`, and prints its plan with `show`.

    `warn` gets each warning that is known before the rollout, as soon as it is, and again below the plan.
    """

    def __init__(
        self,
        engine: Engine,
        project: Project,
        choices: Choices,
        result: Result,
        show: Callable[[str], None],
        warn: Callable[[str], None],
    ) -> None:
        self._engine, self._project, self._choices = engine, project, choices
        self._result, self._show, self._warn = result, show, warn
        self._namespace = Namespace(project.name)
        self._checkout = ownership.checkout_of(project.folder, project.name, project.environment)
        self._verdict = Verdict()
        self._lease = Lease(engine, project.name, eprint)
        self._registries = Registries(engine, Credentials.usual(), ask=choices.resolve != NEVER)
        self._image_volumes = ImageVolumes(engine, self._namespace, self._registries)
        self._planned: list[SpecJson] = []
        self._warned: list[str] = []
        self._build_notes: list[str] = []
        self._profile_notes: Sequence[str] = ()
        self._told_notes: list[str] = []
        """These are the digests of the last release's notes, and after the plan those of its own."""
        self._prunes = choices.prune or project.removes_orphans
        self._safe = False
        self._inputs = InputVerdict()
        self._obstacles = Obstacles()
        self._part: set[str] | None = None
        self.stage = "building"
        """An interruption is explained by this: building, asking, posting or following."""

    def _stack(self, images: dict[str, str]) -> Stack:
        project = self._project
        unbuilt = {key: reference_of(project.name, key, _NOT_BUILT) for key in project.builds}
        stack = project.stack(unbuilt | images)
        stack = stack if self._part is None else part_of(stack, self._part)
        return with_counts(stack, self._choices.scale, safe=self._safe)

    @contextmanager
    def _leased(self) -> Iterator[None]:
        again(self._lease.take)
        with self._lease.kept():
            yield

    def _services(self) -> list[ServiceJson]:
        return again(lambda: list_services(self._engine, self._namespace.filter))

    def _build(self, outline: Stack) -> Stack:
        """Make sure that the stack is this project's, and return it with its images."""
        project = self._project
        whole = outline if self._part is None else project.stack(dict.fromkeys(project.builds, UNBUILT))
        wanted = {each.name: "" if each.name in project.builds else each.image for each in whole.services}
        wanted |= dict.fromkeys(project.inactive, "")
        self._check_owner(wanted)
        builds = project.builds if self._part is None else builds_for(project.builds, self._part)
        if not builds:
            return outline
        if self._verdict.objections:  # nobody should wait for a build to hear this
            self._check_obstacles()
        previews = project.environment.previews if project.environment else ""
        images = again(
            lambda: build_images(self._engine, project.name, builds, eprint, self._listed, previews)
        )
        self._result.warnings += again(lambda: missing_copies(self._engine, images.values()))
        return replace(self._stack(images), secrets=outline.secrets)

    def _check_owner(self, services: dict[str, str]) -> None:
        """Note an obstacle if the managers don't take the stack for this project's."""
        project, choices = self._project, self._choices
        checkout = msgspec.structs.replace(
            self._checkout,
            services=services,
            named=project.has_name,
            name_source=choices.name_source,
            env_files=() if project.environment else tuple(each.name for each in project.env_files),
            take_over=choices.take_over,
        )
        self._checkout, self._verdict = again(
            lambda: ownership.judged(self._engine, project.name, project.folder, checkout, Purpose.DEPLOY)
        )
        self._result.warnings += self._verdict.warnings
        with self._obstacles.gathering():
            ownership.check(self._verdict)

    def _listed(self, services: str, listing: Listing) -> None:
        foreign = list(other_environments(services, listing, self._project.foreign_files))
        self._build_notes += env_file_notes(services, self._project.builds[services.split(", ")[0]], listing)
        inputs = self._project.inputs
        ignored = build_input(listing, inputs.name_of(listing.folder))
        for service in services.split(", "):
            if ignored not in inputs.services.get(service, ()):  # a build may be tried again
                inputs.add(service, ignored)
        for warning in (*foreign, *taken_secrets(services, listing, self._project.private_files)):
            if warning not in self._result.warnings:
                self._result.warnings.append(warning)
                self._warn(warning)

    def _keep_secrets(self, stack: Stack) -> Stack:
        return with_kept_secrets(stack, self._names("/secrets")) if stack.configs else stack

    def _input_report(self, deployed: list[ServiceJson]) -> InputReport:
        choices, running = self._choices, {name_of(each): spec_of(each) for each in deployed}
        return input_report(
            self._project, running, choices.dropped_inputs, allow_unset=choices.allow_unset_variables
        )

    def _names(self, path: str) -> list[str]:
        """Return the names of the stack's secrets or configs."""
        listed: list[ObjectJson] = again(lambda: self._engine.get(path, filters=self._namespace.filter))
        return [name_of(each) for each in listed or ()]

    def _keep_volumes(self, stack: Stack) -> Stack:
        deployed = self._services()
        return again(
            lambda: with_image_volumes(stack, deployed, self._image_volumes.declared, safe=self._safe)
        )

    def _warn_ahead(self, stack: Stack, plan: PlanJson) -> None:
        """Show the builds' warnings, and those that the deployed stack would get."""
        expected = [*failover_warnings(self._engine, stack), *plan.get("StackWarnings", ())]
        for warning in (*self._result.warnings, *expected):
            self._warn(warning)
        if self._choices.dry_run:  # otherwise the result gets those that still hold after the rollout
            self._result.warnings += expected

    def _bases(self, deployed: list[ServiceJson], images: dict[str, str]) -> Iterator[str]:
        """Yield notes on the base images of the built services."""
        changes = base_changes(deployed, images, lambda: again(lambda: self._engine.get("/shoal/images")))
        yield from map(Reminder, changes)
        unpulled = [key for key, build in self._project.builds.items() if not build.pull]
        if unpulled and self._choices.resolve == ALWAYS:
            yield (
                f"--resolve-image does not update the base images of {', '.join(unpulled)}. To update them, "
                "add `pull: true` under `build`"
            )

    def _others(self, stack: Stack) -> list[str]:
        """Return the services outside the stack that the plan updates, as they share a secret or config."""
        own = {each.spec.name for each in stack.services}
        return [
            each.name for each in self._result.services if each.action == "update" and each.name not in own
        ]

    def _exposed(self, stack: Stack) -> list[str]:
        return list(exposed_secrets(stack, self._names("/configs"))) if stack.secrets else []

    def _unkept(self) -> list[str]:
        """Return the warnings about images' volumes that the plan does not have yet."""
        warnings = again(lambda: self._image_volumes.warnings(self._planned, safe=self._safe))
        return [warning for warning in warnings if warning not in self._warned]

    def _left(self, stack: Stack, deployed: list[ServiceJson]) -> Iterator[str]:
        """Yield notes on the services and configs that the files no longer have."""
        spared = self._spared(stack, deployed)
        yield from map(Reminder, left_configs(stack, deployed, self._inputs.kept_objects))
        others = self._others(stack)
        for name in others:
            yield Reminder(
                f"service {name} is not part of this deployment, but will receive the changed secrets and "
                "configs"
            )
        kept = {*spared, *others, *(each.spec.name for each in stack.services)}
        for name in () if self._prunes else sorted(map(name_of, deployed)):
            if name not in kept:
                yield f"service {name} is not in the files, and stays as it is: --prune removes it"

    def _check_obstacles(self) -> None:
        """Raise one ShoalError for all that is in the way, with the question that nobody could answer."""
        choices = self._choices
        would_ask = choices.asks_scripts and not (choices.yes or choices.dry_run)
        if self._obstacles.has_overrides and would_ask and not sys.stdin.isatty():
            self._obstacles.add(no_terminal())
        self._obstacles.check()

    def _confirm(self, question: str = DEPLOY) -> None:
        if not sys.stdin.isatty():
            if question == DEPLOY and not self._choices.asks_scripts:
                return
            raise no_terminal()
        self.stage = "asking"
        if not click.confirm(question, err=True):
            raise Conflict("nothing was changed")

    def _present(
        self,
        stack: Stack,
        deployed: list[ServiceJson],
        specs: list[SpecJson],
        plan: PlanJson,
        hints: Sequence[str],
        restarted: Collection[str],
    ) -> None:
        """Show the result's plan of these specs, between the notes and the warnings about data.

        `hints` are notes that the result has among the lines of its plan. The services in `restarted` keep
        their restarts, although their files name no policy.
        """
        result, project = self._result, self._project
        images = {spec["Name"]: spec["TaskTemplate"]["ContainerSpec"]["Image"] for spec in specs}
        left = (*self._build_notes, *self._left(stack, deployed), *self._bases(deployed, images))
        inputs = (each if each in self._inputs.kept_notes else Reminder(each) for each in self._inputs.notes)
        of_files = (*project.notes, *restart_notes(stack, restarted, safe=self._safe))
        notes = dict.fromkeys(
            (*map(Reminder, self._verdict.notes), *of_files, *stack.warnings, *left, *inputs)
        )
        result.warnings += self._inputs.warnings
        own = [*(note for note in notes if note not in project.warnings), *self._profile_notes]
        result.notes = list(map(str, own))
        self._planned, self._warned = specs, []
        self._warned = [
            *project.warnings,
            *self._exposed(stack),
            *self._unkept(),
        ]
        warnings = [f"Warning: {warning}." for warning in self._warned]
        lines = [*self._note_lines([*own, *hints]), *result.plan, *warnings]
        result.plan += [*(f"Note: {hint}" for hint in hints), *warnings]
        self._show(f"Plan for stack {project.name}:")
        for line in lines:
            self._show(f"  {line}")
        self._warn_ahead(stack, plan)

    def _note_lines(self, notes: Sequence[str]) -> list[str]:
        """Return the plan's lines for these notes, and remember them as told."""
        lines, digests = sift(
            notes,
            self._told_notes,
            lambda: len(again(lambda: nodes_by_id(self._engine))),
            show_all=self._choices.all_notes,
        )
        self._told_notes = sorted({*digests, *self._told_notes}) if self._choices.services else digests
        return lines

    def _spared(self, stack: Stack, deployed: list[ServiceJson]) -> set[str]:
        """Return the full names of the services that are left out on purpose."""
        if self._choices.services:
            return set(map(name_of, deployed)) - {each.spec.name for each in stack.services}
        return set(map(self._namespace.scope, self._project.inactive))

    def _check_data(self, stack: Stack, deployed: list[ServiceJson], plan: PlanJson) -> None:
        """Note an obstacle wherever the plan would part a service from its data."""
        external, allowed = self._project.external_volumes, self._choices.allow_empty_volumes
        with self._obstacles.gathering():
            again(lambda: check_plan(self._engine, plan, external, allow_empty=allowed))

    def _conclude(self, stack: Stack, changes: bool) -> None:
        """Give the result of a rollout its addresses, and the warnings that hold now."""
        result = self._result
        result.warnings += failover_warnings(self._engine, stack)
        if result.status not in (Status.FAILED, Status.ROLLED_BACK, Status.STARTED):
            path = f"/shoal/stacks/{self._project.name}/addresses"
            answer: AddressesJson = again(lambda: self._engine.get(path))
            result.addresses = answer["Addresses"]
            result.unchecked = answer.get("Unchecked", [])
            if maintenance := answer.get("Maintenance"):
                environment = self._project.environment.name if self._project.environment else ""
                result.warnings.append(maintenance_text(self._project.name, maintenance, environment))
            result.warnings += [
                *dns_warnings(result.addresses, answer.get("Domain", "")),
                *(each for each in answer["Warnings"] if each not in result.warnings),
            ]
            result.warnings += self._unkept() if changes else ()  # new tasks may have shown more
        result.warnings += node_warnings(self._engine, self._project.name).values()


def again(step: Callable[[], T]) -> T:
    """Return the result of a step that is repeated while the cluster does not answer."""
    return reconnecting(step, eprint)
