"""Serves task logs to a follower, because only the leader has the agents' sessions.

The leader answers with length-prefixed chunks, and a `LogEnd` that says why some are missing.
"""

import struct
from collections.abc import Iterator

from aiohttp import web

from cluster.errors import ShoalError
from cluster.protocol.codec import Codec
from cluster.protocol.messages import LogChunk, LogEnd, LogRequest
from manager.api.access import ACCESS
from manager.api.app import on_the_leader

PATH = "/task-logs"

_LENGTH = struct.Struct(">I")
_pieces: Codec[LogChunk | LogEnd] = Codec(LogChunk | LogEnd)
_queries: Codec[LogRequest] = Codec(LogRequest)


def routes(app: web.Application, forwarded: str) -> None:
    """Add the handler, for managers."""
    app.router.add_post(forwarded + PATH, on_the_leader(_task_logs))


async def _task_logs(request: web.Request) -> web.StreamResponse:
    """POST /forward/task-logs."""
    query = _queries.decode(await request.read())
    response = web.StreamResponse()
    response.enable_chunked_encoding()
    await response.prepare(request)
    error = ""
    try:
        async for chunk in request.app[ACCESS].logs(query):
            await response.write(_framed(chunk))
    except ShoalError as failure:
        error = str(failure)
    await response.write(_framed(LogEnd(request=query.request, error=error)))
    return response


def _framed(piece: LogChunk | LogEnd) -> bytes:
    data = _pieces.encode(piece)
    return _LENGTH.pack(len(data)) + data


def encoded(query: LogRequest) -> bytes:
    """Encode a log query as the request's body."""
    return _queries.encode(query)


class LogParser:
    """This parser splits the leader's streamed answer into messages."""

    def __init__(self) -> None:
        self._data = bytearray()

    def feed(self, data: bytes) -> Iterator[LogChunk | LogEnd]:
        """Yield the messages that these bytes complete."""
        self._data += data
        begin = 0
        while begin + _LENGTH.size <= len(self._data):
            end = begin + _LENGTH.size + _LENGTH.unpack_from(self._data, begin)[0]
            if end > len(self._data):
                break
            yield _pieces.decode(bytes(self._data[begin + _LENGTH.size : end]))
            begin = end
        del self._data[:begin]
