"""Rotates, forwards and reads the logs of a runtime's containers."""

import asyncio
import logging
from collections.abc import AsyncGenerator, Awaitable, Callable, Iterator
from functools import partial
from pathlib import Path

from cluster import log_drivers
from cluster.errors import NotImplementedHere
from cluster.log_drivers.loki import LOKI
from cluster.protocol.log_lines import LogEntry
from cluster.seams import Clock
from worker.inotify import Inotify
from worker.logs import journald, loki
from worker.logs.attributes import attributes
from worker.logs.copies import JsonLogs, LogCopies
from worker.logs.cursor import Source
from worker.logs.forwarding import LogForwarders
from worker.logs.reader import LogQuery, read_batches, read_log
from worker.logs.rotation import LogRotator, RotationPolicy, rotation_policy
from worker.model.container import ContainerConfig
from worker.runtime.directory import Layout
from worker.runtime.table import ContainerTable

log = logging.getLogger("shoal.logs")


class RuntimeLogs:
    """This part of the runtime manages its containers' logs."""

    def __init__(
        self, layout: Layout, table: ContainerTable, clock: Clock, json_logs: JsonLogs | None = None
    ) -> None:
        self._layout = layout
        self._table = table
        self._clock = clock
        self._policies: dict[str, tuple[Path, Path, RotationPolicy]] = {}
        self._senders = LogForwarders(clock)
        self._copies = LogCopies(clock, json_logs)
        self._inotify: Inotify | None = None
        self._rotating: asyncio.Task[None] | None = None

    def start(self, inotify: Inotify) -> None:
        """Start log rotation, and enable following logs."""
        self._inotify = inotify
        self._rotating = asyncio.create_task(LogRotator(self._clock, self._limited).run())
        self._rotating.add_done_callback(_report)

    async def close(self) -> None:
        """Stop rotating and forwarding; the containers continue to write."""
        await self._senders.close()
        await self._copies.close()
        self._inotify = None
        if self._rotating is not None:
            self._rotating.cancel()
            await asyncio.wait((self._rotating,))

    def check(self, config: ContainerConfig) -> None:
        """Validate a container's log settings. Raises InvalidArgument, TemplateError."""
        if log_drivers.named(config.log.driver).journal:
            journald.must_be_available()
        rotation_policy(config.log)
        attributes(config)

    def add(self, config: ContainerConfig) -> None:
        """Register a container's log for rotation."""
        if (policy := rotation_policy(config.log)) is not None:
            paths = self._layout.of(config.id)
            self._policies[config.id] = paths.log, paths.control, policy

    async def finish(self, id: str) -> None:
        """Wait briefly for a container's last lines to be forwarded, before it is removed."""
        await self._senders.finish(id)
        await self._copies.finish(id)

    def forget(self, id: str) -> None:
        """Unregister the log of a container that was removed."""
        self._policies.pop(id, None)

    async def check_server(self, config: ContainerConfig) -> None:
        """Raise Unavailable if the log server is unreachable: as in dockerd, the container can't start.
        It starts without Loki, as with Grafana's plugin; only the files for TLS must be there."""
        if config.log.driver == LOKI.name:
            loki.tls_context(config.log.options)
        else:
            await self._senders.check(config)

    def path(self, config: ContainerConfig) -> Path:
        """Return the newest file of a container's log: the one in JSON, if it has such."""
        return self._copies.json_path(config) or self._layout.of(config.id).log

    def send(self, config: ContainerConfig) -> None:
        """Start forwarding a running container's log, if its driver has a server."""
        if config.log.driver != LOKI.name:
            note = self._layout.of(config.id).home / "sent"
            self._senders.begin(config, partial(self.read, config.id), note)
        self.copy(config)

    def copy(self, config: ContainerConfig) -> None:
        """Start copying a container's log to Loki or to JSON files, if it goes there; it may have ended."""
        if self._inotify is not None:
            ended = partial(self._table.ended, self._table.find(config.id))
            self._copies.begin(config, Source(self._layout.of(config.id).log, self._inotify, ended))

    def read(self, id: str, query: LogQuery) -> AsyncGenerator[LogEntry, None]:
        """Return a container's log entries. Raises NotFound, or NotImplementedHere if none are kept."""
        path, ended = self._source(id)
        return read_log(path, query, self._inotify, ended)

    def batches(self, id: str, query: LogQuery) -> AsyncGenerator[list[LogEntry], None]:
        """Return what `read` does, many entries at a time."""
        path, ended = self._source(id)
        return read_batches(path, query, self._inotify, ended)

    def _source(self, id: str) -> tuple[Path, Callable[[], Awaitable[object]]]:
        entry = self._table.find(id)
        if log_drivers.named(entry.config.log.driver).files is None:
            raise NotImplementedHere("configured logging driver does not support reading")
        return self._layout.of(id).log, partial(self._table.ended, entry)

    def _limited(self) -> Iterator[tuple[Path, Path, RotationPolicy]]:
        return (limited for id, limited in self._policies.items() if self._table.find(id).state.running)


def _report(task: asyncio.Task[None]) -> None:
    if not task.cancelled() and task.exception() is not None:
        log.error("rotating logs failed", exc_info=task.exception())
