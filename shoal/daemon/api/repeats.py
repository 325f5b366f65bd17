"""A write that repeats the last one of its connection goes straight to the manager.

`docker stack deploy` and `docker stack rm` send a request for each service. These differ only in their
bodies, their objects' ids and their parameters' values. The middlewares judge a request by everything else
(connection, method, route, parameters' names, headers), so a repeat has the verdict of the first. Only the
support tables look further, and they are asked again. The manager checks each write as ever.

A verdict can change if it rests on a token or a certificate. Such requests never take this way, nor any
while requests are audited or traced.
"""

import re
from collections.abc import Callable, Iterable
from functools import partial
from http.client import responses

from aiohttp import web
from aiohttp.http import RawRequestMessage

from cluster.api.operations import OPERATIONS
from cluster.api.request import api_version, split_version
from cluster.errors import ShoalError
from cluster.rbac import CALLER
from cluster.seams import Clock
from manager.serving import shortcuts
from shoal.daemon.api.support import json_or_none
from shoal.daemon.auth.callers import CREDENTIAL
from shoal.daemon.manager.link import WholeAnswer
from shoal.daemon.manager.proxy import HOP_BY_HOP, ManagerProxy, no_answer
from shoal.daemon.metrics.counts import CountedRequests
from shoal.daemon.routes import route_of
from worker.api.caller import ASKS
from worker.api.http import Handler, failure
from worker.http.headers import common_headers

_ID = re.compile(r"/[0-9a-z]{25}(?=/|$)")
"""No route has such a segment of its own, so an id does not change which one a path has."""
_MAX_HEAD = 16 << 10
"""A connection keeps no larger head."""
_OF_ONE_CONNECTION = frozenset(name.encode() for name in HOP_BY_HOP)
_NOT_FROM_CLIENTS = _OF_ONE_CONNECTION | {CALLER.lower().encode()}

_Headers = Iterable[tuple[bytes, bytes]]


class Repeats:
    """This innermost middleware lets a connection repeat a write that all the others have let through."""

    def __init__(self, proxy: ManagerProxy, requests: CountedRequests, clock: Clock) -> None:
        self.proxy, self.requests, self.clock = proxy, requests, clock
        self.common_headers = [
            (name.lower().encode(), f"{name}: {value}\r\n".encode())
            for name, value in common_headers().items()
        ]

    @web.middleware
    async def offer(self, request: web.Request, handler: Handler) -> web.StreamResponse:
        """Give the connection a shortcut for requests like this one, if it is a write of Docker's."""
        if (
            request.method in ("POST", "DELETE")
            and request.match_info.handler == self.proxy.forward
            and CREDENTIAL not in request
            and route_of(request) in OPERATIONS
            and len(request.raw_path) + sum(len(a) + len(b) for a, b in request.raw_headers) <= _MAX_HEAD
            and "Transfer-Encoding" not in request.headers
        ):
            shortcuts.offer(request, _Repeat(self, request))
        return await handler(request)


def _shape(message: RawRequestMessage) -> tuple[object, ...]:
    """Return all of a request that the middlewares' verdict depends on."""
    path, _, query = message.path.partition("?")
    length = message.headers.get("Content-Length", "0")
    return (
        message.method,
        _ID.split(path),
        list(message.url.query) if query else None,
        [header for header in message.raw_headers if header[0] != b"Content-Length"],
        int(length) > 0,
    )


def _encoded(headers: _Headers, without: frozenset[bytes]) -> bytes:
    return b"".join([b"%b: %b\r\n" % header for header in headers if header[0].lower() not in without])


class _Repeat:
    """This shortcut takes the requests that have the shape of the first."""

    def __init__(self, repeats: Repeats, first: web.Request) -> None:
        self._repeats = repeats
        self._shape = _shape(first._message)
        self._route = route_of(first)
        self._operation = OPERATIONS[self._route]
        self._version = api_version(first) if split_version(first.path)[0] else None
        self._headers = _encoded(first.raw_headers, _NOT_FROM_CLIENTS) + (
            f"{CALLER}: {ASKS.get().header()}\r\nHost: manager\r\n".encode()
        )

    def fits(self, message: RawRequestMessage) -> bool:
        return _shape(message) == self._shape

    def take(self, message: RawRequestMessage, body: bytes, answer: Callable[[bytes], None]) -> bool:
        link, begun = self._repeats.proxy.link, self._repeats.clock.monotonic()
        if link is None or not self._is_supported(message, body):
            return False
        line = f"{message.method} {message.path} HTTP/1.1\r\n".encode(errors="surrogateescape")
        request = b"%b%bContent-Length: %d\r\n\r\n%b" % (line, self._headers, len(body), body)
        return link.send(request, partial(self._pass_on, message.method, begun, answer))

    def _is_supported(self, message: RawRequestMessage, body: bytes) -> bool:
        """Warnings and refusals are the middleware's to give."""
        if not body and "?" not in message.path:
            return True
        try:
            fields = json_or_none(body) if self._operation.body is not None else None
            return not self._operation.check(message.url.query, fields, self._version)
        except (ShoalError, RecursionError):
            return False

    def _pass_on(
        self, method: str, begun: int, answer: Callable[[bytes], None], result: WholeAnswer | Exception
    ) -> None:
        status, headers, body = _failure(result) if isinstance(result, Exception) else result
        lines = {name.lower(): b"%b: %b\r\n" % (name, value) for name, value in headers}
        head = [line for name, line in lines.items() if name not in _OF_ONE_CONNECTION]
        head += [line for name, line in self._repeats.common_headers if name not in lines]
        reason = responses.get(status, "").encode()
        answer(
            b"HTTP/1.1 %d %b\r\n%bContent-Length: %d\r\n\r\n%b"
            % (status, reason, b"".join(head), len(body), body)
        )
        self._repeats.requests.count(method, self._route, status, begun)


def _failure(cause: Exception) -> WholeAnswer:
    error = no_answer(cause)
    response = failure(error.status, str(error), error.error_code)
    assert isinstance(response.body, bytes), "a failure is JSON"
    headers = [(name.encode(), value.encode()) for name, value in response.headers.items()]
    return WholeAnswer(error.status, headers, response.body)
