"""Managers copy the leader's trends over the cluster port."""

import asyncio

from aiohttp import web

from manager.api.access import ACCESS

PATH = "/raft/trends"


async def own(request: web.Request) -> web.Response:
    """Return this manager's trends to another manager."""
    return web.Response(body=await asyncio.to_thread(request.app[ACCESS].trends().copy().encoded))
