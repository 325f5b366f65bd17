"""GET /shoal/node/support gives a client the part of a support bundle that is on this machine."""

import asyncio

from aiohttp import web

from cluster.api.documented import documented
from cluster.api.rules import ADMIN
from cluster.children import python
from cluster.errors import Unavailable
from worker.api.http import add_route

_COLLECT_SECONDS = 120


def routes(app: web.Application) -> None:
    """Add the route."""
    one_at_a_time = asyncio.Lock()

    @documented(returns=dict[str, dict[str, str]])
    async def support(request: web.Request) -> web.Response:
        """Collect this node's versions, settings, recent log and doctor's findings, without secrets.

        `Files` has the text of each file by its name, and `Missing` the reason for each part that is lacking.
        """
        try:
            async with asyncio.timeout(_COLLECT_SECONDS), one_at_a_time:
                return web.Response(body=await _collect(), content_type="application/json")
        except TimeoutError:
            raise Unavailable(f"collecting took more than {_COLLECT_SECONDS} s") from None

    add_route(app, "GET", "/shoal/node/support", support, ADMIN)


async def _collect() -> bytes:
    """A process of its own does it, so that shoald neither stalls nor grows."""
    process = await asyncio.create_subprocess_exec(
        *python("shoal.tools.support.node"), stdin=asyncio.subprocess.DEVNULL, stdout=asyncio.subprocess.PIPE
    )
    try:
        collected, _ = await process.communicate()
    finally:
        if process.returncode is None:
            process.kill()
            await process.wait()
    if process.returncode:
        raise Unavailable(f"collecting ended with status {process.returncode}; shoald's log says why")
    return collected
