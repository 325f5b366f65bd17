"""A task's log is read to its end, across lost connections, restarted nodes and elections."""

from collections.abc import AsyncIterator

from msgspec.structs import replace

from cluster.errors import Unavailable
from cluster.objects import Task
from cluster.protocol.messages import LogChunk, LogRequest
from cluster.seams import SECOND
from manager.api.access import Access

TIMEOUT = 30 * SECOND
"""A followed log may be out of reach for so long. A lost node counts as down sooner."""
PAUSE = SECOND // 2
GAP = b"Lines may be missing here: the log was rotated before they were read.\n"
_STDERR = 2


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
                if place.is_gone(chunk) and query.stderr:
                    yield replace(chunk, stream=_STDERR, data=GAP)
                if place.is_new(chunk):
                    yield chunk
            return
        except Unavailable:
            now = access.clock.monotonic()
            failing = now if failing is None else failing
            known = access.store.view().get(Task, task_id) is not None
            if not query.follow or not known or now - failing >= TIMEOUT:
                raise
        await access.clock.sleep(PAUSE)


class _Place:
    """A position in a log is the last chunk's time, and how many chunks had that time."""

    def __init__(self) -> None:
        self._time = self._count = self._passed = 0

    def rest_of(self, query: LogRequest) -> LogRequest:
        """Return the request for the rest of the log. Its answer repeats the chunks of the last time."""
        self._passed = self._count
        return replace(query, since=self._time, tail=-1) if self._time else query

    def is_gone(self, chunk: LogChunk) -> bool:
        """Return whether a later chunk has come in place of those that the answer was to repeat."""
        return self._passed > 0 and chunk.timestamp > self._time

    def is_new(self, chunk: LogChunk) -> bool:
        if chunk.timestamp != self._time:
            self._time, self._count, self._passed = chunk.timestamp, 0, 0
        elif self._passed:
            self._passed -= 1
            return False
        self._count += 1
        return True
