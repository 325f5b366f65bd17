"""Records a runtime's container configs and states, in memory and on disk."""

import asyncio
import logging
from collections.abc import Callable
from concurrent.futures import Executor
from functools import partial
from typing import TypeVar

from msgspec.structs import replace

from cluster.cancellation import whole
from cluster.errors import InvalidArgument
from worker.model.container import ContainerConfig, ContainerState, without_data
from worker.runtime import directory
from worker.runtime.directory import Layout
from worker.runtime.launch import Launcher
from worker.runtime.mounts.copy_up import fill_new_volumes
from worker.runtime.spawn import RuntimeFailed
from worker.runtime.table import ContainerTable, Entry

log = logging.getLogger("shoal.runtime")

_R = TypeVar("_R")


class Recorder:
    """The recorder stores containers' records; threads of `pool` write the files."""

    def __init__(self, layout: Layout, table: ContainerTable, launcher: Launcher, pool: Executor) -> None:
        self._layout = layout
        self._table = table
        self._launcher = launcher
        self._pool = pool

    async def create(self, config: ContainerConfig) -> None:
        """Record a new container, with its place on disk."""
        if config.secret_variables:
            config = replace(config, secret_env=str(self._layout.of(config.id).secret_variables))
        creating = asyncio.ensure_future(self._threaded(self._create, config))
        try:
            await asyncio.shield(creating)
        except asyncio.CancelledError:
            # The thread goes on, and nobody will know what it makes.
            await asyncio.wait((creating,))
            if creating.exception() is None:
                await self._threaded(self._launcher.remove, config.id)
            raise
        self._table.add(without_data(config), ContainerState())

    def _create(self, config: ContainerConfig) -> None:
        try:
            directory.create(self._layout.of(config.id), config)
            fill_new_volumes(config, self._layout)
        except BaseException:
            self._launcher.remove(config.id)
            raise

    async def reconfigure(self, config: ContainerConfig) -> None:
        """Replace a container's config."""
        await self._store(config, directory.save_config)

    async def note(self, config: ContainerConfig) -> None:
        """Replace a container's config to record a fact; a full disk does not prevent that."""
        await self._store(config, directory.note_config)

    async def _store(self, config: ContainerConfig, write: Callable[..., None], *more: object) -> None:
        """Have a thread write a changed config, and take it over.

        Whole, also for a caller that is cancelled: a thread that nobody waits for could overtake the next.
        """
        entry = self._table.find(config.id)

        async def store() -> None:
            await self._threaded(write, self._layout.of(config.id), config, *more)
            entry.config = without_data(config)

        await whole(store())

    async def update_resources(self, config: ContainerConfig) -> None:
        """Replace a container's config, and apply its limits at once if it runs. Raises InvalidArgument if
        the kernel refuses them; then, as on a full disk, nothing has changed."""
        entry = self._table.find(config.id)
        if not entry.state.running:
            await self.reconfigure(config)
            return
        limit = partial(self._launcher.update, config, entry.config.resources)
        try:
            await self._store(config, directory.save_config, limit)
        except RuntimeFailed as error:
            raise InvalidArgument(f"cannot update container {config.id[:12]}: {error}") from error

    async def finish_update(self, config: ContainerConfig) -> None:
        """Restore the limits in a container's config, if a killed daemon was changing them."""
        await self._threaded(self._finish_update, config)

    def _finish_update(self, config: ContainerConfig) -> None:
        interrupted = directory.interrupted_config(self._layout.of(config.id))
        if interrupted is not None and interrupted.resources != config.resources:
            self._launcher.update(config, interrupted.resources)

    def set_state(self, entry: Entry, state: ContainerState) -> None:
        """Store and publish a container's new state."""
        try:
            save = directory.keep_state if entry.config.volatile else directory.save_state
            save(self._layout.of(entry.config.id), state)
        except OSError as error:
            # What is true is not held back by a disk. A restart of the daemon may take it for less.
            log.error("can't store a container's state", extra={"error": str(error)})
        self._table.update(entry, state)

    async def _threaded(self, function: Callable[..., _R], *arguments: object) -> _R:
        return await asyncio.get_running_loop().run_in_executor(self._pool, function, *arguments)
