"""The client's own run of `shoal deploy` builds, plans, asks and rolls out."""

from collections.abc import Callable, Sequence
from dataclasses import replace

from cluster.errors import Conflict, ShoalError
from shoal.cli.output import eprint
from shoal.client.answers import (
    PlanJson,
    PlannedJson,
    ProposalJson,
    ServiceJson,
    SpecJson,
)
from shoal.client.engine.requests import Engine
from shoal.client.probation import Probation
from shoal.client.stacks.state import name_of
from shoal.client.task_ends import PAUSED_UPDATES, update_state
from shoal.client_side import data_checks
from shoal.client_side.deploy import Deployment, Options
from shoal.client_side.interference import check_untouched
from shoal.client_side.plan_additions import task_sentences, with_paused_kept
from shoal.client_side.planning import stack_proposal
from shoal.client_side.rollout import Rollout, standings
from shoal.compose.project.loading import Project
from shoal.compose.stack import Stack
from shoal.deploy.preparation import NOTHING, Choices, Preparation, again
from shoal.deploy.restarts import with_kept_restarts
from shoal.deploy.result import Planned, Result, Status
from shoal.earlier.older_managers import check_groups, warn_of_ignored_options
from shoal.stack.planning import plan_lines, plan_of

_ONLY_TASKS = "The files change nothing. The cluster is still applying earlier changes:"


class Run(Preparation):
    """A run fills in `result`, and prints its plan with `show`. Progress goes to standard error."""

    def __init__(
        self,
        engine: Engine,
        project: Project,
        choices: Choices,
        result: Result,
        show: Callable[[str], None],
        warn: Callable[[str], None] = eprint,
    ) -> None:
        super().__init__(engine, project, choices, result, show, warn)
        self._stored: dict[str, SpecJson] = {}
        """The files' services had these specs when the plan was made, by id."""
        self._options = Options(
            prune=self._prunes,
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
        with self._obstacles.reported():
            self._deploy()

    def _deploy(self) -> None:
        outline = self._outline()
        if self._choices.dry_run:
            self._plan(self._completed(outline))
            self._result.status = Status.PLANNED
            return
        with self._leased():
            stack = self._completed(outline)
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

    def _completed(self, outline: Stack) -> Stack:
        """Return the stack with its images, and with all that it keeps of the running one."""
        built = self._keep_volumes(self._keep_secrets(self._build(outline)))
        deployed = self._services()
        stack, judgement = self._keep_inputs(built, deployed)
        self._conclude_inputs(judgement)
        return with_kept_restarts(stack, deployed)

    def _specs(self) -> dict[str, SpecJson]:
        """Return the services' specs without their modes: the autoscaler's work spoils no plan."""
        return {each["ID"]: {**each["Spec"], "Mode": None} for each in self._services()}

    def _plan(self, stack: Stack) -> bool:
        """Show the plan, and return whether it changes anything. Raises what the managers would refuse."""
        result, engine = self._result, self._engine
        check_groups(engine, stack)
        deployed = self._services()
        proposal, plan = again(lambda: self._ask_for_plan(stack))
        plan = with_paused_kept(plan, self._stopped(stack, deployed))
        images = {
            spec["Name"]: spec["TaskTemplate"]["ContainerSpec"]["Image"] for spec in proposal["Services"]
        }
        own = [each for each in plan["Services"] if each["Name"] in images or each["Action"] != "keep"]
        result.services = [Planned(each["Name"], _action(each), images.get(each["Name"], "")) for each in own]
        result.plan = [line["Text"] for line in plan_lines(plan) if line["Topic"] not in ("stays", "nothing")]
        result.plan += again(lambda: list(task_sentences(engine, stack, deployed, plan["Services"])))
        changes = bool(plan["Objects"]) or any(each.action != "keep" for each in result.services)
        if not changes:
            result.plan.insert(0, idle_heading(plan["Services"]))
        self._stored = {each["ID"]: each["Spec"] for each in deployed if name_of(each) in images}
        self._present(stack, deployed, proposal["Services"], plan)
        warn_of_ignored_options(engine, {key for each in stack.services for key in each.spec.labels or ()})
        self._check_data(stack, deployed, plan)
        self._check_obstacles()
        return changes

    def _data_warnings(self, stack: Stack, deployed: list[ServiceJson]) -> list[str]:
        warnings = [
            *data_checks.left_volumes(stack, deployed, self._spared(stack, deployed)),
            *(warning for _, warning in data_checks.hidden_data(stack, deployed)),
            *(each.warning for each in data_checks.hidden_files(stack, deployed)),
            *data_checks.moved_volumes(stack, deployed),
        ]
        return [each for each in warnings if f"Warning: {each}." not in self._result.plan]

    def _check_data(self, stack: Stack, deployed: list[ServiceJson], plan: PlanJson) -> None:
        super()._check_data(stack, deployed, plan)
        allowed = self._choices.allow_empty_volumes
        hidden = [name for name, _ in data_checks.hidden_data(stack, deployed)]
        hidden += [each.service for each in data_checks.hidden_files(stack, deployed) if each.first]
        with self._obstacles.gathering():
            data_checks.check_hidden(hidden, allowed=allowed)
        losses = again(lambda: data_checks.anonymous_losses(plan["Services"], self._image_volumes.in_tasks))
        with self._obstacles.gathering():
            data_checks.check_losses(losses, allowed=allowed)

    def _ask_for_plan(self, stack: Stack) -> tuple[ProposalJson, PlanJson]:
        try:
            proposal = stack_proposal(self._engine, stack, self._options, self._choices.resolve)
            return proposal, plan_of(self._engine, proposal)
        except ShoalError as error:
            if error.status < 500:
                Deployment(self._engine, stack, self._options).check()  # it names file and line
            raise

    def _roll_out(self, stack: Stack, changes: bool) -> None:
        result = self._result
        self.stage = "writing"
        again(self._lease.check)
        if changes or not again(lambda: self._is_settled(stack)):
            options = replace(self._options, paused=again(lambda: self._paused(stack)))
            with self._lease.fencing():
                again(self._write_record)
                Rollout(self._engine, stack, options, self._lease.check, self._others(stack)).run(result)
            if result.status is Status.DEPLOYED and not changes:
                result.status = Status.UNCHANGED
        else:
            again(lambda: check_untouched(self._engine, self._namespace, self._stored))
            if self._choices.take_over:
                again(self._write_record)
            result.status = Status.UNCHANGED
        self._conclude(stack, changes)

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
    return _ONLY_TASKS if busy else NOTHING


def _touches_tasks(planned: PlannedJson) -> bool:
    return any(planned.get(key) for key in ("Starts", "Stops", "Replaced", "Moves", "Runs"))


def _action(planned: PlannedJson) -> str:
    """An update to the stored spec that touches no task only clears the status of a rollback."""
    idle = not planned["Changes"] and not _touches_tasks(planned)
    return "keep" if planned["Action"] == "update" and idle else planned["Action"]
