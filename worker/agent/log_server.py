"""The agent serves the managers' requests for this node's task logs over the session."""

import asyncio
import logging
from collections.abc import AsyncGenerator, AsyncIterator
from contextlib import aclosing
from typing import Protocol

from cluster.errors import ShoalError
from cluster.protocol.log_search import WINDOW, weight
from cluster.protocol.messages import LogChunk, LogEnd, LogRead, LogRequest
from worker.agent.find_leader import Channel, SessionClosed

log = logging.getLogger("shoal.agent.logs")


class LogSource(Protocol):
    """A log source provides the logs of tasks."""

    def read(self, task_id: str, request: LogRequest) -> AsyncIterator[LogChunk]:
        """Yield a task's log, oldest first, to its end or, with `follow`, beyond. Raises ShoalError."""

    def search(self, request: LogRequest) -> AsyncGenerator[LogChunk, None]:
        """Yield what the request's search finds in present and removed tasks, by time. Raises ShoalError."""


class LogServer:
    """The log server runs one reader for each search, and for each task of other requests."""

    def __init__(self, source: LogSource) -> None:
        self._source = source
        self._channel: Channel | None = None
        self._requests: dict[int, asyncio.Task[None]] = {}
        self._reads: dict[int, asyncio.Queue[int]] = {}

    def reset(self, channel: Channel) -> None:
        """Cancel the previous session's readers and use the new channel."""
        self.close()
        self._channel = channel

    def close(self) -> None:
        """Cancel all readers."""
        for task in self._requests.values():
            task.cancel()
        self._requests.clear()
        self._reads.clear()

    def begin(self, request: LogRequest) -> None:
        """Start sending the logs for a request."""
        task = asyncio.create_task(self._serve(request), name=f"logs {request.request}")
        self._requests[request.request] = task
        task.add_done_callback(lambda done: self._finished(request.request, done))

    def read(self, message: LogRead) -> None:
        """Let a search go on whose reader has taken lines."""
        if (reads := self._reads.get(message.request)) is not None:
            reads.put_nowait(message.weight)

    def cancel(self, request: int) -> None:
        """Stop sending the logs for a request whose client has gone."""
        task = self._requests.pop(request, None)
        if task is not None:
            task.cancel()

    def _finished(self, request: int, task: asyncio.Task[None]) -> None:
        if self._requests.get(request) is task:  # the next session's requests have the same numbers
            del self._requests[request]
        if not task.cancelled() and (error := task.exception()) is not None:
            log.error("sending logs failed", exc_info=error)

    async def _serve(self, request: LogRequest) -> None:
        channel = self._channel
        assert channel is not None, "begin() is only called within a session"
        problems: list[str] = []
        try:
            if request.search is not None:
                async with aclosing(self._paced(request)) as chunks:
                    await self._send(channel, "search", chunks, problems)
            else:
                async with asyncio.TaskGroup() as group:
                    for id in request.task_ids:
                        group.create_task(self._send(channel, id, self._source.read(id, request), problems))
            await channel.send(LogEnd(request=request.request, error="; ".join(problems)))
        except* SessionClosed:
            pass  # the session's own loop reports it

    async def _paced(self, request: LogRequest) -> AsyncGenerator[LogChunk, None]:
        """Yield a search's lines no faster than they are read: the leader may wait for other nodes."""
        reads = self._reads[request.request] = asyncio.Queue()
        unread = 0
        try:
            async with aclosing(self._source.search(request)) as chunks:
                async for chunk in chunks:
                    while unread >= WINDOW:
                        unread -= await reads.get()
                    unread += weight(chunk.data)
                    yield chunk
        finally:
            if self._reads.get(request.request) is reads:
                del self._reads[request.request]

    async def _send(
        self, channel: Channel, whose: str, chunks: AsyncIterator[LogChunk], problems: list[str]
    ) -> None:
        try:
            async for chunk in chunks:
                await channel.send(chunk)
        except SessionClosed:
            raise
        except (ShoalError, OSError) as error:
            problems.append(f"{whose}: {error}")
