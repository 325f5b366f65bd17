"""Reads the logs of this node's tasks for the managers."""

import asyncio
from collections.abc import AsyncGenerator
from contextlib import aclosing

from msgspec.structs import replace

from cluster.errors import NotFound, ShoalError, Unavailable
from cluster.protocol.log_lines import LogEntry, packed, packed_matches
from cluster.protocol.log_merge import batched, merged
from cluster.protocol.log_search import weight
from cluster.protocol.messages import LogChunk, LogRequest
from cluster.system.turns import Pace
from cluster.values.container_ids import container_id
from worker.container_logs import ContainerLogs
from worker.logs.archive import LogArchive
from worker.logs.reader import LogQuery, found_lines, read_log

_GAP = "lines may be missing: the log was rotated before they were read"


class TaskLogs:
    """This source reads containers' logs. It implements `worker.agent.log_server.LogSource`."""

    def __init__(self, logs: ContainerLogs, archive: LogArchive | None = None) -> None:
        self._archive = archive
        self._logs = logs

    async def read(self, task_id: str, request: LogRequest) -> AsyncGenerator[LogChunk, None]:
        """Yield the log of a task's container, packed if the request has a window. A task without a container
        has none. Raises Unavailable at the end for lost lines of which no line on stderr has told."""
        gap = asyncio.Event()
        query = LogQuery(
            since=request.since,
            until=request.until,
            tail=request.tail,
            follow=request.follow,
            stdout=request.stdout,
            stderr=request.stderr,
            on_gap=gap.set,
            mark_gaps=request.window > 0,
        )
        try:
            batches = self._logs.batches(container_id(task_id), query)
        except NotFound:
            return
        attributes = self._logs.attributes(container_id(task_id)) if request.details else {}
        chunk = LogChunk(
            request=request.request, task_id=task_id, timestamp=0, stream=0, data=b"", attributes=attributes
        )
        pace = Pace()
        async with aclosing(batches):
            async for batch in batches:
                if request.window:
                    yield packed(chunk, batch)
                    continue
                async for entry in pace.each(batch):
                    yield replace(chunk, timestamp=entry.timestamp, stream=entry.stream, data=entry.data)
        if gap.is_set() and not request.stderr and not request.follow:
            raise Unavailable(_GAP)

    async def search(self, request: LogRequest) -> AsyncGenerator[LogChunk, None]:
        """Yield the lines that the request's search finds, by time. Only logs that overlap are open together.
        The lines are packed if the request has a window.

        Raises Unavailable, after all other lines, if some logs could not be read.
        """
        search = request.search
        assert search is not None, "only a search is answered by time"
        names = dict.fromkeys(request.task_ids, "")
        for kept in await asyncio.to_thread(self._archive.logs) if self._archive else ():
            if kept.service == search.name and search.covers(kept.stack):
                names[kept.task_id] = kept.task_name
                if search.announce:
                    yield LogChunk(
                        request=request.request,
                        task_id=kept.task_id,
                        timestamp=0,
                        stream=0,
                        data=b"",
                        payloads=kept.payloads,
                    )
        problems: dict[str, str] = {}

        async def chunks(id: str) -> AsyncGenerator[LogChunk, None]:
            async with aclosing(self._entries(id, request.tail, problems)) as entries:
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
        async for id in Pace().each(names):
            async with aclosing(self._entries(id, request.tail, problems)) as entries:
                if (first := await anext(entries, None)) is not None:
                    logs.append((first.timestamp, chunks(id)))
        async with aclosing(merged(logs, lambda chunk: chunk.timestamp)) as stream:
            if request.window:
                async with aclosing(batched(stream, lambda chunk: weight(chunk.data))) as batches:
                    async for batch in batches:
                        yield packed_matches(request.request, batch)
            else:
                async for chunk in stream:
                    yield chunk
        if problems:
            raise Unavailable("; ".join(f"{id}: {error}" for id, error in problems.items()))

    async def _entries(
        self, task_id: str, tail: int, problems: dict[str, str]
    ) -> AsyncGenerator[LogEntry, None]:
        """Yield a task's log from its container, or else from the archive. A failure goes to `problems`."""

        def tell_of_gap() -> None:
            problems[task_id] = _GAP

        try:
            try:
                entries = self._logs.read(container_id(task_id), LogQuery(tail=tail, on_gap=tell_of_gap))
            except NotFound:
                if self._archive is None:
                    return
                entries = read_log(self._archive.path(task_id), LogQuery(tail=tail))
            async with aclosing(entries):
                async for entry in entries:
                    yield entry
        except (ShoalError, OSError) as error:
            problems[task_id] = str(error)
