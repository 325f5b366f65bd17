"""One run of `shoal deploy` makes a release: it builds, plans, asks, posts the deployment and follows it."""

import time
from collections.abc import Callable, Iterable, Iterator
from contextlib import ExitStack, suppress
from typing import cast

from msgspec.structs import replace

from cluster.api.deployments import (
    MAX_NOTES,
    PLAIN,
    SAFE,
    Preview,
    Progress,
    Release,
    Releases,
    StepReport,
    WantedExpiry,
    WantedStack,
)
from cluster.api.spec_json import spec_json
from cluster.errors import Conflict
from cluster.seams import SECOND
from shoal.cli.output import activity, eprint
from shoal.client.answers import PlanJson, ServiceJson
from shoal.client.engine.requests import Engine
from shoal.client.stacks import deployments
from shoal.client.stacks.state import name_of
from shoal.compose.project.loading import Project
from shoal.compose.stack import Stack
from shoal.deploy.checkout.commits import commit_of, compare
from shoal.deploy.following import BriefNews, News, follow, no_line, stack_lines
from shoal.deploy.notes import profile_note
from shoal.deploy.preparation import DEPLOY, NOTHING, Choices, Preparation, again
from shoal.deploy.refusals import note_preview, unplaced_warnings
from shoal.deploy.restarts import kept_restarts
from shoal.deploy.result import Planned, Result, Status
from shoal.deploy.selection import selected
from shoal.deploy.wanted import check_preview, check_size, timeout_of, wanted_stack
from shoal.stack.images import has_named_image, moving_along
from shoal.stack.live_runs import is_in_progress, live_tasks
from shoal.stack.local_tags import moved_tag_warnings
from shoal.stack.secret_commands import with_values

STALL_TIMEOUT_SECONDS = 30.0
"""A release without progress for so long may be cancelled for files that correct it."""
_BECOMES_SAFE = (
    "this stack gets the safe defaults, which protect volume data, update without an outage and roll back "
    "the whole stack after a failure. To keep Docker's defaults, write `x-shoal: {defaults: plain}` at the "
    "top of the file."
)


def is_safe(project: Project, releases: Releases, *, whole: bool) -> bool:
    """Return whether the project's stack gets the safe defaults.

    A deployment that is not `whole` leaves a plain stack plain: its other services would stay unprotected.
    """
    return project.defaults == SAFE or (
        project.defaults != PLAIN and (whole or releases.safe or not releases.exists)
    )


class Releasing(Preparation):
    """A run fills in `result`, and prints its plan with `show`. Progress goes to standard error.

    `check_files` yields warnings and refusals about the files that tasks have changed.
    """

    def __init__(
        self,
        engine: Engine,
        project: Project,
        choices: Choices,
        result: Result,
        show: Callable[[str], None],
        warn: Callable[[str], None],
        releases: Releases,
        check_files: Callable[[Project, Stack, Preview], Iterable[str | Conflict]] = lambda *_: (),
    ) -> None:
        super().__init__(engine, project, choices, result, show, warn)
        self._safe = is_safe(project, releases, whole=not choices.services)
        self._check_files = check_files
        self._held = ExitStack()
        self._pulled = releases.pulled_images
        self._present_expiry = releases.expiry
        self._becomes_safe = self._safe and releases.exists and not releases.safe
        self._commit = commit_of(project.folder)
        self._prunes &= not choices.services
        self._in_files = list(project.inactive)

    def deploy(self) -> None:
        """Deploy. Raises ShoalError if it ends before the deployment, or the cluster can't be asked."""
        choices, result = self._choices, self._result
        outline = self._outline()
        with self._held, self._obstacles.reported():
            if not choices.dry_run:
                self._held.enter_context(self._leased())
            built = self._keep_secrets(self._build(outline))
            stack, wanted, preview = self._preview(built)
            may_act = not (choices.dry_run or self._obstacles)
            if choices.only_changes and not (self._obstacles or preview.refusals or _has_changes(preview)):
                result.status = Status.UNCHANGED
                return
            if may_act and preview.running:
                eprint(f"release {preview.running} is already deploying the same changes: following it")
                self._note_services(preview)
                self._follow(stack, self._inspect(preview.running), changes=True)
                return
            if preview.corrects:
                eprint(
                    "these files correct the health or readiness checks that a running deployment is "
                    "waiting for, so this deployment replaces it"
                )
            elif may_act and self._make_way(preview):
                stack, wanted, preview = self._preview(built)
            changes = self._plan(stack, wanted, preview)
            if choices.dry_run:
                result.status = Status.PLANNED
                return
            if changes:
                self._ask(DEPLOY)
            wanted = replace(wanted, told_notes=tuple(self._told_notes[:MAX_NOTES]))
            self._follow(stack, self._post(replace(wanted, revision=preview.revision)), changes=changes)

    def preview(self) -> Preview:
        """Build, and return the managers' plan without showing it. Raises ShoalError."""
        with self._obstacles.reported():
            preview = self._preview(self._keep_secrets(self._build(self._outline())))[2]
            self._obstacles.check()
        return preview

    def _outline(self) -> Stack:
        """Return the stack before its images exist: mistakes in the files show before a build takes time."""
        stack = self._stack({})
        self._part = self._chosen(stack)
        stack = stack if self._part is None else self._stack({})
        check_size(stack)
        return with_values(stack, self._project.folder, allowed=self._choices.allow_commands)

    def _chosen(self, stack: Stack) -> set[str] | None:
        """Return the services that are deployed; None for all."""
        if not self._choices.services:
            return None
        self._in_files += [each.name for each in stack.services]
        present = {name_of(each) for each in self._services() if not each.get("Stopped")}
        if running := self._running():  # so that the same command wants the same again
            present -= {step.name for step in running.steps if step.action == "create"}
        choices = self._choices
        names, inactive = list(choices.services), self._project.wanted_profiles
        chosen = selected(stack, names, present, inactive, no_deps=choices.no_deps, no_start=choices.no_start)
        for each in moving_along(stack.services, chosen, choices.resolve, self._pulled):
            if each.spec.name in present and not each.is_step:
                eprint(
                    f"service {each.name} is deployed too, as it shares the image {each.image} "
                    "with a selected service"
                )
                names.append(each.name)
        return selected(stack, names, present, inactive, no_deps=choices.no_deps, no_start=choices.no_start)

    def _ask(self, question: str) -> None:
        if not self._choices.yes:
            self._held.close()  # a question that nobody answers holds up nobody
            self._confirm(question)
            self._held.enter_context(self._leased())

    # --- the plan -----------------------------------------------------------------------------------------

    def _preview(self, built: Stack) -> tuple[Stack, WantedStack, Preview]:
        """Return the stack with its images' volumes, its request and its plan. Notes what is refused."""
        choices, project, registries = self._choices, self._project, self._registries
        stack, deployed = self._keep_volumes(built), self._services()
        named = choices.services or [each.name for each in stack.services if not each.is_step]
        recreated = named if choices.force_recreate else ()
        wanted = again(
            lambda: wanted_stack(
                stack,
                list(filter(has_named_image, deployed)),
                choices.resolve,
                registries.pin,
                registries.login,
                recreated,
            )
        )
        unstarted = set(map(self._namespace.scope, choices.no_start))
        wanted = replace(
            wanted,
            services=[replace(each, no_start=each.spec.name in unstarted) for each in wanted.services],
            prune=self._prunes,
            spare=list(map(self._namespace.scope, self._in_files)),
            partial=bool(choices.services),
            defaults=SAFE if self._safe else PLAIN if project.defaults else "",
            commit=self._commit.name,
            subject=self._commit.subject,
            commit_time=self._commit.time,
            checkout=self._checkout,
            timeout=timeout_of(choices.timeout if choices.has_timeout else None),
            allow_empty_volumes=choices.allow_empty_volumes,
            supersede=True,
            inputs=self._input_report(deployed),
            expires=self._expiry(),
            no_backup=choices.no_backup,
            upgrade_database=choices.upgrade_database,
        )
        with activity("the managers are making the plan"):
            preview = again(
                lambda: deployments.preview(self._engine, project.name, wanted, simulate=True, gather=True)
            )
        kept = {*self._spared(stack, deployed), *(each.spec.name for each in stack.services)}
        left_out = [each for each in deployed if name_of(each) not in kept and not self._prunes]
        self._obstacles.add_reported(preview.obstacles)
        if preview.inputs is not None:
            self._inputs = preview.inputs
        with self._obstacles.gathering():
            check_preview(self._engine, stack, preview, left_out)
        return stack, wanted, preview

    def _expiry(self) -> WantedExpiry | None:
        """Return the expiry of the files, with the time of --expires. Only a preview loses its variables."""
        given, environment = self._project.expires, self._project.environment
        if self._choices.only_changes and given is None and (kept := self._present_expiry):
            # `compose run` has no --expires, and must not make a temporary stack last.
            return WantedExpiry(after=kept.after, volumes=kept.volumes, variables=kept.variables)
        if not (after := self._choices.expires or (given.after if given else 0)):
            return None
        volumes = given is not None and given.volumes
        return WantedExpiry(
            after=after / SECOND,
            volumes=volumes,
            variables=volumes and environment is not None and bool(environment.shared),
            confirmed=self._choices.allow_expiry,
        )

    def _plan(self, stack: Stack, wanted: WantedStack, preview: Preview) -> bool:
        """Show the plan, and return whether it changes anything. Raises ShoalError for all obstacles."""
        if preview.refusals:  # such a plan is incomplete, and has no outcome
            note_preview(self._obstacles, preview, allow_empty=self._choices.allow_empty_volumes)
            self._check_obstacles()
        result, deployed, outcome = self._result, self._services(), cast("PlanJson", preview.outcome)
        changes = _has_changes(preview)
        self._note_services(preview)
        result.plan = [
            *(preview.lines if changes else preview.image_lines or [NOTHING]),
            *_obstacles(outcome),
        ]
        if not self._choices.allow_empty_volumes:  # the refusal that follows says the same
            refused = {f"Warning: {each['Message']}." for each in outcome.get("EmptyVolumes", ())}
            result.plan = [line for line in result.plan if line not in refused]
        if changes:  # otherwise even an old commit undoes nothing
            commits, warnings = compare(self._project.folder, self._commit, preview.running_commit)
            result.plan = [*commits, *result.plan]
            result.warnings += warnings
        for found in again(lambda: list(self._check_files(self._project, stack, preview))):
            if isinstance(found, str):
                result.plan.append(f"Warning: {found}.")
            else:
                self._obstacles.add(found)
        result.warnings += again(lambda: moved_tag_warnings(self._engine, stack.services, deployed))
        result.plan += again(lambda: list(self._stopped_runs(outcome, deployed)))
        result.plan += [preview.expiry] if preview.expiry else []
        hints = [_BECOMES_SAFE] if self._becomes_safe and not self._project.defaults else []
        self._told_notes = preview.told_notes
        self._profile_notes = list(map(profile_note, preview.profiles))
        specs = [spec_json(each.spec) for each in wanted.services]
        self._present(stack, deployed, specs, outcome, hints, kept_restarts(stack, deployed, preview.steps))
        self._check_data(stack, deployed, outcome)
        self._check_obstacles()
        return changes

    def _note_services(self, preview: Preview) -> None:
        steps = [step for step in preview.steps if step.kind == "service"]
        self._result.services = [Planned(step.name, _action(step), step.image) for step in steps]

    def _stopped_runs(self, outcome: PlanJson, deployed: list[ServiceJson]) -> Iterator[str]:
        """Yield a line for each run that the simulation stops. A change alone stops none of a cron job."""
        stopping = {
            each["Name"]
            for each in outcome["Services"]
            if each["Action"] != "keep" and (each["Stops"] or each["Replaced"] or each["Moves"])
        }
        for each in deployed:
            if name_of(each) in stopping and is_in_progress(live_tasks(self._engine, each)):
                yield (
                    f"Service {name_of(each)}: its run in progress would be stopped, unless it ends within "
                    "its stop grace period."
                )

    # --- the deployment -----------------------------------------------------------------------------------

    def _inspect(self, number: int) -> Release:
        return again(lambda: deployments.inspect(self._engine, self._project.name, number))

    def _running(self) -> Release | None:
        listed = again(lambda: deployments.releases(self._engine, self._project.name))
        newest = listed.releases[0] if listed.releases else None
        return self._inspect(newest.number) if newest and newest.active else None

    def _make_way(self, preview: Preview) -> bool:
        """Wait for a deployment that can't be superseded, and return whether there was one. It is cancelled
        only if it is stuck on a service that these files change."""
        running = self._running()
        if running is None:
            return False
        if running.status == "running" and not running.rolls_back:
            return self._await_setup(running)
        name = f"release {running.number}" + (f" by {running.user}" if running.user else "")
        eprint(
            f"waiting for {name} to end. To cancel it and roll it back, run `shoal cancel --stack "
            f"{running.stack}`"
        )
        running = follow(
            self._engine, running, Result(), until=_stuck_test(running, preview), news=News(no_line)
        )
        if running.status == "running":
            eprint(
                f"{name} is stuck waiting for a service. Your deployment changes that service, but cannot "
                f"start until {name} ends"
            )
            self._ask("Cancel it, and roll it back?")
            running = self._inspect(running.number)
            if _migrates(running):
                eprint(f"waiting for the migration of {name}")
                running = follow(
                    self._engine, running, Result(), until=lambda now: not _migrates(now), news=News(no_line)
                )
            with suppress(Conflict):  # it has ended meanwhile
                again(lambda: deployments.cancel(self._engine, running.stack, running.number))
            follow(self._engine, running, Result(), news=News(no_line))
        return True

    def _await_setup(self, running: Release) -> bool:
        """Wait while a first deployment's tasks may be working on their data. Return whether any was."""
        if not (names := _setting_up(running)):
            return False
        eprint(
            f"waiting for {', '.join(names)}, which may be setting up or upgrading its data. "
            f"`shoal cancel --stack {running.stack}` ends the wait, even in the middle of that work"
        )
        follow(self._engine, running, Result(), until=lambda now: not _setting_up(now), news=News(no_line))
        return True

    def _post(self, wanted: WantedStack) -> Release:
        again(self._lease.check)
        with self._lease.fencing(), activity("the managers are storing the deployment"):
            self.stage = "posting"
            return deployments.post(self._engine, self._project.name, wanted, eprint)

    def _follow(self, stack: Stack, release: Release, *, changes: bool) -> None:
        result, detach = self._result, self._choices.detach
        self.stage = "following"
        follow(
            self._engine,
            release,
            result,
            until=lambda now: detach,
            news=BriefNews(stack_lines(self._engine, stack, release.steps)),
        )
        if result.status is Status.DEPLOYED and not changes:
            result.status = Status.UNCHANGED
        self._conclude(stack, changes)


def _has_changes(preview: Preview) -> bool:
    return any(step.action not in ("keep", "pull") for step in preview.steps)


def _action(step: StepReport) -> str:
    return "update" if step.action == "replace" else step.action


def _stuck_test(running: Release, preview: Preview) -> Callable[[Release], bool]:
    """Return a test of whether a release is stuck at a service that the plan wants otherwise."""
    # The plan also shows the changes that the release is yet to write. Of those, only the image can be told.
    planned = {step.name: step.image for step in preview.steps if step.action != "keep"}
    corrected = {
        step.name
        for step in running.steps
        if step.kind == "service"
        and step.name in planned
        and (step.written or step.image != planned[step.name])
    }
    first_seen: dict[tuple[tuple[Progress, str], ...], float] = {}

    def is_stuck(release: Release) -> bool:
        now = time.monotonic()
        state = tuple((step.progress, step.message) for step in release.steps)
        has_stalled = now - first_seen.setdefault(state, now) >= STALL_TIMEOUT_SECONDS
        awaited = {step.name for step in release.steps if step.progress is Progress.RUNNING}
        return (
            release.status == "running"
            and has_stalled
            and bool(awaited & corrected)
            and not _migrates(release)
        )

    return is_stuck


def _setting_up(release: Release) -> list[str]:
    return [step.name for step in release.steps if step.upgrading]


def _migrates(release: Release) -> bool:
    return release.active and any(
        step.upgrading or (step.migration and step.progress is Progress.RUNNING) for step in release.steps
    )


def _obstacles(outcome: PlanJson) -> list[str]:
    """Return what the simulation adds to a plan: tasks that fit nowhere, quotas and warnings."""
    rest = [line["Text"] for line in outcome["Lines"] if line["Topic"] == "other"]
    return [*unplaced_warnings(outcome), *rest[len(outcome["Objects"]) :]]
