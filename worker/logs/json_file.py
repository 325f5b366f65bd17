"""Copies a container's log into `ID-json.log`, in dockerd's format, for shippers that read files.

    {"log":"a line\\n","stream":"stdout","attrs":{"tag":"web"},"time":"2026-11-21T12:47:23.02021389Z"}

A mark pairs a position in the log with the size that the copy had there. After a crash, the lines of the copy
beyond that size are the entries to skip, so nothing is written twice and no whole line is taken back.
Lines can't be counted in a copy that someone has emptied, so the mark follows within a second.
"""

import asyncio
import logging
import os
import re
from collections.abc import Iterator, Mapping
from contextlib import closing, contextmanager, suppress
from functools import lru_cache
from pathlib import Path

import msgspec

from cluster.cancellation import whole
from cluster.protocol.log_lines import LogEntry
from cluster.seams import SECOND, Clock
from cluster.system.state_files import json_of, read_or_report
from cluster.values.timestamps import rfc3339
from worker.logs.attributes import attributes
from worker.logs.cursor import Cursor, Position, Source, Watch, store
from worker.logs.files import log_files
from worker.logs.format import STDERR
from worker.logs.rotation import RotationPolicy, compress, rotation_policy, shift
from worker.model.container import ContainerConfig

log = logging.getLogger("shoal.logs")

MAX_LINE = 16 << 10
"""dockerd splits longer lines; only the last piece ends in a newline."""
_MARK_EVERY = 1 << 20
_RETRY = 5 * SECOND
_ESCAPED = re.compile('[\x00-\x1f"\\\\<>&\u2028\u2029\udc80-\udcff]')
_SHORT = {'"': '\\"', "\\": "\\\\", "\n": "\\n", "\r": "\\r"}


def remove(path: Path) -> None:
    """Remove a container's JSON logs, and their folder unless something else is in it."""
    for file in path.parent.glob(f"{path.name}*"):
        file.unlink(missing_ok=True)
    with suppress(OSError):
        path.parent.rmdir()


def attrs_member(values: Mapping[str, str]) -> str:
    """Return the member `attrs` of a line with its comma, or "" without attributes."""
    return f'"attrs":{msgspec.json.encode(values, order="sorted").decode()},' if values else ""


def json_line(entry: LogEntry, attrs: str) -> bytes:
    """Encode an entry as dockerd does: each byte that is no UTF-8 becomes U+FFFD."""
    text = _ESCAPED.sub(_escape, entry.data.decode(errors="surrogateescape"))
    stream = "stderr" if entry.stream == STDERR else "stdout"
    seconds, nanoseconds = divmod(entry.timestamp, SECOND)
    fraction = f".{nanoseconds:09}".rstrip("0").rstrip(".")
    return f'{{"log":"{text}","stream":"{stream}",{attrs}"time":"{_second(seconds)}{fraction}Z"}}\n'.encode()


def _escape(match: re.Match[str]) -> str:
    character = match[0]
    return _SHORT.get(character) or ("\\ufffd" if character >= "\udc80" else f"\\u{ord(character):04x}")


@lru_cache(maxsize=16)
def _second(seconds: int) -> str:
    return rfc3339(seconds * SECOND)[:19]


class _Mark(msgspec.Struct, frozen=True):
    position: Position = Position()
    size: int = 0


class _Copy:
    """The copy is one container's JSON files, with the mark in the file `note`. Raises OSError."""

    def __init__(self, path: Path, note: Path, policy: RotationPolicy | None) -> None:
        self._path, self._note, self._policy = path, note, policy
        self.rotated = False
        if not path.parent.exists():  # the setting was off for a while, which has removed the copy
            note.unlink(missing_ok=True)
        path.parent.mkdir(mode=0o710, parents=True, exist_ok=True)
        if (mark := read_or_report(note, json_of(_Mark), "the log is copied again")) is None:
            mark = _Mark()
            for file in log_files(path):  # nothing tells what they have: all is copied anew
                file.unlink()
        self._open()
        self._marked, self._written = mark.position, self._lines_after(mark.size)
        self._size = os.fstat(self._descriptor).st_size

    def _open(self) -> None:
        self._descriptor = os.open(self._path, os.O_RDWR | os.O_APPEND | os.O_CREAT | os.O_CLOEXEC, 0o640)

    def _lines_after(self, size: int) -> int:
        """Count the whole lines beyond a size, and cut off a line that was left incomplete."""
        count, end, offset = 0, size, size
        while data := os.pread(self._descriptor, _MARK_EVERY, offset):
            if b"\n" in data:
                count, end = count + data.count(b"\n"), offset + data.rindex(b"\n") + 1
            offset += len(data)
        if end < offset:
            os.ftruncate(self._descriptor, end)
        return count

    def close(self) -> None:
        if self._descriptor >= 0:
            os.close(self._descriptor)
            self._descriptor = -1

    @property
    def position(self) -> Position:
        """Return the position in the log up to which the copy is written."""
        return self._marked.after(self._written)

    def mark(self, position: Position) -> None:
        """Store that the copy is written up to a position."""
        store(self._note, _Mark(position, self._size))
        self._marked, self._written = position, 0

    def mark_if_far(self, position: Position) -> None:
        """Store the position if the last mark is far behind, or in a file that rotation may remove."""
        if position.file != self._marked.file or position.offset - self._marked.offset > _MARK_EVERY:
            self.mark(position)

    def write(self, lines: list[bytes]) -> None:
        """Append lines. As with dockerd, a file is rotated before the first line that finds it full."""
        if not self._is_in_place():
            self._reopen()
        if (size := os.fstat(self._descriptor).st_size) != self._size:  # someone has emptied the file
            self._size = size
            self.mark(self.position)
        first = 0
        for index, line in enumerate(lines if self._policy else ()):
            if self._policy is not None and size >= self._policy.file_size:
                self._append(lines[first:index])
                self._rotate(self._policy)
                first, size = index, 0
            size += len(line)
        self._append(lines[first:])

    def _is_in_place(self) -> bool:
        try:
            return os.path.samestat(self._path.stat(), os.fstat(self._descriptor))
        except FileNotFoundError:
            return False

    def _reopen(self) -> None:
        """Go on in a new file, after someone has deleted or moved the open one."""
        log.warning("a JSON log was deleted or moved: starting a new file", extra={"path": str(self._path)})
        self.close()
        self._path.parent.mkdir(mode=0o710, parents=True, exist_ok=True)
        self._open()
        self._size = os.fstat(self._descriptor).st_size
        self.mark(self.position)

    def _append(self, lines: list[bytes]) -> None:
        data = b"".join(lines)
        self._size += len(data)
        self._written += len(lines)
        while data:
            data = data[os.write(self._descriptor, data) :]

    def _rotate(self, policy: RotationPolicy) -> None:
        self.mark(self.position)  # the lines since the last mark can't be counted once the file has moved
        self.close()
        shift(self._path, max(2, policy.max_files))
        self._size, self.rotated = 0, True
        self.mark(self.position)
        self._open()


async def copy_log(config: ContainerConfig, source: Source, path: Path, note: Path, clock: Clock) -> None:
    """Copy a container's log to `path` until the container has ended. A full disk only delays the copy."""
    told = False
    with closing(Watch(source, clock)) as watch:
        while True:
            try:
                return await _follow(config, source.path, path, note, watch, clock)
            except OSError as error:
                if not told:
                    log.error("can't write a JSON log", extra={"container": config.id, "error": str(error)})
                told = True
            await clock.sleep(_RETRY)


async def _follow(
    config: ContainerConfig, source: Path, path: Path, note: Path, watch: Watch, clock: Clock
) -> None:
    attrs, policy = attrs_member(attributes(config)), rotation_policy(config.log)
    with (
        closing(_Copy(path, note, policy)) as copy,
        closing(Cursor(source, Position(), MAX_LINE)) as cursor,
        _marked_when_cancelled(copy),
    ):
        await cursor.seek(copy.position)
        copy.mark(cursor.position)
        due = clock.monotonic()
        while True:
            ended = await watch.reset()
            while (block := await cursor.next()) is not None:
                if block.entries:
                    copy.mark_if_far(block.start)
                    copy.write([json_line(entry, attrs) for entry in block.entries])
                if copy.rotated and policy is not None and policy.compress:
                    copy.rotated = False
                    await whole(asyncio.to_thread(compress, path))
            copy.write([json_line(entry, attrs) for entry in cursor.rest(ended=ended)])
            if ended or clock.monotonic() >= due:
                copy.mark(cursor.position)
                due = clock.monotonic() + SECOND
            if ended:
                return
            await watch.wait(max(0, due - clock.monotonic()) if copy.position.skip else None)


@contextmanager
def _marked_when_cancelled(copy: _Copy) -> Iterator[None]:
    try:
        yield
    except asyncio.CancelledError:
        with suppress(OSError):  # the last mark still holds
            copy.mark(copy.position)
        raise
