"""Finds whole lines in a log, however many parts they were written in."""

from collections.abc import AsyncGenerator, AsyncIterator

from cluster.protocol.log_search import MAX_LINE, LogSearch
from worker.logs.format import LogEntry


class _Line:
    """A line keeps its first MAX_LINE bytes, and is searched to its end."""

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
