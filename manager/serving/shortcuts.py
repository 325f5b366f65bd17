"""A connection may have a shortcut, which answers small requests without aiohttp's tasks and objects.

aiohttp's parser reads every request. While the connection is idle, a request that fits the shortcut is kept
from the task that serves the connection. Whatever the shortcut declines goes on to that task, untouched, and
so do the requests that come before it has answered.
"""

import asyncio
from collections.abc import Awaitable, Callable
from typing import Any, Protocol

from aiohttp import web
from aiohttp.http import HttpVersion11, RawRequestMessage, StreamWriter
from aiohttp.streams import EMPTY_PAYLOAD
from aiohttp.web_protocol import RequestHandler
from aiohttp.web_urldispatcher import UrlMappingMatchInfo

SMALL_BODY = 32 << 10
_BODY_SECONDS = 0.05
"""Clients send head and body apart. A body that takes longer is left to the handlers and their bounds."""


class Shortcut(Protocol):
    """A shortcut answers some of one connection's requests."""

    def fits(self, message: RawRequestMessage) -> bool:
        """Return whether the request's body is worth waiting for."""

    def take(self, message: RawRequestMessage, body: bytes, answer: Callable[[bytes], None]) -> bool:
        """Begin a request that fits, and later call `answer` with the whole response; or return False."""


def offer(request: web.BaseRequest, shortcut: Shortcut) -> None:
    """Give the request's connection this shortcut, in place of any other."""
    if isinstance(request.protocol, ShortcutConnection):
        request.protocol.shortcut = shortcut


def _is_plain(message: RawRequestMessage) -> bool:
    length = message.headers.get("Content-Length", "0")  # digits, but any number of them
    return (
        message.version == HttpVersion11
        and not (message.should_close or message.compression or message.upgrade or message.chunked)
        and "Expect" not in message.headers
        and len(length) < 10
        and int(length) <= SMALL_BODY
    )


class ShortcutConnection(RequestHandler):
    """This connection asks its shortcut before it wakes its task."""

    __slots__ = ("_body_timer", "_handling", "_parked", "_taken", "shortcut")

    def __init__(self, server: web.Server, **settings: Any) -> None:
        super().__init__(server, **settings)
        self.shortcut: Shortcut | None = None
        self._parked: asyncio.Future[None] | None = None
        """What the idle task waits for, while it is not to be woken."""
        self._taken = False
        self._body_timer: asyncio.TimerHandle | None = None
        self._handling: asyncio.Task[None] | None = None

    @property
    def answering(self) -> bool:
        """Return whether a request is being answered, by a handler or by the shortcut."""
        return self._taken or self._current_request is not None

    def data_received(self, data: bytes) -> None:
        """Parse requests, and offer the first to the shortcut."""
        if self.shortcut is not None and self._waiter is not None and not self._waiter.done():
            self._parked, self._waiter = self._waiter, None
        super().data_received(data)
        if self._parked is not None and not self._taken and not self._try_shortcut():
            self._unpark()

    def _try_shortcut(self) -> bool:
        shortcut, parser = self.shortcut, self._parser
        if shortcut is None or parser is None or len(self._messages) != 1 or self.writing_paused:
            return False
        message, payload = self._messages[0]
        if not isinstance(message, RawRequestMessage):  # it is no HTTP
            return False
        if self._body_timer is None and not (_is_plain(message) and shortcut.fits(message)):
            return False
        if not payload.is_eof():
            self._body_timer = self._body_timer or self._loop.call_later(_BODY_SECONDS, self._unpark)
            return True
        body = b"".join(payload._buffer) if payload.total_bytes else b""  # the handlers may yet need it
        if not shortcut.take(message, body, self._answer):
            return False
        self._taken = True
        self._stop_timer()
        self._messages.clear()
        parser.message_consumed()
        return True

    def handle(
        self,
        message: RawRequestMessage,
        body: bytes,
        match: UrlMappingMatchInfo,
        respond: Callable[[web.Request], Awaitable[bytes]],
    ) -> None:
        """Answer a request that the shortcut takes, in a task that is cancelled when the client goes away.

        `respond` returns what it has not written of the response.
        """
        assert self._request_factory is not None, "the connection is open"
        writer = StreamWriter(self, self._loop)
        request: Any = self._request_factory(message, EMPTY_PAYLOAD, self, writer, self._task_handler)  # type: ignore[arg-type]
        request._read_bytes, request._match_info = body, match
        self._handling = self._loop.create_task(self._run(respond, request))

    async def _run(self, respond: Callable[[web.Request], Awaitable[bytes]], request: web.Request) -> None:
        try:
            response = await respond(request)
        except BaseException as error:
            self.force_close()
            if not isinstance(error, ConnectionError):
                raise
        else:
            self._answer(response)

    def connection_lost(self, exc: BaseException | None) -> None:
        """Cancel the shortcut's handler, too."""
        if self._handling is not None:
            self._handling.cancel()
        super().connection_lost(exc)

    def _answer(self, response: bytes) -> None:
        self._taken = False
        if self.transport is not None and not self.transport.is_closing():
            self.transport.write(response)
            self._next_keepalive_close_time = self._loop.time() + self._keepalive_timeout
        self._unpark()

    def _unpark(self) -> None:
        """Leave the connection to its task again, as aiohttp does after a request."""
        self._stop_timer()
        waiter = self._waiter = self._parked
        self._parked = None
        if waiter is None or waiter.done():
            return
        if self._close or self._force_close:
            self.force_close()
        elif self._messages:
            waiter.set_result(None)
        elif self._keepalive_handle is None:
            when = self._next_keepalive_close_time
            self._keepalive_handle = self._loop.call_at(when, self._process_keepalive)

    def _stop_timer(self) -> None:
        if self._body_timer is not None:
            self._body_timer.cancel()
            self._body_timer = None
