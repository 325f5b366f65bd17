"""Reads a container's log: its last lines, a span of time, the lines that match, or following it."""

import asyncio
from collections.abc import AsyncGenerator, AsyncIterator, Awaitable, Callable
from contextlib import aclosing
from pathlib import Path

import msgspec

from cluster.protocol.log_search import MAX_LINE, LogSearch
from worker.inotify import IN_MODIFY, IN_MOVED_TO, Inotify
from worker.logs.files import Tail, last_lines, log_files
from worker.logs.format import STDERR, STDOUT, Joiner, LogEntry, parse_line


class LogQuery(msgspec.Struct, frozen=True, kw_only=True):
    """A query selects entries: `since` and `until` in Unix ns (0: unbounded), the last `tail` (-1: all)."""

    since: int = 0
    until: int = 0
    tail: int = -1
    follow: bool = False
    stdout: bool = True
    stderr: bool = True
    on_gap: Callable[[], None] | None = None
    """The reader calls this as it ends, if rotation may have removed lines before they were read."""

    def wants(self, entry: LogEntry) -> bool:
        """Return whether an entry is not before `since` and is of a wanted stream."""
        if entry.timestamp < self.since:
            return False
        return (self.stdout and entry.stream == STDOUT) or (self.stderr and entry.stream == STDERR)

    def past(self, entry: LogEntry) -> bool:
        """Return whether an entry, and so every later one, is after `until`."""
        return bool(self.until) and entry.timestamp > self.until


async def read_log(
    path: Path,
    query: LogQuery,
    inotify: Inotify | None = None,
    ended: Callable[[], Awaitable[object]] | None = None,
) -> AsyncGenerator[LogEntry, None]:
    """Yield a log's entries. With `follow` it goes on until `ended()` is done (the container has ended).

    As in Docker, `tail` counts the entries of both streams, before any other filter.
    """
    joiner = Joiner()
    if query.tail >= 0:
        tail = Tail(path, (log_files(path) or [path])[-1], at_end=True)
        lines = last_lines(path, query.tail, tail.position()[1])  # the container may write meanwhile
        first = [entry for line in lines if (entry := joiner.add(line))]
        first = first[max(0, len(first) + joiner.keep(query.tail) - query.tail) :]
    else:
        tail = Tail(path)
        first = []
    try:
        for entry in first:
            if query.past(entry):
                return
            if query.wants(entry):
                yield entry
        async with aclosing(_entries(path, tail, joiner, query, inotify, ended)) as entries:
            async for entry in entries:
                if query.past(entry):
                    return
                if query.wants(entry):
                    yield entry
    finally:
        tail.close()
        if tail.overtaken and query.on_gap is not None:
            query.on_gap()


async def _entries(
    path: Path,
    tail: Tail,
    joiner: Joiner,
    query: LogQuery,
    inotify: Inotify | None,
    ended: Callable[[], Awaitable[object]] | None,
) -> AsyncGenerator[LogEntry, None]:
    if not query.follow or inotify is None:
        if query.tail < 0:  # else what was written since would be more than the last lines
            async for entry in _available(tail, joiner):
                yield entry
        for entry in joiner.rest():
            yield entry
        return
    written = asyncio.Event()
    end_watch = inotify.watch(path.parent, IN_MODIFY | IN_MOVED_TO, lambda mask, name: written.set())
    over = asyncio.ensure_future(ended()) if ended is not None else None
    if over is not None:
        over.add_done_callback(lambda _: written.set())
    try:
        while True:
            written.clear()
            finished = over is not None and over.done()
            async for entry in _available(tail, joiner):
                yield entry
            if finished:
                break
            await written.wait()
        for entry in joiner.rest():
            yield entry
    finally:
        end_watch()
        if over is not None:
            over.cancel()


async def _available(tail: Tail, joiner: Joiner) -> AsyncGenerator[LogEntry, None]:
    while lines := tail.read():
        for line in map(parse_line, lines):
            if line is not None and (entry := joiner.add(line)) is not None:
                yield entry
        await asyncio.sleep(0)  # others want the loop, too


class _Line:
    """A line keeps its first MAX_LINE bytes, and is searched to its end, however many parts it has."""

    def __init__(self, first: LogEntry, search: LogSearch) -> None:
        self.time, self._stream, self._search = first.timestamp, first.stream, search
        self._data = self._overlap = b""
        self._size = 0
        self.matches = False

    def add(self, part: bytes) -> None:
        if not self.matches:
            seen = self._overlap + part
            self.matches = self._search.matches(seen)
            self._overlap = seen[-4 * len(self._search.text.casefold()) :]  # UTF-8: up to 4 bytes each
        self._size += len(part) - part.endswith(b"\n")
        self._data += part[: MAX_LINE + 1 - len(self._data)]

    def entry(self) -> LogEntry:
        data = self._data
        if self._size > MAX_LINE:
            data = data[:MAX_LINE] + b" [cut: the line has %d bytes]\n" % self._size
        return LogEntry(self.time, self._stream, data)


async def found_lines(
    entries: AsyncIterator[LogEntry], search: LogSearch, since: int = 0, until: int = 0
) -> AsyncGenerator[LogEntry, None]:
    """Yield the matching lines that began from `since` to `until` (Unix ns; 0: unbounded)."""
    begun: dict[int, _Line] = {}  # by stream

    def wanted(line: _Line) -> bool:
        return line.matches and since <= line.time <= (until or line.time)

    async for entry in entries:
        line = begun.pop(entry.stream, None) or _Line(entry, search)
        if since <= line.time:
            line.add(entry.data)
        if not entry.data.endswith(b"\n"):
            begun[entry.stream] = line
        elif wanted(line):
            yield line.entry()
        elif until and line.time > until and all(each.time > until for each in begun.values()):
            return
    for line in filter(wanted, begun.values()):
        yield line.entry()
