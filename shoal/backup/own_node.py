"""Lets a backup read this node's volumes in-process, without the usual connection through the leader.

Such a read goes to the same handler as a read from another node, so both pass the same checks.
"""

import asyncio
import logging
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager

from cluster.cancellation import cancel_and_wait
from worker.replicated_volumes.copying.pipes import Stream
from worker.replicated_volumes.volumes import ReplicatedVolumes

log = logging.getLogger("shoal.daemon.backup")

_FRAMES = 4
"""The capacity of each direction's queue. A sender waits while this many frames are unread."""


class _End:
    """One end of an in-process, two-way stream of frames. An empty frame marks the end of the stream."""

    def __init__(self, incoming: asyncio.Queue[bytes], outgoing: asyncio.Queue[bytes]) -> None:
        self._incoming, self._outgoing = incoming, outgoing

    def __aiter__(self) -> "_End":
        return self

    async def __anext__(self) -> bytes:
        if not (frame := await self._incoming.get()):
            raise StopAsyncIteration
        return frame

    async def send(self, data: bytes) -> None:
        await self._outgoing.put(data)


@asynccontextmanager
async def stream_to(volumes: ReplicatedVolumes, node_id: str, name: str) -> AsyncIterator[Stream]:
    """Yield an in-process stream to this node's own handler of requests about the volume `name`.

    `node_id` is this node's id.
    """
    there: asyncio.Queue[bytes] = asyncio.Queue(_FRAMES)
    back: asyncio.Queue[bytes] = asyncio.Queue(_FRAMES)

    async def serve() -> None:
        try:
            await volumes.serve(_End(there, back), name, node_id)
        except Exception:  # the reader must see the stream end, and then fails the part
            log.exception("an order about a volume has failed", extra={"volume": name})
        await back.put(b"")

    serving = asyncio.create_task(serve())
    try:
        yield _End(back, there)
    finally:
        await cancel_and_wait(serving)
