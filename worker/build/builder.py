"""The builder runs the stages that a Dockerfile's target needs, independent ones in parallel."""

import asyncio
import shutil
from collections.abc import Callable, Mapping, Sequence
from contextlib import AbstractAsyncContextManager, ExitStack, suppress
from dataclasses import replace
from pathlib import Path

from msgspec.structs import replace as changed

from cluster.errors import ShoalError
from cluster.seams import Clock
from cluster.values.reference import Reference
from worker import node
from worker.build import history, plan
from worker.build.bases import Bases, unambiguous
from worker.build.cache import Cache
from worker.build.cache import key as cache_key
from worker.build.commands import Commands
from worker.build.files import Files, Tree
from worker.build.mounting import MountProvider
from worker.build.options import BuildOptions, Report, Reports
from worker.build.plan import Folder, Origin, Plan
from worker.build.pruning import EntryFilter
from worker.build.settings import Settings
from worker.build.sources.context_cache import ContextCache
from worker.build.sources.fetching import Fetcher
from worker.build.sources.file_dates import BuildQueue
from worker.build.sources.stack_files import StackFiles
from worker.build.stage import StageBuild
from worker.build.state import State, now
from worker.build.syntax import dockerfile, stages
from worker.build.workspace import Workspaces
from worker.containers.containers import Containers
from worker.engine import Engine
from worker.images.changes import variables
from worker.images.errors import NoSuchImage
from worker.images.model import Image, ImageUser
from worker.images.oci.config import ImageConfig
from worker.images.oci.manifest import Platform
from worker.images.tar.upper import Upper

CACHE_DISK_SHARE = 0.1
"""The build cache may take this share of its disk; the excess is pruned after each build."""


class Builder:
    """The builder builds images on this node, and keeps its data in `engine.data_root/build`."""

    def __init__(self, engine: Engine, containers: Containers, clock: Clock) -> None:
        root = engine.data_root / "build"
        self.root = root
        self.engine = engine
        self.workspaces = Workspaces(root / "work")
        self.cache = Cache(root / "cache.json", engine.images, clock, self._users)
        self.files = Files(self.workspaces, Fetcher())
        self.sent = ContextCache(root / "contexts")
        self.stack_files = StackFiles(root / "stack-files", clock)
        self.queue = BuildQueue(clock)
        self._mounting = MountProvider(self.workspaces, root / "mounts")
        self.commands = Commands(engine, containers, self._mounting)

    async def open(self) -> None:
        """Clean up after a daemon that was killed."""
        await asyncio.to_thread(self.workspaces.open)
        await asyncio.to_thread(self.sent.open)
        await asyncio.to_thread(self.stack_files.open)
        await self.commands.open()
        await self.cache.open()

    async def build(self, order: BuildOptions, reports: Reports, keeping: ExitStack | None = None) -> Image:
        """Build the image. With `keeping` it is unlisted, and is held until that stack closes.

        Raises ShoalError, OSError.
        """
        read, escape = _stages(order)
        with ExitStack() as stack:
            scratch = await asyncio.to_thread(stack.enter_context, self.workspaces.folder())
            run = _Run(self, order, Settings(order.arguments, read.arguments, escape), scratch, stack)
            bases = Bases(self.engine.images, order, reports, stack)
            try:
                state = await run.result(await plan.make(read, order, escape, bases.resolve), reports)
                made = await self._finish(order, state, run.epoch, stack, listed=keeping is None)
                if keeping is not None:
                    keeping.enter_context(self.engine.images.held(made))
                else:
                    self.engine.images.notice("create", made.id, {**made.config.labels, "name": made.id})
                return made
            except ExceptionGroup as failures:
                raise _first(failures) from None
            finally:
                self.cache.save()
                max_bytes = self.engine.settings().build_cache
                if max_bytes >= 0:
                    await self.cache.trim(
                        max_bytes or int(shutil.disk_usage(self.root).total * CACHE_DISK_SHARE)
                    )

    async def inputs(self, order: BuildOptions, reports: Reports) -> tuple[Plan, list[tuple[str, Image]]]:
        """Plan a build without running it; return the plan and the named images that it reads, which
        are pulled if need be. Raises ShoalError, OSError."""
        read, escape = _stages(order)
        with ExitStack() as stack:
            bases = Bases(self.engine.images, order, reports, stack)
            try:
                return await plan.make(read, order, escape, bases.resolve), bases.found()
            except ExceptionGroup as failures:
                raise _first(failures) from None

    def environment(self, image: str) -> Mapping[str, str] | None:
        """Return an image's environment variables; None if the image is not on this node."""
        try:
            return variables(self.engine.images.get(unambiguous(image)).config)
        except ShoalError:
            return None

    async def learn(self, name: str, order: BuildOptions) -> None:
        """Import an image's inline cache for a build that is about to begin. Raises ShoalError."""
        images = self.engine.images
        image = None
        if not order.pull:
            with suppress(NoSuchImage):
                image = images.get(unambiguous(name))
        if image is None:
            auth = await order.client.credentials(Reference.parse(name).domain)
            native = order.platform.architecture == node.architecture()
            image = await images.pull(name, auth=auth, platform=str(order.platform), named=native)
        with images.held(image):
            await self.cache.learn(image)

    async def prune(self, unused_since: int = 0, chosen: EntryFilter | None = None) -> tuple[list[str], int]:
        """Prune the build cache: all, what is unused since a time, or the `chosen` entries. Return their keys
        and the bytes freed."""
        gone, freed = await self.cache.prune(unused_since, chosen)
        for remove in (
            (self.sent.prune, self.stack_files.prune, self._mounting.prune) if chosen is None else ()
        ):
            freed += await asyncio.to_thread(remove, unused_since)
        return gone, freed

    async def _finish(
        self, order: BuildOptions, state: State, epoch: int | None, holding: ExitStack, *, listed: bool
    ) -> Image:
        labels = {**state.config.labels, **order.labels}
        steps = self.cache.chain(state.key) if order.tells_steps else None
        config = changed(state.config, created=state.made or now(), labels=labels, build_steps=steps)
        if order.platform_given:
            wanted = order.platform
            variant = wanted.variant or (config.variant if config.architecture == wanted.architecture else "")
            config = changed(config, os=wanted.os, architecture=wanted.architecture, variant=variant)
        if epoch is not None:
            config = history.dated(config, state.inherited, epoch)
        return await self.engine.images.assemble(
            config, state.files, step=not listed, private_to=order.private_to, holding=holding
        )

    def _users(self) -> list[ImageUser]:
        return [
            ImageUser(config.id, config.image_id, state.running)
            for config, state in self.engine.runtime.list()
        ]


class _Run:
    """One build. Implements `worker.build.stage.Build`."""

    def __init__(
        self, builder: Builder, order: BuildOptions, settings: Settings, scratch: Path, stack: ExitStack
    ) -> None:
        self.order, self.settings, self.scratch = order, settings, scratch
        self.files, self.commands = builder.files, builder.commands
        self.emptied: set[str] = set()
        self.epoch = history.epoch(settings.given, settings.before)
        self._builder, self._stack = builder, stack
        self._states: dict[int, asyncio.Task[State]] = {}
        self._contexts: dict[Folder, asyncio.Task[Tree]] = {}

    async def result(self, planned: Plan, reports: Reports) -> State:
        """Fetch the plan's contexts, run its stages, and return the target's state. A failure ends all."""
        async with asyncio.TaskGroup() as group:
            for folder, paths in planned.paths.items():
                self._contexts[folder] = group.create_task(self._fetch(folder, paths))
            for each in planned.stages:
                report = reports.of_stage(each.stage, [step.instruction for step in each.steps])
                run = StageBuild(self, each, report).run()
                self._states[each.stage.number] = group.create_task(run, name=f"build of {each.stage.title}")
        return self._states[planned.stages[-1].stage.number].result()

    async def state_of(self, stage: int) -> State:
        """Wait for a stage, and return its final state."""
        return await asyncio.shield(self._states[stage])

    async def tree_of(self, origin: Origin) -> Tree:
        """Wait for the files of a stage, an image or a context, and return them."""
        if isinstance(origin, Folder):
            return await asyncio.shield(self._contexts[origin])
        return Tree(image=(await self.state_of(origin)).files if isinstance(origin, int) else origin)

    async def _fetch(self, folder: Folder, paths: Sequence[str]) -> Tree:
        given = self.order.named[folder.name] if folder.name else self.order.context
        if isinstance(given, Path):
            return Tree(given)
        assert callable(given)
        tree = await given(paths)
        return Tree(tree.path, copy_id=tree.copy_id)

    def _hold(self, image: Image) -> None:
        """Nobody deletes it before the build's end."""
        self._stack.enter_context(self._builder.engine.images.held(image))

    async def layer(
        self,
        state: State,
        key: str,
        what: str,
        make: Callable[[], AbstractAsyncContextManager[Upper]],
        report: Report,
        *,
        cached: bool,
    ) -> State:
        """The state with one more layer."""
        cache = self._builder.cache
        if (owner := self.order.owner) is not None:
            key = cache_key(key, "of stack", owner.stack, owner.refreshed_at)
        step = cache.find(key) if cached else None
        if step is not None:
            self._hold(step)
            report.cached()
        else:
            config = state.config
            bare = ImageConfig(architecture=config.architecture, os=config.os, created=now())
            async with make() as made:
                step = await self._builder.engine.images.add_layer(
                    made, bare, state.files, step=True, private_to=self.order.private_to, holding=self._stack
                )
            cache.put(key, state.key, step, what)
        return replace(state, files=step, key=key)

    def known(self, state: State) -> bool:
        """Whether an instruction that makes no layer has come to this in an earlier build."""
        return self._builder.cache.seen(cache_key(state.key, state.config))


def _stages(order: BuildOptions) -> tuple[stages.Stages, str]:
    """Return the Dockerfile's stages and its escape character."""
    text = dockerfile.read(order.dockerfile)
    machine = Platform(node.architecture(), "linux")
    defaults = stages.predefined(machine, order.platform, order.target or stages.last_name(text))
    return stages.read(text, order.arguments, defaults), text.escape


def _first(failures: ExceptionGroup[Exception]) -> Exception:
    """The failure that a user should hear of: a stage that waited for another one has the same."""
    for failure in failures.exceptions:
        if isinstance(failure, ExceptionGroup):
            return _first(failure)
        if isinstance(failure, ShoalError | OSError):
            return failure
    return failures.exceptions[0]
