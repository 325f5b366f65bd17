"""RUN executes a command in a container of the files so far; its changes become the layer."""

import asyncio
from collections.abc import AsyncIterator, Iterator, Mapping, Sequence
from contextlib import AsyncExitStack, asynccontextmanager, contextmanager
from dataclasses import dataclass, field
from pathlib import Path
from typing import TYPE_CHECKING, Any

from msgspec.structs import replace

from cluster.cancellation import cancel_and_wait, whole
from cluster.errors import InvalidArgument, ShoalError
from cluster.system import oom_scores
from cluster.values.quantities import amount
from cluster.values.stack_label import STACK
from worker.build.files import Tree
from worker.build.mounting import SCRIPTS, MountProvider
from worker.build.options import BuildOptions, CommandFailed, Report
from worker.build.process.running import NODE_OUT_OF_MEMORY
from worker.build.syntax.dockerfile import Heredoc, Instruction, inline
from worker.build.syntax.run_mounts import RunMount
from worker.build.workspace import in_thread
from worker.containers.request import CreateRequest, LogSettings
from worker.images.changes import SHELL, exec_form
from worker.images.model import Image
from worker.logs.reader import LogQuery
from worker.model.container import ContainerState

if TYPE_CHECKING:
    from worker.containers.containers import Containers
    from worker.engine import Engine

LABEL = "shoal.build"
"""This label marks build containers, so that those of a killed daemon can be removed."""
_HOSTNAME = "buildkitsandbox"
"""A command has this host name in each build, as with BuildKit, unless it is on the host's network."""


@dataclass(frozen=True)
class Command:
    """A Command is a parsed RUN instruction."""

    words: tuple[str, ...]
    scripts: tuple[Heredoc, ...] = ()
    """These heredocs are executable scripts."""
    mounts: tuple[tuple[RunMount, Tree], ...] = ()
    environment: Mapping[str, str] = field(default_factory=dict)
    working_dir: str = "/"
    user: str = ""
    network: str = ""


def read(instruction: Instruction, shell: Sequence[str]) -> Command:
    """Parse a RUN instruction. A lone heredoc is the script itself; the shell reads any others."""
    listed = exec_form(instruction.text)
    if listed is not None:
        if not listed:
            raise InvalidArgument("RUN requires a command")
        return Command(listed)
    text, heredocs = instruction.text, instruction.heredocs
    if not text:
        raise InvalidArgument("RUN requires at least one argument")
    scripts: tuple[Heredoc, ...] = ()
    if heredocs and inline(text, heredocs) is not None:
        text = heredocs[0].text
        if text.startswith("#!"):
            scripts, text = heredocs[:1], f"{SCRIPTS}/{heredocs[0].name}"
    else:
        text = "\n".join((text, *(f"{each.raw}{each.name}" for each in heredocs)))
    return Command((*(shell or SHELL), text), scripts)


def _lack(order: BuildOptions, state: ContainerState) -> str:
    """Say whose memory a failed step ran out of, if it did."""
    if state.node_out_of_memory:
        return f": {NODE_OUT_OF_MEMORY}"
    if not state.oom_killed or not order.host.memory:
        return ""
    whose = "by --memory" if order.owner is None else "by the stack's quota"
    return f": it ran out of memory ({amount(order.host.memory)}, {whose})"


class Commands:
    """This runner executes RUN instructions in containers."""

    def __init__(self, engine: "Engine", containers: "Containers", mounting: MountProvider) -> None:
        self._engine, self._containers, self._mounting = engine, containers, mounting
        self._running: set[asyncio.Task[Any]] = set()
        self._closed = False

    async def open(self) -> None:
        """Remove the build containers that a killed daemon left."""
        await asyncio.to_thread(self._mounting.open)
        for config, _ in list(self._engine.runtime.list()):
            if LABEL in config.labels:
                await self._containers.remove(config.id, force=True, volumes=True)

    async def close(self) -> None:
        """Cancel the running commands, and wait until their containers are removed."""
        self._closed = True
        await cancel_and_wait(*self._running)

    @contextmanager
    def _tracked(self) -> Iterator[None]:
        task = asyncio.current_task()
        if self._closed or task is None:
            raise ShoalError("the build was cancelled: shoald is stopping")
        self._running.add(task)
        try:
            yield
        finally:
            self._running.discard(task)

    @asynccontextmanager
    async def ran(
        self,
        command: Command,
        files: Image,
        order: BuildOptions,
        report: Report,
        emptied: set[str] | None = None,
    ) -> AsyncIterator[tuple[Path, list[str]]]:
        """Run a command to its end, and yield its upper directory and the mount points to leave out of the
        layer. For `emptied`, see `CacheMounts.lent`. Raises CommandFailed."""
        runtime = self._engine.runtime
        namespace = await runtime.user_namespace(runtime.defaults.ids)
        mounting = self._mounting.mounted(
            command.mounts,
            command.scripts,
            command.working_dir,
            order.client,
            namespace,
            emptied,
            order.runner,
        )
        async with AsyncExitStack() as stack:
            stack.enter_context(self._tracked())
            if order.owner is not None and order.owner.turn is not None:
                await stack.enter_async_context(order.owner.turn)
            mounted = await stack.enter_async_context(mounting)
            if any(mount.type == "tmpfs" for mount in mounted.mounts):
                mounted.mounts = await in_thread(self._mounting.with_modes, mounted.mounts, files.layers)
            environment = {**command.environment, **mounted.environment}
            network = command.network or order.host.network_mode
            request = CreateRequest(
                image=files.id,
                entrypoint=list(command.words),
                env=[f"{name}={value}" for name, value in environment.items()],
                working_dir=command.working_dir,
                user=command.user,
                hostname=order.hostname or ("" if network == "host" else _HOSTNAME),
                labels={LABEL: "1", **({STACK: order.owner.stack} if order.owner else {})},
                host_config=replace(
                    order.host,
                    mounts=mounted.mounts,
                    network_mode=network,
                    oom_score_adj=oom_scores.BUILD,
                    log_config=LogSettings(type="json-file"),
                ),
            )
            identifier, _ = await self._containers.create(
                "", request, volatile=True, build_step=True, secret_env=mounted.secret_env
            )
            try:
                report.running(identifier)
                await self._containers.start(identifier)
                await self._follow(identifier, report)
                state = await self._engine.runtime.wait(identifier)
                if state.exit_code:
                    raise CommandFailed(command.words, state.exit_code, _lack(order, state))
                upper = self._engine.runtime.upper(identifier)
                targets = [mount.target for mount in mounted.mounts]
                yield upper, await in_thread(self._mounting.places, upper, files.layers, targets)
            finally:
                await whole(self._containers.remove(identifier, force=True, volumes=True))

    async def _follow(self, identifier: str, report: Report) -> None:
        async for entry in self._engine.logs.read(identifier, LogQuery(follow=True)):
            report.output(entry.stream, entry.data)
