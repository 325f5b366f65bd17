"""Reads the logs of this node's tasks for the managers."""

import asyncio
from collections.abc import AsyncGenerator, AsyncIterator
from contextlib import aclosing

from cluster.errors import NotFound, ShoalError, Unavailable
from cluster.protocol.log_merge import merged
from cluster.protocol.messages import LogChunk, LogRequest
from worker.container_logs import ContainerLogs
from worker.logs.archive import LogArchive
from worker.logs.format import LogEntry
from worker.logs.reader import LogQuery, found_lines, read_log
from worker.model.task_ids import container_id


class TaskLogs:
    """This source reads containers' logs. It implements `worker.agent.log_server.LogSource`."""

    def __init__(self, logs: ContainerLogs, archive: LogArchive | None = None) -> None:
        self._archive = archive
        self._logs = logs

    async def read(self, task_id: str, request: LogRequest) -> AsyncIterator[LogChunk]:
        """Yield the log entries of a task's container; a task without a container has none."""
        query = LogQuery(
            since=request.since,
            until=request.until,
            tail=request.tail,
            follow=request.follow,
            stdout=request.stdout,
            stderr=request.stderr,
        )
        try:
            entries = self._logs.read(container_id(task_id), query)
        except NotFound:
            return
        attributes = self._logs.attributes(container_id(task_id)) if request.details else {}
        async for entry in entries:
            yield LogChunk(
                request=request.request,
                task_id=task_id,
                timestamp=entry.timestamp,
                stream=entry.stream,
                data=entry.data,
                attributes=attributes,
            )

    async def search(self, request: LogRequest) -> AsyncGenerator[LogChunk, None]:
        """Yield the lines that the request's search finds, by time. Only logs that overlap are open together.

        Raises Unavailable, after all other lines, if some logs could not be read.
        """
        search = request.search
        assert search is not None, "only a search is answered by time"
        names = dict.fromkeys(request.task_ids, "")
        for kept in await asyncio.to_thread(self._archive.logs) if self._archive else ():
            if kept.service == search.name and (not search.stacks or kept.stack in search.stacks):
                names[kept.task_id] = kept.task_name
        problems: dict[str, str] = {}

        async def chunks(id: str) -> AsyncGenerator[LogChunk, None]:
            async with aclosing(self._entries(id, problems)) as entries:
                async for line in found_lines(entries, search, request.since, request.until):
                    yield LogChunk(
                        request=request.request,
                        task_id=id,
                        timestamp=line.timestamp,
                        stream=line.stream,
                        data=line.data,
                        task_name=names[id],
                    )

        logs = []
        for id in names:
            async with aclosing(self._entries(id, problems)) as entries:
                if (first := await anext(entries, None)) is not None:
                    logs.append((first.timestamp, chunks(id)))
            await asyncio.sleep(0)  # others want the loop, too
        async with aclosing(merged(logs, lambda chunk: chunk.timestamp)) as stream:
            async for chunk in stream:
                yield chunk
        if problems:
            raise Unavailable("; ".join(f"{id}: {error}" for id, error in problems.items()))

    async def _entries(self, task_id: str, problems: dict[str, str]) -> AsyncGenerator[LogEntry, None]:
        """Yield a task's log from its container, or else from the archive. A failure goes to `problems`."""

        def tell_of_gap() -> None:
            problems[task_id] = "lines may be missing: the log was rotated before they were read"

        try:
            try:
                entries = self._logs.read(container_id(task_id), LogQuery(on_gap=tell_of_gap))
            except NotFound:
                if self._archive is None:
                    return
                entries = read_log(self._archive.path(task_id), LogQuery())
            async with aclosing(entries):
                async for entry in entries:
                    yield entry
        except (ShoalError, OSError) as error:
            problems[task_id] = str(error)
