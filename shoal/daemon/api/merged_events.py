"""Merges several sources of events: past events in order of time, then new ones as they come."""

import asyncio
import contextlib
from collections import deque
from collections.abc import AsyncGenerator, AsyncIterator, Sequence

import msgspec

from cluster.cancellation import cancel_and_wait

QUIET_SECONDS = 0.2
"""A source that is silent for this long has sent all its past events."""
_WAITING = 256
"""Lines that wait for a slow client; then its sources wait."""
_Item = bytes | Exception | None
"""A source gives lines, and then the error that broke it off, or None for its end."""


class _Time(msgspec.Struct):
    time_nano: int = msgspec.field(default=0, name="timeNano")


async def merged(sources: Sequence[AsyncIterator[bytes]], *, past: bool) -> AsyncGenerator[bytes]:
    """Yield the lines of all sources. With `past`, the first ones are past events and are sorted by time. A
    source's error is raised after its lines."""
    queue: asyncio.Queue[_Item] = asyncio.Queue(_WAITING)
    pumps = [asyncio.create_task(_pump(source, queue)) for source in sources]
    left = len(sources)
    try:
        backlog = deque(await _past(queue, left) if past else ())
        while left:
            item = backlog.popleft() if backlog else await queue.get()
            if item is None:
                left -= 1
            elif isinstance(item, Exception):
                raise item
            else:
                yield item
    finally:
        await cancel_and_wait(*pumps)


async def _pump(lines: AsyncIterator[bytes], queue: asyncio.Queue[_Item]) -> None:
    try:
        async for line in lines:
            await queue.put(line)
    except Exception as error:  # noqa: BLE001 - raised again by who reads the queue
        await queue.put(error)
    else:
        await queue.put(None)


async def _past(queue: asyncio.Queue[_Item], sources: int) -> list[_Item]:
    """Return the lines that come without a pause, by time, and then the ends among them."""
    lines: list[bytes] = []
    ends: list[_Item] = []
    with contextlib.suppress(TimeoutError):
        while len(ends) < sources:
            async with asyncio.timeout(QUIET_SECONDS):
                item = await queue.get()
            if item is None or isinstance(item, Exception):
                ends.append(item)
            else:
                lines.append(item)
    return [*sorted(lines, key=lambda line: msgspec.json.decode(line, type=_Time).time_nano), *ends]
