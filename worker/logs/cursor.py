"""A cursor reads a container's log from a stored position, for those who copy each line exactly once."""

import asyncio
import logging
from collections.abc import Awaitable, Callable
from functools import partial
from pathlib import Path
from typing import NamedTuple

import msgspec

from cluster.cancellation import race
from cluster.protocol.log_lines import LogEntry
from cluster.seams import Clock
from cluster.system.turns import Pace
from worker.inotify import IN_MODIFY, IN_MOVED_TO, Inotify
from worker.logs.files import Tail, unpacking
from worker.logs.format import Line, parse_line

log = logging.getLogger("shoal.logs")


class Position(msgspec.Struct, frozen=True):
    """A position is a byte offset in one of a log's files, and a number of entries to skip from there.

    `file` is that file's first bytes. `begun` has the incomplete line of each stream, and `time` is the
    timestamp of the entry before, in ns.
    """

    file: bytes = b""
    offset: int = 0
    skip: int = 0
    begun: dict[int, bytes] = {}
    time: int = 0

    def after(self, entries: int) -> "Position":
        """Return the position that is so many entries further."""
        return msgspec.structs.replace(self, skip=self.skip + entries)


class Block(NamedTuple):
    """A block has the entries that follow a position."""

    start: Position
    entries: list[LogEntry]


_SAME_WRITE = 1_000_000
"""An entry that is at most so many ns older than the one before is given the next ns instead."""


class Cursor:
    """The cursor yields the same entries from the same position. Lines are split at `max_line` bytes.

    conmon gives all lines of a write one timestamp. Here each has its own, or Loki would take repeated lines
    for duplicates, and could not keep their order.
    """

    def __init__(self, path: Path, position: Position, max_line: int) -> None:
        self._path, self._max_line = path, max_line
        self._tail = Tail(path)
        self._pace = Pace(at_once=0)  # a block is a step
        self._go_to(position)

    def _go_to(self, position: Position) -> None:
        if position.file and not self._tail.seek(position.file, position.offset):
            log.warning(
                "a log was rotated before it was read: lines may be lost", extra={"path": str(self._path)}
            )
            position = Position()
        self._skip, self._begun, self._time = position.skip, dict(position.begun), position.time

    async def seek(self, position: Position) -> None:
        """Go to a position before the first read, without holding the loop."""
        await unpacking(self._path, partial(self._go_to, position))

    async def next(self) -> Block | None:
        """Return what `read` does, in a turn of its own."""
        await self._pace.rest()
        return await self._tail.step(self.read)

    def close(self) -> None:
        """Close the file that is being read."""
        self._tail.close()

    @property
    def position(self) -> Position:
        """Return the position after the entries that were read."""
        return Position(*self._tail.position(), self._skip, dict(self._begun), self._time)

    def read(self) -> Block | None:
        """Return the next block, which may have no complete entry; None if nothing more is written yet."""
        if not (lines := self._tail.read()):
            return None
        file, end = self._tail.position()
        offset = end - sum(map(len, lines)) - len(lines)
        start = Position(file, offset, 0, dict(self._begun), self._time)
        entries = [entry for line in map(parse_line, lines) if line for entry in self._entries(line)]
        skipped = min(self._skip, len(entries))
        self._skip -= skipped
        return Block(start.after(skipped), entries[skipped:])

    def rest(self, *, ended: bool) -> list[LogEntry]:
        """Return the lines without an end if the container has ended. Call it when all is read."""
        entries = []
        if ended:
            entries = [self._entry(self._time, stream, data) for stream, data in sorted(self._begun.items())]
            self._begun.clear()
        skip, self._skip = self._skip, 0  # entries that a power loss took from the log don't come again
        return entries[skip:]

    def _entries(self, line: Line) -> list[LogEntry]:
        data = self._begun.pop(line.stream, b"") + line.data
        entries = []
        while len(data) > self._max_line:
            cut = _character_start(data, self._max_line)
            entries.append(self._entry(line.timestamp, line.stream, data[:cut]))
            data = data[cut:]
        if line.final:
            entries.append(self._entry(line.timestamp, line.stream, data + b"\n"))
        elif data:
            self._begun[line.stream] = data
            self._time = max(self._time, line.timestamp - 1)
        return entries

    def _entry(self, time: int, stream: int, data: bytes) -> LogEntry:
        self._time = self._time + 1 if 0 <= self._time - time < _SAME_WRITE else time
        return LogEntry(self._time, stream, data)


def _character_start(data: bytes, index: int) -> int:
    """Return the index at which the UTF-8 character around `index` begins."""
    return next((each for each in range(index, index - 4, -1) if data[each] & 0xC0 != 0x80), index)


class Source(NamedTuple):
    """A source is a container's log: its newest file, and a function that waits for the container's end."""

    path: Path
    inotify: Inotify
    ended: Callable[[], Awaitable[object]]


class Watch:
    """A watch waits until a log is written or its container has ended."""

    def __init__(self, source: Source, clock: Clock) -> None:
        self._clock, self._name = clock, source.path.name
        self._changed = asyncio.Event()
        self._unwatch = source.inotify.watch(source.path.parent, IN_MODIFY | IN_MOVED_TO, self._notice)
        self._ended = asyncio.ensure_future(source.ended())
        self._ended.add_done_callback(lambda _: self._changed.set())

    def _notice(self, _: int, name: str) -> None:
        if not name or name.startswith(self._name):
            self._changed.set()

    def close(self) -> None:
        """Stop watching."""
        self._unwatch()
        self._ended.cancel()

    async def reset(self) -> bool:
        """Forget the writes so far, and return whether the container has ended. Call it before reading."""
        await asyncio.sleep(0)  # a new watch has yet to see that the container ended earlier
        self._changed.clear()
        return self._ended.done()

    async def wait(self, timeout: int | None = None) -> None:
        """Wait for a change since `reset`, at most for `timeout` ns."""
        await wait_for(self._changed, self._clock, timeout)


async def wait_for(event: asyncio.Event, clock: Clock, timeout: int | None) -> None:
    """Wait until an event is set, at most for `timeout` ns."""
    if timeout is None:
        await event.wait()
    else:
        await race(event.wait(), clock.sleep(timeout))


def store(file: Path, value: msgspec.Struct) -> None:
    """Store a position, so that a crash of the daemon never leaves half of one. Raises OSError."""
    temporary = file.with_name(f"{file.name}.new")
    temporary.write_bytes(msgspec.json.encode(value))
    temporary.rename(file)
