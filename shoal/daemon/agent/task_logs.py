"""Reads the logs of this node's tasks for the managers."""

import asyncio
from collections.abc import AsyncIterator

from cluster.errors import NotFound
from cluster.protocol.messages import LogChunk, LogRequest
from worker.container_logs import ContainerLogs
from worker.logs.archive import LogArchive
from worker.logs.reader import LogQuery, read_log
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
            if request.search is not None and not request.search.matches(entry.data):
                continue
            yield LogChunk(
                request=request.request,
                task_id=task_id,
                timestamp=entry.timestamp,
                stream=entry.stream,
                data=entry.data,
                attributes=attributes,
            )

    async def read_removed(self, request: LogRequest) -> AsyncIterator[LogChunk]:
        """Yield the archived lines that the request's search finds."""
        if self._archive is None or (search := request.search) is None:
            return
        query = LogQuery(since=request.since, until=request.until)
        for kept in await asyncio.to_thread(self._archive.logs):
            if kept.service != search.name or (search.stacks and kept.stack not in search.stacks):
                continue
            async for entry in read_log(self._archive.path(kept.task_id), query):
                if search.matches(entry.data):
                    yield LogChunk(
                        request=request.request,
                        task_id=kept.task_id,
                        timestamp=entry.timestamp,
                        stream=entry.stream,
                        data=entry.data,
                        task_name=kept.task_name,
                    )
