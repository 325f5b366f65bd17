"""Sends HTTP requests to the manager's private socket, and streams the answers back.

aiohttp's client does much more for each request (URLs, cookies, redirects, compression), which takes longer
than what the manager does for most of them. Its protocol and its parser are used here without all that.
"""

import asyncio
from collections.abc import Callable, Mapping
from functools import partial

from aiohttp import ServerDisconnectedError
from aiohttp.client_proto import ResponseHandler
from aiohttp.http import RawResponseMessage, StreamWriter
from aiohttp.streams import StreamReader
from multidict import CIMultiDict

CONNECT_TIMEOUT_SECONDS = 5
MAX_IDLE = 16
"""At most this many connections are kept for later requests."""


class ManagerAnswer:
    """An answer has its headers, and its body may still come. `close` it to drop the rest."""

    def __init__(self, message: RawResponseMessage, content: StreamReader, end: Callable[[], None]) -> None:
        self.status: int = message.code
        self.headers: Mapping[str, str] = message.headers
        self.content = content
        self._end = end

    def close(self) -> None:
        """End the connection if there is more to come on it."""
        if not self.content.is_eof():
            self._end()


class _Connection(ResponseHandler):
    def close(self) -> None:
        if self._payload is not None and not self._payload.is_eof():
            self._payload.set_exception(ServerDisconnectedError())  # or its reader would wait for ever
        super().close()


class ManagerLink:
    """The link pools connections to one manager process, each for one request at a time."""

    def __init__(self, socket: str) -> None:
        self._socket = socket
        self._idle: list[ResponseHandler] = []
        self._connections: set[ResponseHandler] = set()

    async def ask(self, method: str, path: str, headers: CIMultiDict[str], body: bytes) -> ManagerAnswer:
        """Send a request, once. Raises aiohttp.ClientError, OSError."""
        connection = await self._connected()
        try:
            connection.set_response_params(read_until_eof=True, auto_decompress=False)
            writer = StreamWriter(connection, asyncio.get_running_loop())
            headers["Host"] = "manager"
            headers["Content-Length"] = str(len(body))
            await writer.write_headers(f"{method} {path} HTTP/1.1", headers)
            await writer.write_eof(body)
            message, content = await connection.read()
        except BaseException:
            self._end(connection)
            raise
        content.on_eof(partial(self._free, connection))
        return ManagerAnswer(message, content, partial(self._end, connection))

    async def _connected(self) -> ResponseHandler:
        while self._idle:
            connection = self._idle.pop()
            if connection.is_connected():
                return connection
            self._connections.discard(connection)
        loop = asyncio.get_running_loop()
        async with asyncio.timeout(CONNECT_TIMEOUT_SECONDS):
            _, connection = await loop.create_unix_connection(lambda: _Connection(loop), self._socket)
        self._connections.add(connection)
        return connection

    def _free(self, connection: ResponseHandler) -> None:
        if connection.should_close or len(self._idle) >= MAX_IDLE:
            self._end(connection)
        else:
            self._idle.append(connection)

    def _end(self, connection: ResponseHandler) -> None:
        self._connections.discard(connection)
        connection.close()

    def close(self) -> None:
        """End all connections, and with them the answers that still come."""
        for connection in list(self._connections):
            self._end(connection)
        self._idle.clear()
