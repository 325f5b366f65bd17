"""Streams the progress of an image transfer to the client, line by line."""

import asyncio
from collections.abc import Awaitable, Callable
from typing import Any

from aiohttp import web

from cluster.errors import Forbidden, ShoalError, Unauthorized
from worker.api.http import JSONStream
from worker.images.engine_json import error_line
from worker.images.progress import Progress

MAX_LINES = 256
"""At most this many progress lines are queued for a slow client."""
_END = object()


async def tell(
    request: web.Request, work: Callable[[Progress], Awaitable[None]], *, as_a_line: bool = False
) -> web.StreamResponse:
    """Run the work and stream its progress; a client that disconnects cancels it.

    `as_a_line`: tell a failure in the stream in any case, as dockerd does where clients look for it there.
    """
    stream = JSONStream(request)
    messages: asyncio.Queue[Any] = asyncio.Queue()

    def put(line: dict[str, Any]) -> None:
        """Queue a line; drop a layer's byte progress if the client is too slow."""
        if messages.qsize() < MAX_LINES or not line.get("progressDetail"):
            messages.put_nowait(line)

    async def run() -> Exception | None:
        try:
            await work(put)
        except Unauthorized as error:
            # To a 401 the docker CLI answers with a prompt for a password, in which a script hangs.
            return Forbidden(str(error))
        except (ShoalError, OSError) as error:
            return error
        finally:
            messages.put_nowait(_END)
        return None

    task = asyncio.create_task(run())
    try:
        while (message := await messages.get()) is not _END:
            await stream.send(message)
        error = await task
        if error is not None and as_a_line:
            await stream.send(error_line(error))
        elif error is not None:
            await stream.fail(error, error_line(error))
        return await stream.finish()
    finally:
        if not task.done():
            task.cancel()
            await asyncio.wait((task,))
