"""Bounds the request bodies that are JSON, and lets streamed ones pass."""

from aiohttp import web
from aiohttp.typedefs import Middleware

from cluster.api.request import api_version, split_version
from manager.serving.guard import Guard
from worker.api.csrf import check_json, is_browser
from worker.api.http import Handler

STREAMS = frozenset({"/images/load", "/shoal/cluster/restore", "/build", "/plugins/create"})
"""These paths take bodies of any size, and read them piece by piece."""
_FIRST_RELEASE = (1, 50)
"""The newest version of the API that the first release served."""


def json_bodies(guard: Guard) -> Middleware:
    """Return the middleware that reads a JSON body within the guard's bounds, and checks its content type."""

    @web.middleware
    async def bodies(request: web.Request, handler: Handler) -> web.StreamResponse:
        if _is_streamed(request):
            return await handler(request)

        async def checked(request: web.Request) -> web.StreamResponse:
            known = request.match_info.http_exception is None  # an unknown route answers with its own error
            if known and not takes_any_type(request):
                check_json(request.headers, await request.read())
            return await handler(request)

        return await guard.with_body(request, checked)

    return bodies


def takes_any_type(request: web.Request) -> bool:
    """Return whether the first release served the request without a content type, and no page sent it."""
    version, path = split_version(request.path)
    served = not version or path.startswith("/shoal/") or api_version(request) <= _FIRST_RELEASE
    return served and not is_browser(request.headers)


def _is_streamed(request: web.Request) -> bool:
    path = split_version(request.path)[1]
    return (
        path in STREAMS
        or (path == "/images/create" and "fromSrc" in request.query)
        or path.startswith("/shoal/builds/")
        or (path.startswith("/shoal/volumes/") and path.endswith("/import"))
        or (request.method == "PUT" and path.endswith("/archive"))
    )
