"""Adapts an agent's WebSocket with msgpack frames to the dispatcher's channel."""

import aiohttp
from aiohttp import web

from manager.dispatcher.channel import ChannelClosed, FrameChannel

MAX_FRAME = 16 << 20  # a status report or a log chunk is far below; anything larger is no agent of ours


class WebSocketChannel(FrameChannel):
    """This channel is one agent's WebSocket."""

    def __init__(self, socket: web.WebSocketResponse) -> None:
        self._socket = socket

    async def send_frame(self, frame: bytes) -> None:
        """Send one frame; raises ChannelClosed. Waits while the agent is slow to read."""
        try:
            await self._socket.send_bytes(frame)
        except (ConnectionError, RuntimeError, aiohttp.ClientError) as error:
            raise ChannelClosed(f"the agent can't be reached: {error}") from error

    async def receive_frame(self) -> bytes:
        """Return the next frame; raises ChannelClosed."""
        frame = await self._socket.receive()
        if frame.type is not aiohttp.WSMsgType.BINARY:
            raise ChannelClosed(f"the agent closed the session ({frame.type.name.lower()})")
        data: bytes = frame.data
        return data

    async def close(self) -> None:
        """Close the WebSocket; safe to repeat."""
        await self._socket.close()
