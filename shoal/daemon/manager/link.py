"""Sends HTTP requests to the manager's private socket, and streams the answers back.

aiohttp's client does much more for each request (URLs, cookies, redirects, compression), which takes longer
than what the manager does for most of them. Its protocol and its parser are used here without all that.
"""

import asyncio
from collections.abc import Callable, Mapping, Sequence
from functools import partial
from typing import NamedTuple

from aiohttp import ClientError, ServerDisconnectedError
from aiohttp.client_proto import ResponseHandler
from aiohttp.http import HttpProcessingError, RawResponseMessage, StreamWriter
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


class WholeAnswer(NamedTuple):
    """This answer has come with all of its body."""

    status: int
    headers: Sequence[tuple[bytes, bytes]]
    body: bytes


class _Connection(ResponseHandler):
    stirred: Callable[[], None] | None = None
    """This is called once, when an answer begins or the connection ends."""

    def data_received(self, data: bytes) -> None:
        super().data_received(data)
        self._stir()

    def connection_lost(self, exc: BaseException | None) -> None:
        super().connection_lost(exc)
        self._stir()

    def close(self) -> None:
        if self._payload is not None and not self._payload.is_eof():
            self._payload.set_exception(ServerDisconnectedError())  # or its reader would wait for ever
        super().close()

    def _stir(self) -> None:
        if (stirred := self.stirred) is not None:
            self.stirred = None
            stirred()

    def whole_answer(self) -> WholeAnswer | None:
        """Take the answer, if all of it is here."""
        if not self._buffer:
            return None
        (message, content), _ = self._buffer[0]
        if not content.is_eof() or content.exception() is not None:
            return None
        self._buffer.popleft()
        return WholeAnswer(message.code, message.raw_headers, content.read_nowait())


class ManagerLink:
    """The link pools connections to one manager process, each for one request at a time."""

    def __init__(self, socket: str) -> None:
        self._socket = socket
        self._idle: list[_Connection] = []
        self._connections: set[_Connection] = set()
        self._waiting: set[asyncio.Task[None]] = set()

    async def ask(self, method: str, path: str, headers: CIMultiDict[str], body: bytes) -> ManagerAnswer:
        """Send a request, once. Raises aiohttp.ClientError, OSError."""
        connection = await self._connected()
        try:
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

    def send(self, request: bytes, answered: Callable[[WholeAnswer | Exception], None]) -> bool:
        """Send an encoded request whose answer is small. Returns False if no connection is ready for it."""
        if (connection := self._take_idle()) is None:
            return False
        assert connection.transport is not None, "it is connected"
        connection.transport.write(request)
        connection.stirred = partial(self._hand_over, connection, answered)
        return True

    def _hand_over(
        self, connection: _Connection, answered: Callable[[WholeAnswer | Exception], None]
    ) -> None:
        if (answer := connection.whole_answer()) is not None:
            self._free(connection)
            answered(answer)
        else:
            task = asyncio.create_task(self._wait_for_rest(connection, answered))
            self._waiting.add(task)
            task.add_done_callback(self._waiting.discard)

    async def _wait_for_rest(
        self, connection: _Connection, answered: Callable[[WholeAnswer | Exception], None]
    ) -> None:
        """This ends with its connection at the latest."""
        try:
            message, content = await connection.read()
            answer = WholeAnswer(message.code, message.raw_headers, await content.read())
        except (ClientError, HttpProcessingError, OSError) as error:
            self._end(connection)
            answered(error)
        else:
            self._free(connection)
            answered(answer)

    def _take_idle(self) -> _Connection | None:
        while self._idle:
            connection = self._idle.pop()
            if connection.is_connected():
                return connection
            self._connections.discard(connection)
        return None

    async def _connected(self) -> _Connection:
        if (connection := self._take_idle()) is not None:
            return connection
        loop = asyncio.get_running_loop()
        async with asyncio.timeout(CONNECT_TIMEOUT_SECONDS):
            _, connection = await loop.create_unix_connection(lambda: _Connection(loop), self._socket)
        connection.set_response_params(read_until_eof=True, auto_decompress=False)
        self._connections.add(connection)
        return connection

    def _free(self, connection: _Connection) -> None:
        if connection.should_close or len(self._idle) >= MAX_IDLE:
            self._end(connection)
        else:
            self._idle.append(connection)

    def _end(self, connection: _Connection) -> None:
        self._connections.discard(connection)
        connection.close()

    def close(self) -> None:
        """End all connections, and with them the answers that still come."""
        for connection in list(self._connections):
            self._end(connection)
        self._idle.clear()
