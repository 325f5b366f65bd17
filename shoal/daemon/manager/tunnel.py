"""shoald opens a tunnel to a task through this node's manager."""

from collections.abc import AsyncGenerator
from contextlib import asynccontextmanager

import aiohttp
import msgspec

from cluster.errors import Unavailable
from cluster.protocol.tunnels import Opened, TunnelRequest
from shoal.daemon.manager.proxy import ManagerProxy, RemoteError


@asynccontextmanager
async def opened_tunnel(
    proxy: ManagerProxy, wanted: TunnelRequest
) -> AsyncGenerator[tuple[aiohttp.ClientWebSocketResponse, Opened]]:
    """Ask this node's manager for a tunnel. Raises RemoteError, Unavailable."""
    async with proxy.websocket("/internal/tunnel") as manager:
        await manager.send_bytes(msgspec.json.encode(wanted))
        answer = await manager.receive()
        if answer.type is not aiohttp.WSMsgType.BINARY:
            raise Unavailable("the manager of this node has stopped: try again shortly")
        opened = msgspec.json.decode(answer.data, type=Opened)
        if opened.error:
            raise RemoteError(opened.status, opened.error)
        yield manager, opened
