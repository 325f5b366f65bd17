"""PUT /internal/log gives the manager shoald's changed log settings."""

from aiohttp import web

from cluster.errors import InvalidArgument
from cluster.telemetry import logs


async def change_log(request: web.Request) -> web.Response:
    """Set the log's `level` and `format`."""
    level, log_format = request.query.get("level", ""), request.query.get("format", "")
    if level not in logs.LEVELS:
        raise InvalidArgument(f"invalid log level {level!r}: use one of {', '.join(logs.LEVELS)}")
    logs.configure(level, log_format)
    return web.Response(status=204)
