"""A write of a service goes straight to its handler if its connection's last one had the same route.

The handler does all that it ever does. What is left out is aiohttp's way to it and back: the router, the
chain of middlewares and the writer of a response. This is for the private socket only, where no middleware
judges a request.
"""

import re
from collections.abc import Callable
from http.client import responses

from aiohttp import web
from aiohttp.http import RawRequestMessage
from aiohttp.web_urldispatcher import UrlMappingMatchInfo

from manager.api import reads
from manager.api.app import Handler, errors
from manager.serving import shortcuts

_PATH = re.compile(r"((?:/v[0-9.]+)?/services/)(?:(create)|([0-9a-z]{25})(/update)?)(?:\?.*)?")


@web.middleware
async def offer(request: web.Request, handler: Handler) -> web.StreamResponse:
    """Give the connection a shortcut for requests of this route, if it writes a service."""
    if (
        request.method in ("POST", "DELETE")
        and request.match_info.http_exception is None
        and (path := _PATH.fullmatch(request.raw_path))
        and request.match_info.get("id") == path[3]
        and isinstance(connection := request.protocol, shortcuts.ShortcutConnection)
    ):
        connection.shortcut = _Repeat(connection, request, _route(request.method, path))
    return await handler(request)


def _route(method: str, path: re.Match[str] | None) -> object:
    return path and (method, path.group(1, 2, 4))


class _Repeat:
    """This shortcut takes the requests that have the route of the first."""

    def __init__(self, connection: shortcuts.ShortcutConnection, first: web.Request, route: object) -> None:
        self._connection, self._app, self._match, self._route = connection, first.app, first.match_info, route

    def fits(self, message: RawRequestMessage) -> bool:
        return _route(message.method, _PATH.fullmatch(message.path)) == self._route

    def take(self, message: RawRequestMessage, body: bytes, answer: Callable[[bytes], None]) -> bool:
        path = _PATH.fullmatch(message.path)
        assert path is not None, "it fits"
        match = UrlMappingMatchInfo(self._match | ({"id": path[3]} if path[3] else {}), self._match.route)
        match.add_app(self._app)
        self._connection.handle(message, body, match, self._respond)
        return True

    async def _respond(self, request: web.Request) -> bytes:
        response = await errors(request, self._match.handler)
        if response.prepared or not isinstance(response, web.Response) or not 200 <= response.status <= 201:
            await response.prepare(request)  # a refusal, or the leader's answer as a stream
            await response.write_eof()
            return b""
        await reads.label(request, response)
        body = response.body or b""
        assert isinstance(body, bytes), "the answer is JSON or empty"
        response.headers["Content-Length"] = str(len(body))
        headers = "".join([f"{name}: {value}\r\n" for name, value in response.headers.items()])
        return f"HTTP/1.1 {response.status} {responses[response.status]}\r\n{headers}\r\n".encode() + body
