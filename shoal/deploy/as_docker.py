"""`shoal stack deploy` and `shoal plan stack` want a stack as docker would deploy it."""

from collections.abc import Callable, Iterator
from contextlib import suppress
from typing import cast

from msgspec.structs import replace

from cluster.api.deployments import PLAIN, Preview, Progress, Release, StepReport, WantedStack
from cluster.errors import ErrorCode, ShoalError
from shoal.cli.obstacles import Obstacles
from shoal.cli.output import eprint, print_warnings
from shoal.client.answers import PlanJson, ServiceJson
from shoal.client.engine.credentials import Credentials
from shoal.client.engine.requests import Engine
from shoal.client.observing import list_services
from shoal.client.pinning import LOG_IN, SEND_LOGIN, pin
from shoal.client.stacks import deployments
from shoal.client.stacks.state import name_of
from shoal.compose.stack import Stack
from shoal.deploy.following import News, failure_text, follow, no_line, stack_lines
from shoal.deploy.image_volumes import ImageVolumes
from shoal.deploy.refusals import note_preview
from shoal.deploy.registries import Registries
from shoal.deploy.result import Result, Status
from shoal.deploy.wanted import check_preview, check_size, wanted_stack
from shoal.stack.images import NEVER
from shoal.stack.planning import with_reruns


class _StartOrder(News):
    """This tells once of each dependency that a service waits for, by the names in the files."""

    def __init__(self, stack: Stack, line_of: Callable[[StepReport], str]) -> None:
        super().__init__(line_of)
        self._scope = stack.namespace.scope
        self._services = {each.spec.name: each for each in stack.services}
        self._steps: dict[str, StepReport] = {}
        self._awaited: dict[tuple[str, str], str] = {}

    def of(self, release: Release, now: float) -> Iterator[str]:
        self._steps = {step.name: step for step in release.steps if step.kind == "service"}
        return super().of(release, now)

    def wait_line(self, step: StepReport, seconds: float) -> str:
        if step.kind != "service" or (service := self._services.get(step.name)) is None:
            return super().wait_line(step, seconds)
        if step.progress is not Progress.PENDING and not step.migration:
            return ""
        for each in service.depends_on.values() if step.progress is Progress.PENDING else ():
            other = self._steps.get(self._scope(each.name))
            if other is not None and other.progress is Progress.RUNNING:
                line = f"service {service.name}: waits for {each.name} ({each.condition}): {other.message}"
                return self._awaited.setdefault((service.name, each.name), line)
        return super().wait_line(step, seconds)


class StackDeployment:
    """This deploys a stack. `with_login` gives the nodes the user's logins. Raises ShoalError."""

    def __init__(
        self,
        engine: Engine,
        stack: Stack,
        *,
        prune: bool,
        resolve: str,
        allow_empty_volumes: bool,
        with_login: bool = False,
        timeout: float = 0,
        no_backup: bool = False,
        upgrade_database: bool = False,
    ) -> None:
        check_size(stack)
        self._engine, self._stack, self._name = engine, stack, stack.namespace.name
        self._resolve = resolve
        releases = deployments.releases(engine, self._name)
        self._newest = max((each.number for each in releases.releases), default=0)
        deployed = list_services(engine, stack.namespace.filter) if releases.exists else []
        own = {each.spec.name for each in stack.services}
        self._left_out: list[ServiceJson] = [
            each for each in deployed if not prune and name_of(each) not in own
        ]
        login = Credentials.usual().header if with_login else lambda image: ""
        advice = LOG_IN if with_login else SEND_LOGIN
        self._wanted: WantedStack = replace(
            wanted_stack(
                stack, deployed, resolve, lambda spec, auth, _: pin(engine, spec, auth, advice), login
            ),
            prune=prune,
            defaults="" if releases.exists else PLAIN,
            as_docker=True,
            supersede=True,
            timeout=timeout,
            allow_empty_volumes=allow_empty_volumes,
            no_backup=no_backup,
            upgrade_database=upgrade_database,
        )

    def plan(self) -> PlanJson:
        """Return where the tasks would run. Raises InvalidArgument."""
        outcome = cast("PlanJson", self._preview(simulate=True).outcome)
        return with_reruns(outcome, [each.spec.name for each in self._stack.services if each.is_step])

    def _preview(self, *, simulate: bool = False) -> Preview:
        preview = deployments.preview(self._engine, self._name, self._wanted, simulate=simulate, gather=True)
        obstacles = Obstacles()
        with obstacles.gathering():
            check_preview(self._engine, self._stack, preview, self._left_out)
        if preview.refusals or preview.obstacles:  # a plan that only loses data is shown before its refusal
            note_preview(obstacles, preview, allow_empty=self._wanted.allow_empty_volumes)
        obstacles.check()
        return preview

    def write(self, tell: Callable[[str], None]) -> Release:
        """Post the deployment, and follow it until all is written. Raises ShoalError."""
        if self._wanted.allow_empty_volumes:
            print_warnings(*(each.message for each in self._preview().empty_volumes))
        try:
            release = deployments.post(self._engine, self._name, self._wanted, eprint)
        except ShoalError as error:
            if error.error_code == ErrorCode.DEPLOYMENT_REFUSED:
                self._preview()  # it names file and line
            raise
        told = "\n".join(self._stack.warnings)
        # The file's own warnings are already printed, with a place instead of a subject before the colon.
        warnings = [each for each in release.warnings if (each.partition(": ")[2] or each) not in told]
        print_warnings(*dict.fromkeys((*warnings, *self._inner_volumes())))
        joined = release.number <= self._newest  # an earlier command has begun the same
        earlier = {(step.kind, step.name) for step in release.steps if joined and step.written}
        written = stack_lines(self._engine, self._stack)

        def line_of(step: StepReport) -> str:
            if step.action != "keep" and (step.kind, step.name) not in earlier:
                return written(step)
            return f"service {step.name}: unchanged" if step.kind == "service" and step.image else ""

        return self._follow(release, tell, _is_written, _StartOrder(self._stack, line_of))

    def _inner_volumes(self) -> list[str]:
        registries = Registries(self._engine, Credentials.usual(), ask=self._resolve != NEVER)
        with suppress(ShoalError):  # the deployment is under way; the managers tell once a task runs
            return list(ImageVolumes(self._engine, self._stack.namespace, registries).inner(self._stack))
        return []

    def wait(self, release: Release, tell: Callable[[str], None]) -> None:
        """Follow the release to its end. Raises ShoalError unless it is deployed."""
        self._follow(release, tell, lambda now: False, News(no_line))
        tell("done")

    def _follow(
        self,
        release: Release,
        tell: Callable[[str], None],
        until: Callable[[Release], bool],
        news: News,
    ) -> Release:
        result = Result()
        release = follow(self._engine, release, result, tell, until=until, news=news)
        if result.status not in (Status.DEPLOYED, Status.UNCHANGED) and not until(release):
            raise ShoalError("\n".join([result.error, *map(failure_text, result.failures)]))
        return release


def _is_written(release: Release) -> bool:
    """Return whether each step is written and none is taken back, and the migrations are over."""
    return release.status != "rolling-back" and all(
        step.progress in (Progress.DONE, Progress.SKIPPED)
        or (step.written and not step.migration and step.progress not in (Progress.UNDOING, Progress.UNDONE))
        for step in release.steps
    )
