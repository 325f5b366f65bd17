"""Reads answers that go on: logs and events."""

import re
import socket
import threading
from collections.abc import Callable, Generator, Iterable, Iterator
from contextlib import AbstractContextManager, suppress
from datetime import UTC, datetime
from typing import TYPE_CHECKING, Any, Self, TypeVar
from urllib.parse import parse_qsl

from cluster.errors import NotFound, ShoalError
from shoal.client.engine.errors import Unreachable
from shoal.client.engine.requests import Engine, Json, lines, log_frames, segment
from shoal.client.objects import LogLine

if TYPE_CHECKING:
    from http.client import HTTPResponse

TASK_LABEL = "com.docker.swarm.task.id"
_DETAILS = re.compile(rb"(?:(?P<time>\d{4}-\S+Z) )?(?P<details>[A-Za-z][^ =]*=\S*) (?P<text>.*)", re.DOTALL)
_T = TypeVar("_T")


class Stream(Iterator[_T]):
    """A stream yields items as they come. It raises Unreachable when it breaks off."""

    def __init__(
        self, request: AbstractContextManager["HTTPResponse"], read: Callable[["HTTPResponse"], Iterable[_T]]
    ) -> None:
        self._closed, self._reading = threading.Event(), threading.RLock()
        self._items = _items(request, read, self._closed)
        self._socket: socket.socket = next(self._items)

    def __next__(self) -> _T:
        with self._reading:
            item: _T = next(self._items)
        return item

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    def close(self) -> None:
        """End the stream, and with it a loop over it. Any thread or signal handler may call this."""
        self._closed.set()
        with suppress(OSError):
            self._socket.shutdown(socket.SHUT_RDWR)  # wakes the reader
        with self._reading, suppress(ValueError):  # a signal has interrupted the reader, which ends by itself
            self._items.close()


def _items(
    request: AbstractContextManager["HTTPResponse"],
    read: Callable[["HTTPResponse"], Iterable[object]],
    closed: threading.Event,
) -> Generator[Any, None, None]:
    """Yield a handle on the connection, then the items. It does not refer to its stream, so that a stream
    that is dropped hangs up at once."""
    try:
        with request as response, socket.socket(fileno=socket.dup(response.fileno())) as handle:
            yield handle
            yield from read(response)
    except (ShoalError, OSError) as error:
        if closed.is_set():
            return
        if isinstance(error, ShoalError):
            raise
        raise Unreachable(f"the stream broke off: {error}") from error


def log_source(engine: Engine, name: str) -> tuple[str, Json, bool]:
    """Return the path of a service or else a task, the object, and whether it has terminals."""
    try:
        kind, source = "services", engine.get(f"/services/{segment(name, 'service')}")
    except NotFound:
        kind, source = "tasks", engine.get(f"/tasks/{segment(name, 'service')}")
    return f"/{kind}/{source['ID']}", source, has_terminals(source)


def has_terminals(source: Json) -> bool:
    """Return whether a service or task has terminals, so that its log comes without frames."""
    template = source["Spec"].get("TaskTemplate", source["Spec"])
    return bool((template.get("ContainerSpec") or {}).get("TTY"))


def split_details(line: bytes) -> tuple[dict[str, str], bytes, bytes]:
    """Split a log line into its details (such as its task), its timestamp if any, and its text."""
    match = _DETAILS.fullmatch(line)
    if match is None:
        return {}, b"", line
    details = dict(
        parse_qsl(match["details"].decode(errors="replace").replace(",", "&"), keep_blank_values=True)
    )
    return details, match["time"] + b" " if match["time"] else b"", match["text"]


def log_lines(response: "HTTPResponse", terminal: bool) -> Iterator[LogLine]:
    """Yield the lines of a log that was asked for with details and timestamps."""
    for stream, line in ((1, line) for line in lines(response)) if terminal else log_frames(response):
        details, stamp, data = split_details(line)
        time = datetime.fromisoformat(stamp.decode().strip()) if stamp else datetime.now(UTC)
        text = data.decode(errors="replace").removesuffix("\n").removesuffix("\r")
        yield LogLine(details.get(TASK_LABEL, ""), time, stream == 2, data, text)
