"""One run of `shoal deploy` takes a project from its folder to the cluster: build, plan, ask, roll out."""

import sys
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from dataclasses import dataclass, replace
from typing import TypeVar

import click

from cluster.errors import Conflict, InvalidArgument, ShoalError
from cluster.values.cluster_images import reference_of
from shoal.cli.output import eprint
from shoal.client.answers import (
    AddressesJson,
    ObjectJson,
    PlanJson,
    PlannedJson,
    ProposalJson,
    ServiceJson,
    SpecJson,
)
from shoal.client.engine.credentials import Credentials
from shoal.client.engine.requests import Engine
from shoal.client.observing import list_services
from shoal.client.probation import Probation
from shoal.client.stacks.namespace import Namespace
from shoal.client.stacks.state import name_of
from shoal.client.task_ends import PAUSED_UPDATES, update_state
from shoal.client_side.deploy import ALWAYS, NEVER, Deployment, Options
from shoal.client_side.interference import check_untouched
from shoal.client_side.plan_additions import base_changes, task_sentences, with_paused_kept
from shoal.client_side.rollout import Rollout, standings
from shoal.compose.project.loading import Project
from shoal.compose.stack import Stack
from shoal.deploy.building import build_images, missing_copies, taken_secrets
from shoal.deploy.context import Listing
from shoal.deploy.identity import Record, origin_of
from shoal.deploy.image_volumes import ImageVolumes
from shoal.deploy.kept_secrets import exposed_secrets, left_configs, with_kept_secrets
from shoal.deploy.kept_volumes import with_image_volumes
from shoal.deploy.lease import Lease
from shoal.deploy.left_volumes import hidden_data, hidden_files, left_volumes, moved_volumes
from shoal.deploy.reconnecting import reconnecting
from shoal.deploy.refusals import check_hidden, check_losses, check_plan
from shoal.deploy.registries import Registries
from shoal.deploy.result import Planned, Result, Status
from shoal.earlier.older_managers import check_groups, warn_of_ignored_options
from shoal.stack.failovers import failover_warnings
from shoal.stack.planning import plan_lines, plan_of, stack_proposal
from shoal.stack.secret_commands import with_values

T = TypeVar("T")
_NOTHING = "Nothing would change."
_ONLY_TASKS = "The files change nothing. The cluster is still at work on what is deployed:"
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


class Run:
    """A run fills in `result`, and prints its plan with `show`. Progress goes to standard error.

    `warn` gets each warning that is known before the rollout, as soon as it is, and again below the plan.
    """

    def __init__(
        self,
        engine: Engine,
        project: Project,
        choices: Choices,
        result: Result,
        show: Callable[[str], None],
        warn: Callable[[str], None] = eprint,
    ) -> None:
        self._engine, self._project, self._choices = engine, project, choices
        self._result, self._show, self._warn = result, show, warn
        self._namespace = Namespace(project.name)
        self._record = Record(engine, self._namespace, origin_of(project.folder))
        self._lease = Lease(engine, project.name, eprint)
        self._registries = Registries(engine, Credentials.usual(), ask=choices.resolve != NEVER)
        self._image_volumes = ImageVolumes(engine, self._namespace, self._registries)
        self._planned: list[SpecJson] = []
        self._warned: list[str] = []
        self._stored: dict[str, SpecJson] = {}
        """The files' services had these specs when the plan was made, by id."""
        self._options = Options(
            prune=choices.prune or project.removes_orphans,
            spared=project.inactive,
            restart_failed=True,
            resolve=choices.resolve,
            auth=self._registries.login,
            pin=self._registries.pin,
            timeout=choices.timeout,
            allow_empty_volumes=choices.allow_empty_volumes,
            tell=eprint,
            warn=lambda warning: None,  # the plan has them
        )

    def deploy(self) -> None:
        """Deploy. Raises ShoalError if it ends before the rollout, or the cluster can't be asked."""
        outline = self._outline()
        if self._choices.dry_run:
            self._plan(self._keep_volumes(self._keep_secrets(self._build(outline))))
            self._result.status = Status.PLANNED
            return
        with self._leased():
            stack = self._keep_volumes(self._keep_secrets(self._build(outline)))
            before = self._specs()
            changes = self._plan(stack)
            if self._choices.yes or not changes:
                self._roll_out(stack, changes)
                return
        self._confirm()  # without the lease: a question that nobody answers holds up nobody
        with self._leased():
            if self._specs() != before:
                raise Conflict(
                    f"stack {self._project.name} has changed since this plan was made. Nothing was changed: "
                    "run the command again for a new plan"
                )
            self._roll_out(stack, changes)

    def _outline(self) -> Stack:
        """Return the stack before its images exist: mistakes in the files show before a build takes time."""
        project = self._project
        stack = project.stack({key: reference_of(project.name, key, _NOT_BUILT) for key in project.builds})
        return with_values(stack, project.folder, allowed=self._choices.allow_commands)

    @contextmanager
    def _leased(self) -> Iterator[None]:
        _again(self._lease.take)
        with self._lease.kept():
            yield

    def _services(self) -> list[ServiceJson]:
        return _again(lambda: list_services(self._engine, self._namespace.filter))

    def _specs(self) -> dict[str, SpecJson]:
        """Return the services' specs without their modes: the autoscaler's work spoils no plan."""
        return {each["ID"]: {**each["Spec"], "Mode": None} for each in self._services()}

    def _build(self, outline: Stack) -> Stack:
        """Make sure that the stack is this project's, and return it with its images."""
        project = self._project
        wanted = {each.name: "" if each.name in project.builds else each.image for each in outline.services}
        wanted |= dict.fromkeys(project.inactive, "")
        if not self._choices.take_over:
            _again(lambda: self._record.check(wanted, self._services()))
        if not project.builds:
            return outline
        images = _again(
            lambda: build_images(self._engine, project.name, project.builds, eprint, self._listed)
        )
        self._result.warnings += _again(lambda: missing_copies(self._engine, images.values()))
        return replace(project.stack(images), secrets=outline.secrets)

    def _listed(self, services: str, listing: Listing) -> None:
        for warning in taken_secrets(services, listing, self._project.private_files):
            if warning not in self._result.warnings:
                self._result.warnings.append(warning)
                self._warn(warning)

    def _keep_secrets(self, stack: Stack) -> Stack:
        return with_kept_secrets(stack, self._names("/secrets")) if stack.configs else stack

    def _names(self, path: str) -> list[str]:
        """Return the names of the stack's secrets or configs."""
        listed: list[ObjectJson] = _again(lambda: self._engine.get(path, filters=self._namespace.filter))
        return [name_of(each) for each in listed or ()]

    def _keep_volumes(self, stack: Stack) -> Stack:
        deployed = self._services()
        return _again(lambda: with_image_volumes(stack, deployed, self._image_volumes.declared))

    def _plan(self, stack: Stack) -> bool:
        """Show the plan, and return whether it changes anything. Raises what the managers would refuse."""
        result, engine = self._result, self._engine
        check_groups(engine, stack)
        deployed = self._services()
        proposal, plan = _again(lambda: self._ask_for_plan(stack))
        plan = with_paused_kept(plan, self._stopped(stack, deployed))
        images = {
            spec["Name"]: spec["TaskTemplate"]["ContainerSpec"]["Image"] for spec in proposal["Services"]
        }
        own = [each for each in plan["Services"] if each["Name"] in images or each["Action"] != "keep"]
        result.services = [Planned(each["Name"], _action(each), images.get(each["Name"], "")) for each in own]
        left = (*self._left(stack, deployed), *self._bases(deployed, images))
        notes = dict.fromkeys((*self._project.notes, *stack.warnings, *left))
        result.notes = [note for note in notes if note not in self._project.warnings]
        result.plan = [line["Text"] for line in plan_lines(plan) if line["Topic"] not in ("stays", "nothing")]
        result.plan += _again(lambda: list(task_sentences(engine, stack, deployed, plan["Services"])))
        changes = bool(plan["Objects"]) or any(each.action != "keep" for each in result.services)
        if not changes:
            result.plan.insert(0, idle_heading(plan["Services"]))
        self._stored = {each["ID"]: each["Spec"] for each in deployed if name_of(each) in images}
        self._planned = proposal["Services"]
        hidden = list(hidden_data(stack, deployed))
        covered = list(hidden_files(stack, deployed))
        spared = set(map(self._namespace.scope, self._project.inactive))
        warnings = [*self._project.warnings, *left_volumes(stack, deployed, spared), *self._exposed(stack)]
        warnings += [*self._unkept(), *(warning for _, warning in hidden)]
        warnings += [*(each.warning for each in covered), *moved_volumes(stack, deployed)]
        self._warned = warnings
        result.plan += [f"Warning: {warning}." for warning in warnings]
        hidden += [(each.service, each.warning) for each in covered if each.first]
        self._show(f"Plan for stack {self._project.name}:")
        for line in (*(f"Note: {note}" for note in result.notes), *result.plan):
            self._show(f"  {line}")
        self._warn_ahead(stack, plan)
        warn_of_ignored_options(engine, {key for each in stack.services for key in each.spec.labels or ()})
        external, allowed = self._project.external_volumes, self._choices.allow_empty_volumes
        _again(lambda: check_plan(engine, plan, external, allow_empty=allowed))
        check_hidden([name for name, _ in hidden], allowed=allowed)
        check_losses(_again(lambda: self._image_volumes.losses(plan["Services"])), allowed=allowed)
        return changes

    def _warn_ahead(self, stack: Stack, plan: PlanJson) -> None:
        """Show the builds' warnings, and those that the deployed stack would get."""
        expected = [*failover_warnings(self._engine, stack), *plan.get("StackWarnings", ())]
        for warning in (*self._result.warnings, *expected):
            self._warn(warning)
        if self._choices.dry_run:  # otherwise the result gets those that still hold after the rollout
            self._result.warnings += expected

    def _bases(self, deployed: list[ServiceJson], images: dict[str, str]) -> Iterator[str]:
        """Yield notes on the base images of the built services."""
        yield from base_changes(deployed, images, lambda: _again(lambda: self._engine.get("/shoal/images")))
        unpulled = [key for key, build in self._project.builds.items() if not build.pull]
        if unpulled and self._choices.resolve == ALWAYS:
            yield f"--resolve-image keeps the base images of {', '.join(unpulled)}: `pull: true` renews them"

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
        warnings = _again(lambda: self._image_volumes.warnings(self._planned))
        return [warning for warning in warnings if warning not in self._warned]

    def _ask_for_plan(self, stack: Stack) -> tuple[ProposalJson, PlanJson]:
        try:
            proposal = stack_proposal(self._engine, stack, self._options, self._choices.resolve)
            return proposal, plan_of(self._engine, proposal)
        except ShoalError as error:
            if error.status < 500:
                Deployment(self._engine, stack, self._options).check()  # it names file and line
            raise

    def _left(self, stack: Stack, deployed: list[ServiceJson]) -> Iterator[str]:
        """Yield notes on the services and configs that the files no longer have."""
        spared = set(map(self._namespace.scope, self._project.inactive))
        yield from left_configs(stack, deployed)
        others = self._others(stack)
        for name in others:
            yield f"service {name} is not deployed now, but gets the secrets and configs that change"
        kept = {*spared, *others, *(each.spec.name for each in stack.services)}
        for name in () if self._options.prune else sorted(map(name_of, deployed)):
            if name not in kept:
                yield f"service {name} is not in the files, and stays as it is: --prune removes it"

    def _confirm(self) -> None:
        if not sys.stdin.isatty():
            raise InvalidArgument("nothing was changed: there is no terminal to ask at, so add --yes")
        if not click.confirm("Deploy?", err=True):
            raise Conflict("nothing was changed")

    def _roll_out(self, stack: Stack, changes: bool) -> None:
        result = self._result
        _again(self._lease.check)
        if changes or not _again(lambda: self._is_settled(stack)):
            anew = self._choices.take_over or not self._services()
            options = replace(self._options, paused=_again(lambda: self._paused(stack)))
            with self._lease.fencing():
                _again(lambda: self._write_record(anew=anew))
                Rollout(self._engine, stack, options, self._lease.check, self._others(stack)).run(result)
            if result.status is Status.DEPLOYED and not changes:
                result.status = Status.UNCHANGED
        else:
            _again(lambda: check_untouched(self._engine, self._namespace, self._stored))
            result.status = Status.UNCHANGED
        result.warnings += failover_warnings(self._engine, stack)
        if result.status not in (Status.FAILED, Status.ROLLED_BACK):
            path = f"/shoal/stacks/{self._project.name}/addresses"
            answer: AddressesJson = _again(lambda: self._engine.get(path))
            result.addresses = answer["Addresses"]
            result.warnings += answer["Warnings"]
            result.warnings += self._unkept() if changes else ()  # new tasks may have shown more

    def _write_record(self, *, anew: bool) -> None:
        self._lease.check()
        self._record.write(anew=anew)

    def _paused(self, stack: Stack) -> list[str]:
        """Return the services whose update has failed, and that get neither a change nor a login."""
        kept = {each.name for each in self._result.services if each.action == "keep"}
        return [name for name in self._stopped(stack, self._services()) if name in kept]

    def _stopped(self, stack: Stack, deployed: list[ServiceJson]) -> list[str]:
        """Return the services whose update has failed, and that get no login."""
        states = {name_of(each): update_state(each) for each in deployed}
        return [
            name
            for each in stack.services
            if states.get(name := each.spec.name) in PAUSED_UPDATES
            and not self._registries.needs_login(each.image)
        ]

    def _is_settled(self, stack: Stack) -> bool:
        """Return whether there is nothing to wait for, and no login to renew."""
        names = {each.spec.name for each in stack.services}
        ids = {name_of(each): each["ID"] for each in self._services() if name_of(each) in names}
        states = standings(self._engine, ids, Probation(self._engine)).values()
        done = all(each.convergence.done and not each.convergence.unproven for each in states)
        return done and not any(self._registries.needs_login(each.image) for each in stack.services)


def idle_heading(services: Sequence[PlannedJson]) -> str:
    """Return the first sentence of a plan that writes nothing."""
    busy = any(_touches_tasks(each) or each.get("Finishing") for each in services)
    return _ONLY_TASKS if busy else _NOTHING


def _touches_tasks(planned: PlannedJson) -> bool:
    return any(planned.get(key) for key in ("Starts", "Stops", "Replaced", "Moves", "Runs"))


def _action(planned: PlannedJson) -> str:
    """An update to the stored spec that touches no task only clears the status of a rollback."""
    idle = not planned["Changes"] and not _touches_tasks(planned)
    return "keep" if planned["Action"] == "update" and idle else planned["Action"]


def _again(step: Callable[[], T]) -> T:
    return reconnecting(step, eprint)
