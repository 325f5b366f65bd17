"""Merges streams that are each in order of time, and holds one item of each open stream."""

import heapq
from collections.abc import AsyncGenerator, Callable, Iterable
from contextlib import AsyncExitStack
from typing import TypeVar

T = TypeVar("T")


async def merged(
    streams: Iterable[tuple[int, AsyncGenerator[T, None]]], time: Callable[[T], int]
) -> AsyncGenerator[T, None]:
    """Yield the items of all streams by time, and close the streams.

    Each stream comes with a time before which it has nothing, and is not started until the merge is there.
    """
    heads: list[tuple[int, int, T | None, AsyncGenerator[T, None]]] = [
        (start, number, None, stream) for number, (start, stream) in enumerate(streams)
    ]
    heapq.heapify(heads)
    async with AsyncExitStack() as stack:
        for *_, stream in heads:
            stack.push_async_callback(stream.aclose)
        while heads:
            _, number, item, stream = heads[0]
            if item is not None:
                yield item
            if (item := await anext(stream, None)) is None:
                heapq.heappop(heads)
            else:
                heapq.heapreplace(heads, (time(item), number, item, stream))
