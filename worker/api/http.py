"""The Engine API's handlers share these routes, responses, errors and streams.

Reference: Docker Engine API 1.55. Errors are `{"message": …}` with the status of the error's class.
"""

import errno
import json
import logging
import re
import struct
from collections.abc import Awaitable, Callable, Iterator, Mapping
from typing import Any

from aiohttp import web

from cluster.api.request import check_api_version, refusal, refusal_code
from cluster.api.rules import Rule
from cluster.api.versions import MAX_API_VERSION, written
from cluster.api.versions import MIN_API_VERSION as LOWEST
from cluster.errors import ERROR_CODE, OVERRIDES, ErrorCode, ShoalError
from cluster.system.turns import Pace
from worker.http.headers import common_headers

log = logging.getLogger("shoal.api")

API_VERSION = written(MAX_API_VERSION)
MIN_API_VERSION = written(LOWEST)

ROUTER_STRIPS_VERSIONS = web.AppKey("router strips versions", bool)
"""Such an application needs each route only once."""
RULES = web.AppKey("rules", dict[str, Rule])
"""An application keeps the rule of each route here, by its `route_name`."""
WARNINGS = web.RequestKey("warnings", list[str])
"""A request keeps its warnings here; each becomes a header of the response."""
_VERSION = re.compile(r"/v\{[^/]*(?=/)")
_PARAMETER = re.compile(r"\{[^}]*\}")

Handler = Callable[[web.Request], Awaitable[web.StreamResponse]]


@web.middleware
async def errors_middleware(request: web.Request, handler: Handler) -> web.StreamResponse:
    """Turn every exception into the error response that dockerd would send."""
    try:
        check_api_version(request)
        response = await handler(request)
    except ShoalError as error:
        refused = failure(error.status, str(error), error.error_code)
        if error.overrides:
            refused.headers[OVERRIDES] = " ".join(error.overrides)
        return refused
    except web.RequestPayloadError as error:
        return failure(400, f"the request body can't be read: {error}")
    except web.HTTPException as error:
        return failure(error.status, refusal(error.status, error.reason), refusal_code(error.status))
    except ConnectionError:  # the client went away
        raise
    except OSError as error:
        log.error(
            "a request failed on this machine",
            extra={"method": request.method, "path": request.path, "error": str(error)},
        )
        return failure(500, _told(error))
    except Exception as error:
        log.exception("handler failed", extra={"method": request.method, "path": request.path})
        return failure(500, f"internal error: {type(error).__name__}: {error}")
    return response


def _told(error: OSError) -> str:
    match error.errno:
        case errno.ENOSPC | errno.EDQUOT:
            advice = ": free some space on the node's disk and try again"
        case errno.EMFILE | errno.ENFILE:
            advice = ": raise the limit of open files (ulimit -n) that shoald runs with"
        case _:
            advice = ""
    return f"{error.strerror or error}{f' ({error.filename})' if error.filename else ''}{advice}"


def answer(content: Any, *, status: int = 200) -> web.Response:
    """Return a JSON response. Its content type has no charset: the docker CLI compares it exactly."""
    return web.Response(
        body=json.dumps(content).encode(), status=status, headers={"Content-Type": "application/json"}
    )


async def long_answer(content: Any) -> web.Response:
    """Return what `answer` does, but encode lists item by item, with pauses. An iterator counts as a list."""
    body, pace = bytearray(), Pace()

    async def add(value: Any) -> None:
        if isinstance(value, dict):
            body.extend(b"{")
            for number, (name, member) in enumerate(value.items()):
                body.extend(b"%s%s: " % (b", " if number else b"", json.dumps(name).encode()))
                await add(member)
            body.extend(b"}")
        elif isinstance(value, list | Iterator):
            body.extend(b"[")
            async for number, item in pace.each(enumerate(value)):
                body.extend(b"%s%s" % (b", " if number else b"", json.dumps(item).encode()))
            body.extend(b"]")
        else:
            body.extend(json.dumps(value).encode())

    await add(content)
    return web.Response(body=body, headers={"Content-Type": "application/json"})


def failure(status: int, message: str, error_code: str = ErrorCode.OTHER) -> web.Response:
    """Return an error response."""
    response = answer({"message": message}, status=status)
    response.headers[ERROR_CODE] = error_code
    return response


async def add_common_headers(_: web.Request, response: web.StreamResponse) -> None:
    """Add the common headers to a response; this handles `on_response_prepare`."""
    for name, value in common_headers().items():
        response.headers.setdefault(name, value)


def add_route(
    app: web.Application, method: str, path: str, handler: Handler, rule: Rule | None = None
) -> None:
    """Serve a path, with and without a version prefix, to the callers whom `rule` allows; without one to
    none."""
    if rule is not None:
        app.setdefault(RULES, {})[route_name(method, path)] = rule
    app.router.add_route(method, path, handler)
    if not app.get(ROUTER_STRIPS_VERSIONS):
        app.router.add_route(method, r"/v{api:[0-9]{1,3}\.[0-9]{1,3}}" + path, handler)


def route_name(method: str, path: str) -> str:
    """Return a route without its version prefix and its parameters' names, as `GET /nodes/{}`."""
    return f"{method} {_PARAMETER.sub('{}', _VERSION.sub('', path))}"


def frame(stream: int, data: bytes) -> bytes:
    """Return a frame of the multiplexed stream: stream (1 stdout, 2 stderr), three zeros, length, data."""
    return struct.pack(">BxxxI", stream, len(data)) + data


class JSONStream:
    """A JSONStream sends one JSON object a line, as pull and load do. The first line starts the response.

    A failure before the first line is an ordinary error answer; after it, a line with `error`.
    """

    def __init__(self, request: web.Request) -> None:
        self._request = request
        self._response: web.StreamResponse | None = None

    async def send(self, message: Mapping[str, Any]) -> None:
        """Send one object."""
        await self.send_encoded(json.dumps(message).encode())

    async def send_encoded(self, message: bytes) -> None:
        """Send one object that is JSON already."""
        if self._response is None:
            self._response = web.StreamResponse(headers={"Content-Type": "application/json"})
            await self._response.prepare(self._request)
        await self._response.write(message + b"\r\n")

    async def fail(self, error: Exception, line: Mapping[str, Any]) -> None:
        """Send the error as a line, or raise it if the response has not started."""
        if self._response is None:
            raise error
        await self.send(line)

    async def finish(self) -> web.StreamResponse:
        """End the response."""
        if self._response is None:
            return web.Response(headers={"Content-Type": "application/json"})
        await self._response.write_eof()
        return self._response
