"""Check each Engine API request against its support tables, and deliver the warnings."""

import logging
from functools import lru_cache
from typing import Any

import msgspec
from aiohttp import web

from cluster.api.operations import OPERATIONS
from cluster.api.request import api_version, split_version
from cluster.api.request_body import walked
from shoal.daemon.routes import route_of
from worker.api.http import WARNINGS, Handler

log = logging.getLogger("shoal.api")

HEADER = "Shoal-Warning"
MAX_WARNINGS = 20


@web.middleware
async def supported_only(request: web.Request, handler: Handler) -> web.StreamResponse:
    """Refuse a request with a refused field or parameter, and warn of those that have no effect."""
    if not (request.query_string or request.body_exists):
        return await handler(request)
    route = route_of(request)
    if (operation := OPERATIONS.get(route)) is None:
        return await handler(request)
    raw = await request.read() if operation.body is not None else b""
    version = api_version(request) if split_version(request.path)[0] else None
    warnings = await walked(raw, lambda raw: operation.check(request.query, _json(raw), version))
    if not warnings:
        return await handler(request)
    if len(warnings) > MAX_WARNINGS:
        warnings[MAX_WARNINGS:] = [f"{len(warnings) - MAX_WARNINGS} more fields have no effect"]
    request[WARNINGS] = list(warnings)
    for warning in warnings:
        _log_once(route, warning)
    response = await handler(request)
    if operation.warnings and response.status < 300 and isinstance(response, web.Response):
        _add_to_answer(response, operation.warnings, warnings)
    return response


async def add_warning_headers(request: web.Request, response: web.StreamResponse) -> None:
    """Add a header for each of the request's warnings; this handles `on_response_prepare`."""
    for warning in request.get(WARNINGS, ()):
        response.headers.add(HEADER, warning.encode("ascii", "backslashreplace").decode()[:400])


def _json(raw: bytes) -> Any:
    """Decode a body; None if it is no JSON, which the handler refuses in its own words."""
    try:
        return msgspec.json.decode(raw)
    except (msgspec.MsgspecError, RecursionError, UnicodeError):
        return None


@lru_cache(256)  # clients poll
def _log_once(route: str, warning: str) -> None:
    log.warning("a part of a request has no effect", extra={"route": route, "reason": warning})


def _add_to_answer(response: web.Response, field: str, warnings: list[str]) -> None:
    """Add to the answer's list `Warnings`, or to its text `Warning`."""
    answer = _json(response.body) if isinstance(response.body, bytes) else None
    if isinstance(answer, dict):
        own = answer.get(field)
        answer[field] = (
            "; ".join(filter(None, (own, *warnings))) if field == "Warning" else [*(own or ()), *warnings]
        )
        response.body = msgspec.json.encode(answer)
