"""Sends heartbeats while a restore transfers data, so that the leader doesn't report the restore as stuck."""

import time
from collections.abc import AsyncGenerator, Callable
from contextlib import aclosing, suppress

from cluster.errors import ShoalError
from cluster.seams import SECOND
from manager.problems.backups import LATE
from shoal.backup.node import Manager
from shoal.backup.restoring.run import PRIVATE

_INTERVAL_SECONDS = LATE / SECOND / 3


async def with_heartbeat(
    proxy: Manager, chunks: AsyncGenerator[bytes, None], now: Callable[[], float] = time.monotonic
) -> AsyncGenerator[bytes, None]:
    """Yield the chunks, and send the leader periodic heartbeats while chunks arrive.

    `chunks` is closed at the end.
    """
    reported = now()
    async with aclosing(chunks):
        async for chunk in chunks:
            yield chunk
            if now() - reported >= _INTERVAL_SECONDS:
                reported = now()
                with suppress(ShoalError):  # the data matters more
                    await proxy.call("POST", f"{PRIVATE}/heartbeat")
