"""Parses the log lines that conmon writes (CRI's format) and joins them into entries.

2026-11-21T12:47:23.020213890+00:00 stdout F a whole line
2026-11-21T12:47:23.020213890+00:00 stderr P a part of a line, more follows in this stream
"""

import re
from collections.abc import Iterable
from datetime import datetime
from functools import lru_cache

import msgspec

from cluster.protocol.log_lines import LogEntry
from cluster.values.timestamps import rfc3339

STDOUT, STDERR = 1, 2
_STREAMS = {b"stdout": STDOUT, b"stderr": STDERR}
_MAX_ENTRY = 1 << 20
_SECOND = 1_000_000_000
_WHOLE = re.compile(rb"\S{19}\.\d{9}[+-]\d\d:\d\d std(?:out|err) F ")
_FRACTION, _ZONE, _DATA = 20, 29, 45
"""In a line that begins as `_WHOLE`, its parts begin at these offsets."""


class Line(msgspec.Struct, frozen=True):
    """A Line is one line of the log file. `final` means that the output's line ends here."""

    timestamp: int
    stream: int
    final: bool
    data: bytes


@lru_cache(maxsize=64)
def _seconds(date_and_time: bytes, zone: bytes) -> int:
    return int(datetime.fromisoformat((date_and_time + zone).decode()).timestamp())


def parse_timestamp(text: bytes) -> int:
    """Parse RFC 3339 with any number of fractional digits, to ns since the epoch."""
    whole, zone = text[:19], text[19:]
    nanoseconds = 0
    if zone.startswith(b"."):
        digits = zone[1:10]
        end = len(digits) if digits.isdigit() else next(i for i, c in enumerate(digits) if not 48 <= c <= 57)
        nanoseconds = int(digits[:end].ljust(9, b"0"))
        zone = zone[1 + end :]
    return _seconds(whole, zone.replace(b"Z", b"+00:00")) * _SECOND + nanoseconds


def error_line(timestamp: int, text: str) -> bytes:
    """Return a line of the log file, as if the container had written this text to stderr."""
    return f"{rfc3339(timestamp)} stderr F {' '.join(text.splitlines())}\n".encode(errors="replace")


def parse_line(raw: bytes) -> Line | None:
    """Parse a log line without its newline; None if it is damaged (by a crash while writing)."""
    parts = raw.split(b" ", 3)
    if len(parts) != 4 or parts[1] not in _STREAMS or parts[2] not in (b"F", b"P"):
        return None
    try:
        timestamp = parse_timestamp(parts[0])
    except (ValueError, StopIteration):
        return None
    return Line(timestamp, _STREAMS[parts[1]], parts[2] == b"F", parts[3])


class Joiner:
    """The joiner joins partial lines, for each stream separately; very long lines stay in pieces."""

    def __init__(self) -> None:
        self._begun: dict[int, tuple[int, bytearray]] = {}  # by stream: time of the first part, all parts

    def add(self, line: Line) -> LogEntry | None:
        """Add a line, and return the entry that it completes, or None."""
        if line.final and line.stream not in self._begun:
            return LogEntry(line.timestamp, line.stream, line.data + b"\n")
        _, data = self._begun.setdefault(line.stream, (line.timestamp, bytearray()))
        data += line.data
        if line.final or len(data) >= _MAX_ENTRY:
            return self._take(line.stream, b"\n" if line.final else b"")
        return None

    def add_all(self, lines: Iterable[bytes]) -> list[LogEntry]:
        """Parse and add lines of the file, and return the entries that they complete.

        Most lines begin like the whole line before them but for the nanoseconds; only those are read then.
        """
        entries: list[LogEntry] = []
        second = kind = b"\n"  # no line has it
        base = stream = 0
        for raw in lines:
            if raw[_ZONE:_DATA] == kind and raw[:_FRACTION] == second and raw[_FRACTION:_ZONE].isdigit():
                entries.append(LogEntry(base + int(raw[_FRACTION:_ZONE]), stream, raw[_DATA:] + b"\n"))
            elif (line := parse_line(raw)) is not None:
                if (entry := self.add(line)) is not None:
                    entries.append(entry)
                second, kind = raw[:_FRACTION], raw[_ZONE:_DATA] if _WHOLE.match(raw) else b"\n"
                base, stream = line.timestamp - line.timestamp % _SECOND, line.stream
        return entries

    def keep(self, count: int) -> int:
        """Drop all but the last `count` incomplete entries, and return how many remain."""
        for stream in sorted(self._begun)[: max(0, len(self._begun) - count)]:
            del self._begun[stream]
        return len(self._begun)

    def rest(self) -> list[LogEntry]:
        """Return the incomplete entries, whose output ended without a newline."""
        return [self._take(stream, b"") for stream in sorted(self._begun)]

    def _take(self, stream: int, end: bytes) -> LogEntry:
        timestamp, data = self._begun.pop(stream)
        return LogEntry(timestamp, stream, bytes(data) + end)
