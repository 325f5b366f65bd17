"""Reads a container's log: its last lines, a span of time, the lines that match, or following it."""

import asyncio
from collections.abc import AsyncGenerator, AsyncIterator, Awaitable, Callable
from contextlib import aclosing, closing
from functools import partial
from pathlib import Path

import msgspec

from cluster.protocol.log_lines import GAP, LogEntry
from cluster.protocol.log_search import MAX_LINE, LogSearch
from cluster.system.turns import Pace
from worker.inotify import IN_MODIFY, IN_MOVED_TO, Inotify
from worker.logs.files import End, Tail, find_end, log_files, unpacking
from worker.logs.format import STDERR, STDOUT, Joiner


class LogQuery(msgspec.Struct, frozen=True, kw_only=True):
    """A query selects entries: `since` and `until` in Unix ns (0: unbounded), the last `tail` (-1: all)."""

    since: int = 0
    until: int = 0
    tail: int = -1
    follow: bool = False
    stdout: bool = True
    stderr: bool = True
    on_gap: Callable[[], None] | None = None
    """The reader calls this when rotation may have removed lines before they were read."""
    mark_gaps: bool = False
    """A line on stderr says so, too."""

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
    """Yield the entries of `read_batches` one by one, and pace what the caller does with them."""
    pace = Pace()
    async with aclosing(read_batches(path, query, inotify, ended)) as batches:
        async for batch in batches:
            for entry in batch:
                yield entry
                if pace.is_due():
                    await pace.rest()


async def read_batches(
    path: Path,
    query: LogQuery,
    inotify: Inotify | None = None,
    ended: Callable[[], Awaitable[object]] | None = None,
) -> AsyncGenerator[list[LogEntry], None]:
    """Yield a log's entries, a batch in each turn of the loop. With `follow` it goes on until `ended()` is
    done (the container has ended).

    As in Docker, `tail` counts the entries of both streams, before any other filter.
    """
    filtered = query.since or query.until or not (query.stdout and query.stderr)
    with closing(_Reader(path, query)) as reader:
        if query.tail >= 0:
            await reader.go_to_last(query.tail)
        source = reader.follow(inotify, ended) if query.follow and inotify else reader.present()
        async with aclosing(source) as batches:
            async for batch in batches:
                past = (
                    next((at for at, each in enumerate(batch) if query.past(each)), None)
                    if query.until
                    else None
                )
                if wanted := (list(filter(query.wants, batch[:past])) if filtered else batch):
                    yield wanted
                if past is not None:
                    return


class _Reader:
    """A reader holds one block of a log at a time, however many entries are wanted."""

    def __init__(self, path: Path, query: LogQuery) -> None:
        self._path, self._query = path, query
        self._tail, self._joiner = Tail(path), Joiner()
        self._pace = Pace(at_once=0)  # a block is a step: hundreds of readers may begin at once
        self._skip = 0
        self._last: tuple[int, list[LogEntry]] | None = None
        """With `tail`: so many complete entries are wanted of what was written, and these incomplete ones."""

    def close(self) -> None:
        self._tail.close()

    async def go_to_last(self, count: int) -> None:
        """Go to the last entries. They are counted first, and read again when they are wanted."""
        if count == 0:
            newest = (log_files(self._path) or [self._path])[-1]
            self._tail, self._last = Tail(self._path, newest, at_end=True), (0, [])
            return
        end = await asyncio.to_thread(find_end, self._path, count)
        counter, entries, left = Joiner(), 0, end.size
        await self._seek(end)
        while left > 0 and (lines := await self._lines()):
            left -= sum(map(len, lines)) + len(lines)
            beyond = -left  # the container may have written meanwhile
            while beyond > 0:
                beyond -= len(lines.pop()) + 1
            entries += len(counter.add_all(lines))
        wanted = min(entries, count - counter.keep(count))
        self._last = wanted, counter.rest()
        if await self._seek(end):
            self._skip = entries - wanted

    async def _seek(self, end: End) -> bool:
        self._tail.close()
        self._tail = Tail(self._path)
        there = not end.size or await unpacking(self._path, partial(self._tail.seek, end.first, end.offset))
        self._tail.overtaken = not there
        return there

    async def _lines(self) -> list[bytes]:
        await self._pace.rest()
        return await self._tail.step(self._tail.read)

    async def _next(self) -> list[LogEntry] | None:
        """Return the next entries; None if nothing more is written yet."""
        while lines := await self._lines():
            entries = self._joiner.add_all(lines)
            skipped = min(self._skip, len(entries))
            self._skip -= skipped
            if entries := entries[skipped:]:
                break
        if self._tail.overtaken and self._query.on_gap is not None:
            self._query.on_gap()
        if not lines:
            return None
        if self._tail.overtaken and self._query.mark_gaps:
            entries.insert(0, LogEntry(entries[0].timestamp - 1, STDERR, GAP))
        self._tail.overtaken = False
        return entries

    async def present(self) -> AsyncGenerator[list[LogEntry], None]:
        """Yield what is written."""
        if self._last is None:
            while batch := await self._next():
                yield batch
            yield self._joiner.rest()
            return
        left, incomplete = self._last
        while left > 0 and (batch := await self._next()):
            yield batch[:left]
            left -= len(batch)
        yield incomplete

    async def follow(
        self, inotify: Inotify, ended: Callable[[], Awaitable[object]] | None
    ) -> AsyncGenerator[list[LogEntry], None]:
        """Yield what is and will be written."""
        written = asyncio.Event()
        end_watch = inotify.watch(
            self._path.parent, IN_MODIFY | IN_MOVED_TO, lambda mask, name: written.set()
        )
        over = asyncio.ensure_future(ended()) if ended is not None else None
        if over is not None:
            over.add_done_callback(lambda _: written.set())
        try:
            while True:
                written.clear()
                finished = over is not None and over.done()
                while batch := await self._next():
                    yield batch
                if finished:
                    break
                await written.wait()
            yield self._joiner.rest()
        finally:
            end_watch()
            if over is not None:
                over.cancel()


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
