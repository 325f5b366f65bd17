"""The agent serves the managers' requests for this node's task logs over the session."""

import asyncio
import logging
from collections.abc import AsyncGenerator
from contextlib import aclosing
from typing import Protocol

from cluster.errors import ShoalError
from cluster.protocol.log_lines import chunk_weight
from cluster.protocol.log_search import WINDOW
from cluster.protocol.messages import LogChunk, LogEnd, LogRead, LogRequest
from worker.agent.find_leader import Channel, SessionClosed

log = logging.getLogger("shoal.agent.logs")


class LogSource(Protocol):
    """A log source provides the logs of tasks."""

    def read(self, task_id: str, request: LogRequest) -> AsyncGenerator[LogChunk, None]:
        """Yield a task's log, oldest first, to its end or, with `follow`, beyond. Raises ShoalError."""

    def search(self, request: LogRequest) -> AsyncGenerator[LogChunk, None]:
        """Yield what the request's search finds in present and removed tasks, by time. Raises ShoalError."""


class _Window:
    """A window holds a request's chunks back while too many are unread, so that they fill neither the
    manager nor the session, which heartbeats share."""

    def __init__(self, size: int) -> None:
        self._size, self._unread = size, 0
        self._read, self._line = asyncio.Event(), asyncio.Lock()

    async def admit(self, chunk: LogChunk) -> None:
        async with self._line:  # the tasks of a request take turns
            while self._size and self._unread >= self._size:  # 0: the manager reports no reading
                self._read.clear()
                await self._read.wait()
            self._unread += chunk_weight(chunk)

    def read(self, weight: int) -> None:
        self._unread -= weight
        self._read.set()


class LogServer:
    """The log server runs one reader for each search, and for each task of other requests."""

    def __init__(self, source: LogSource) -> None:
        self._source = source
        self._channel: Channel | None = None
        self._requests: dict[int, asyncio.Task[None]] = {}
        self._windows: dict[int, _Window] = {}

    def reset(self, channel: Channel) -> None:
        """Cancel the previous session's readers and use the new channel."""
        self.close()
        self._channel = channel

    def close(self) -> None:
        """Cancel all readers."""
        for task in self._requests.values():
            task.cancel()
        self._requests.clear()
        self._windows.clear()

    def begin(self, request: LogRequest) -> None:
        """Start sending the logs for a request."""
        window = self._windows[request.request] = _Window(request.window or (WINDOW if request.search else 0))
        task = asyncio.create_task(self._serve(request, window), name=f"logs {request.request}")
        self._requests[request.request] = task
        task.add_done_callback(lambda done: self._finished(request.request, done))

    def read(self, message: LogRead) -> None:
        """Let a request go on whose reader has taken lines."""
        if (window := self._windows.get(message.request)) is not None:
            window.read(message.weight)

    def cancel(self, request: int) -> None:
        """Stop sending the logs for a request whose client has gone."""
        self._windows.pop(request, None)
        task = self._requests.pop(request, None)
        if task is not None:
            task.cancel()

    def _finished(self, request: int, task: asyncio.Task[None]) -> None:
        if self._requests.get(request) is task:  # the next session's requests have the same numbers
            del self._requests[request], self._windows[request]
        if not task.cancelled() and (error := task.exception()) is not None:
            log.error("sending logs failed", exc_info=error)

    async def _serve(self, request: LogRequest, window: _Window) -> None:
        channel = self._channel
        assert channel is not None, "begin() is only called within a session"
        problems: list[str] = []

        async def send(whose: str, chunks: AsyncGenerator[LogChunk, None]) -> None:
            try:
                async with aclosing(chunks):
                    async for chunk in chunks:
                        await window.admit(chunk)
                        await channel.send(chunk)
            except SessionClosed:
                raise
            except (ShoalError, OSError) as error:
                problems.append(f"{whose}: {error}")

        try:
            if request.search is not None:
                await send("search", self._source.search(request))
            else:
                async with asyncio.TaskGroup() as group:
                    for id in request.task_ids:
                        group.create_task(send(id, self._source.read(id, request)))
            await channel.send(LogEnd(request=request.request, error="; ".join(problems)))
        except* SessionClosed:
            pass  # the session's own loop reports it
