"""Runs the tasks that copy containers' logs to JSON files and to Loki."""

import asyncio
import logging
from collections.abc import Awaitable, Callable
from functools import partial
from pathlib import Path

from cluster.cancellation import cancel_and_wait, whole
from cluster.log_drivers.loki import LOKI
from cluster.seams import Clock
from worker.logs import json_file
from worker.logs.cursor import Source
from worker.logs.loki import LokiSender
from worker.model.container import ContainerConfig

log = logging.getLogger("shoal.logs")

JsonLogs = Callable[[str], Path]

_LAST_LINES_SECONDS = 5.0
"""A container's removal waits so long for its last lines to be copied."""


class LogCopies:
    """The copies have one task for each container. `json_logs` returns the path of a JSON log by the id; with
    None there are no such logs."""

    def __init__(self, clock: Clock, json_logs: JsonLogs | None = None) -> None:
        self._clock, self._json_logs = clock, json_logs
        self._tasks: dict[str, asyncio.Task[None]] = {}
        self._senders: dict[str, LokiSender] = {}

    def json_path(self, config: ContainerConfig) -> Path | None:
        """Return the path of a container's JSON log, or None if it has none."""
        if self._json_logs is None or config.log.driver != "json-file":
            return None
        return self._json_logs(config.id)

    def begin(self, config: ContainerConfig, source: Source) -> None:
        """Copy a container's log from where the last task stopped, until the container has ended."""
        run: Callable[[], Awaitable[None]]
        if config.log.driver == LOKI.name:
            sender = LokiSender(config, source, source.path.with_name("loki-position"), self._clock)
            self._senders[config.id], run = sender, sender.run
        elif (path := self.json_path(config)) is not None:
            note = source.path.with_name("json-position")
            run = partial(json_file.copy_log, config, source, path, note, self._clock)
        else:
            return
        if (before := self._tasks.get(config.id)) is not None:
            before.cancel()
        self._tasks[config.id] = asyncio.create_task(_after(before, run, config.id))

    async def finish(self, id: str) -> None:
        """End the copy of a container that is being removed: Loki gets its last lines, JSON files go."""
        task = self._tasks.pop(id, None)
        if task is not None and (sender := self._senders.pop(id, None)) is not None:
            sender.hurry()
            await asyncio.wait((task,), timeout=_LAST_LINES_SECONDS)
            if not task.done():
                log.error(
                    "dropped the last lines of a removed container: Loki is slow", extra={"container": id}
                )
        if task is not None:
            task.cancel()
            await asyncio.wait((task,))
        if self._json_logs is not None:
            await asyncio.to_thread(json_file.remove, self._json_logs(id))

    async def close(self) -> None:
        """Stop copying; the next `begin` resumes at the stored position."""
        await cancel_and_wait(*self._tasks.values())


async def _after(before: asyncio.Task[None] | None, run: Callable[[], Awaitable[None]], id: str) -> None:
    if before is not None:
        await whole(asyncio.wait((before,)))
    try:
        await run()
    except Exception:
        log.exception("can't copy a container's log", extra={"container": id})
