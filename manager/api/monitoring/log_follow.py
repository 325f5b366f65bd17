"""A follower of a service's logs gets those of its present and its future tasks.

Any manager can do it. Each task's log is read to its end, across lost connections, restarted nodes and
elections.
"""

import asyncio
from collections.abc import AsyncIterator, Awaitable, Callable

from msgspec.structs import replace

from cluster.errors import ShoalError, Unavailable
from cluster.objects import Node, Service, Task
from cluster.protocol.log_lines import GAP, LogEntry, entries_of, packed
from cluster.protocol.messages import LogChunk, LogRequest
from cluster.rbac import SHOAL, Caller
from cluster.seams import SECOND
from manager.api.access import Access
from manager.rbac.task_secrets import Way, refusal
from manager.store import View, Watch, WatchLagged

Write = Callable[[Task, LogChunk], Awaitable[None]]
TIMEOUT = 30 * SECOND
"""A followed log may be out of reach for so long. A lost node counts as down sooner."""
PAUSE = SECOND // 2
_STDOUT, _STDERR = 1, 2


async def follow_service(
    access: Access, service_id: str, query: LogRequest, write: Write, reader: Caller = SHOAL
) -> None:
    """Hand over every line until the service is removed and its last task has written its last. Of a
    task that `reader` may not read, a line says so.

    Raises:
        Unavailable: when there is no leader for long; and, at the end, when some lines could not be had.
    """
    await _Follower(access, service_id, query, write, reader).run()


def notice(task: Task, sentence: str, query: LogRequest, now: int) -> LogChunk:
    """Return a sentence as a line of the task, in a stream that the query asks for."""
    stream = _STDERR if query.stderr else _STDOUT
    return LogChunk(request=0, task_id=task.id, timestamp=now, stream=stream, data=f"{sentence}\n".encode())


class _Follower:
    def __init__(
        self, access: Access, service_id: str, query: LogRequest, write: Write, reader: Caller
    ) -> None:
        self._access = access
        self._reader = reader
        self._service_id = service_id
        self._query = query
        self._write = write
        self._begun: set[str] = set()
        self._problems: list[str] = []

    async def run(self) -> None:
        try:
            async with asyncio.TaskGroup() as readers:
                exists = True
                while exists:
                    view, watch = self._access.store.watch(Service, Task)
                    with watch:
                        exists = await self._until_lagging(readers, view, watch)
        except ExceptionGroup as group:
            # Not except*: what is raised there comes out in a group again.
            lost, other = group.split(Unavailable)
            if lost is None or other is not None:
                raise
            raise lost.exceptions[0] from None
        if self._problems:
            raise Unavailable("; ".join(self._problems))

    async def _until_lagging(self, group: asyncio.TaskGroup, view: View, watch: Watch) -> bool:
        """Begin with every task that comes to have a log; False once the service is gone."""
        for task in view.tasks_of_service(self._service_id):
            self._consider(group, task)
        self._query = replace(self._query, tail=-1)  # what comes later is wanted from its first line
        if view.get(Service, self._service_id) is None:
            return False
        try:
            async for events in watch:
                for event in events:
                    if isinstance(event.new, Task) and event.new.service_id == self._service_id:
                        if event.new.one_off is None:
                            self._consider(group, event.new)
                    elif event.new is None and event.object.id == self._service_id:
                        return False
        except WatchLagged:
            return True
        return False

    def _consider(self, group: asyncio.TaskGroup, task: Task) -> None:
        """Read a task's log once its container has been started. That of a removed node's can't be had."""
        if task.id in self._begun or task.status.container is None:
            return
        if self._access.store.view().get(Node, task.node_id) is not None:
            self._begun.add(task.id)
            group.create_task(self._read(task, self._query), name=f"logs of {task.id}")

    async def _read(self, task: Task, query: LogRequest) -> None:
        if why := refusal(self._access.store.view(), self._reader, task, Way.READ):
            await self._write(task, notice(task, why, query, self._access.clock.now()))
            return
        try:
            async for chunk in read_on(self._access, task.id, query):
                await self._write(task, chunk)
        except ShoalError as error:
            if not self._access.known_leader():
                raise Unavailable(self._access.no_leader()) from error
            self._problems.append(str(error))


async def read_on(access: Access, task_id: str, query: LogRequest) -> AsyncIterator[LogChunk]:
    """Yield the chunks of a task's log, each once. If the place to read on from is gone, a line says so.

    Raises Unavailable when it can't be had: at once, or, if it is followed, after a long wait.
    """
    query = replace(query, task_ids=(task_id,))
    place = _Place()
    failing: int | None = None
    while True:
        try:
            async for chunk in access.logs(place.rest_of(query)):
                failing = None
                entries = entries_of(chunk)
                if entries and place.is_gone(entries[0]) and query.stderr:
                    yield replace(
                        chunk, timestamp=entries[0].timestamp, stream=_STDERR, data=GAP, packed=False
                    )
                if new := list(filter(place.is_new, entries)):
                    yield chunk if len(new) == len(entries) else packed(chunk, new)
            return
        except Unavailable:
            now = access.clock.monotonic()
            failing = now if failing is None else failing
            known = access.store.view().get(Task, task_id) is not None
            if not query.follow or not known or now - failing >= TIMEOUT:
                raise
        await access.clock.sleep(PAUSE)


class _Place:
    """A position in a log is the last line's time, and how many lines had that time."""

    def __init__(self) -> None:
        self._time = self._count = self._passed = 0

    def rest_of(self, query: LogRequest) -> LogRequest:
        """Return the request for the rest of the log. Its answer repeats the lines of the last time."""
        self._passed = self._count
        return replace(query, since=self._time, tail=-1) if self._time else query

    def is_gone(self, entry: LogEntry) -> bool:
        """Return whether a later line has come in place of those that the answer was to repeat."""
        return self._passed > 0 and entry.timestamp > self._time

    def is_new(self, entry: LogEntry) -> bool:
        if entry.timestamp != self._time:
            self._time, self._count, self._passed = entry.timestamp, 0, 0
        elif self._passed:
            self._passed -= 1
            return False
        self._count += 1
        return True
