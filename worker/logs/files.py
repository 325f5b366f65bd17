"""Reads a log's files (`container.log`, then older `.1`, `.2`, …) forwards and backwards."""

import asyncio
import gzip
import logging
import os
import re
import shutil
import tempfile
from collections.abc import Callable, Iterator
from contextlib import suppress
from pathlib import Path
from typing import NamedTuple, TypeVar

from cluster.cancellation import whole

log = logging.getLogger("shoal.logs")

T = TypeVar("T")

COMPRESSED = ".gz"
KEPT_NUMBERS = range(2_000_000_000, 1_000_000_000, -1)
"""Rotation leaves the files with these numbers alone, which are beyond any `max-file`."""
_TIME_BYTES = 35
"""A file begins with a timestamp of so many bytes, which tells it from the others."""
_BLOCK = 1 << 16
"""A reader takes so many bytes in one step: at most some 1,400 lines."""
_PREFIX_BYTES = 64
_MAX_SCAN = 4096
"""How many lines before the wanted ones to look through for the beginnings of long lines."""
_FINAL = re.compile(rb"\n\S+ std(?:out|err) F ")
_CUT = re.compile(rb".{%d} dropped (\d+)\n" % _TIME_BYTES)
"""A file whose start was cut off begins with its former first bytes, and the number of bytes that it lacks.
So positions in it stay valid."""


def log_files(path: Path) -> list[Path]:
    """Return all files of a log, the oldest first. Old ones may be compressed: `.1.gz`."""
    numbered: dict[int, Path] = {}
    for candidate in path.parent.glob(f"{path.name}.*"):
        suffix = candidate.name.removeprefix(f"{path.name}.")
        number = suffix.removesuffix(COMPRESSED)
        if number.isdigit() and (int(number) not in numbered or suffix.endswith(COMPRESSED)):
            numbered[int(number)] = candidate
    paths = [numbered[number] for number in sorted(numbered, reverse=True)]
    return [*paths, path] if path.exists() else paths


def rotating_files(path: Path) -> list[Path]:
    """Return `log_files` without those that are kept."""
    return [file for file in log_files(path) if file_number(path, file) not in KEPT_NUMBERS]


def file_number(path: Path, file: Path) -> int:
    """Return the number of one of a log's files; the newest has 0."""
    return int(file.name.removeprefix(path.name).removesuffix(COMPRESSED).lstrip(".") or 0)


def _open_plain(file: Path) -> int:
    """A descriptor of what the file holds; of a copy in a nameless file, when it is compressed."""
    if not file.name.endswith(COMPRESSED):
        return os.open(file, os.O_RDONLY | os.O_CLOEXEC)
    with gzip.open(file) as compressed, tempfile.TemporaryFile() as copy:
        shutil.copyfileobj(compressed, copy, _BLOCK)
        copy.flush()
        copy.seek(0)
        return os.dup(copy.fileno())


def _head(file: Path) -> bytes:
    """The first bytes of a file: a time and a stream, with which no other file begins."""
    with gzip.open(file) if file.name.endswith(COMPRESSED) else file.open("rb") as opened:
        return opened.read(_PREFIX_BYTES)


def cut(file: Path, keep: int) -> None:
    """Drop the lines before the last `keep` bytes of a plain file that is no longer written. Blocks."""
    with file.open("rb") as source:
        info, head = os.fstat(source.fileno()), source.read(_PREFIX_BYTES)
        before = max(0, info.st_size - keep)
        block = max(0, before - _BLOCK)
        start = block + os.pread(source.fileno(), before - block, block).rfind(b"\n") + 1
        if start <= _PREFIX_BYTES or _CUT.match(head):
            return
        temporary = file.with_name(f"{file.name}.new")
        with temporary.open("wb") as rest:
            temporary.chmod(info.st_mode & 0o777)
            rest.write(b"%s dropped %d\n" % (head[:_TIME_BYTES], start))
            source.seek(start)
            shutil.copyfileobj(source, rest, _BLOCK)
    temporary.rename(file)


def plain_size(file: Path) -> int:
    """Return the bytes that a file holds; gzip tells them modulo 4 GiB."""
    size = file.stat().st_size
    if not file.name.endswith(COMPRESSED):
        return size
    with file.open("rb") as compressed:
        return int.from_bytes(os.pread(compressed.fileno(), 4, max(0, size - 4)), "little")


def lines_backwards(path: Path, end: int | None = None) -> Iterator[bytes]:
    """Yield a file's complete lines before the offset `end`, last first, without newlines."""
    with open(_open_plain(path), "rb", buffering=0) as file:
        position = file.seek(0, os.SEEK_END)
        position = position if end is None else min(end, position)
        rest = b""
        first = True
        while position > 0:
            size = min(_BLOCK, position)
            position -= size
            block = os.pread(file.fileno(), size, position) + rest
            lines = block.split(b"\n")
            rest = lines[0]
            complete = lines[1:]
            if first and complete:
                complete = complete[:-1]  # what follows the last newline: empty, or still being written
                first = False
            yield from reversed(complete)
        if rest and not first:
            yield rest


class End(NamedTuple):
    """The end of a log begins at this position (see `Tail.position`), and has so many bytes."""

    first: bytes = b""
    offset: int = 0
    size: int = 0


def find_end(path: Path, count: int) -> End:
    """Return an end of the log that has its last `count` entries, and some more. Blocks."""
    end, margin, age = End(), _MAX_SCAN, 0
    seen: set[bytes] = set()  # rotation may move a file to the name that is read next
    while margin > 0 and age < len(files := log_files(path)):
        try:
            descriptor = _open_plain(files[-1 - age])
        except FileNotFoundError:  # it was compressed just now
            continue
        age += 1
        with open(descriptor, "rb", buffering=0) as file:
            head, position = os.pread(descriptor, _PREFIX_BYTES, 0), file.seek(0, os.SEEK_END)
            if head in seen:
                continue
            seen.add(head)
            start, dropped = (header.end(), int(header[1])) if (header := _CUT.match(head)) else (0, 0)
            while margin > 0 and position > start:
                before = max(start, position - _BLOCK)
                block = os.pread(descriptor, position - before, before)
                if before > start and (cut_at := block.find(b"\n", 0, -1) + 1):
                    block, before = block[cut_at:], before + cut_at
                margin -= block.count(b"\n") if count < 0 else 0
                count -= len(_FINAL.findall(b"\n" + block))
                end, position = (
                    End(head[:_TIME_BYTES], before - start + dropped, end.size + len(block)),
                    before,
                )
    return end


async def unpacking(path: Path, work: Callable[[], T]) -> T:
    """Run work that opens a log's files; in a thread if some are compressed, as opening unpacks them."""
    if any(file.name.endswith(COMPRESSED) for file in log_files(path)):
        return await whole(asyncio.to_thread(work))
    return work()


class Tail:
    """A Tail reads a log forwards, across rotations, as far as it is written."""

    def __init__(self, path: Path, file: Path | None = None, at_end: bool = False) -> None:
        self.overtaken = False
        """Rotation may have removed lines before they were read."""
        self._path = path
        self._rest = b""
        self._descriptor = -1
        self._dropped = self._shift = 0  # of a cut file: the bytes it lacks, and by how many its lines moved
        self._left = b"", 0  # the position while no line of the present file has been read
        self._resumes = file is not None  # if rotation has taken its place, the kept files are behind it
        if file is not None:
            self._open(file)
            if at_end and self._descriptor >= 0:
                os.lseek(self._descriptor, 0, os.SEEK_END)

    def _open(self, file: Path) -> None:
        try:
            self._begin(file, _open_plain(file))
        except FileNotFoundError:
            self._begin(file, -1)

    def _begin(self, file: Path, descriptor: int) -> None:
        self._opened, self._descriptor, self._rest = file, descriptor, b""
        self._dropped = self._shift = 0
        if descriptor >= 0 and (header := _CUT.match(os.pread(descriptor, _PREFIX_BYTES, 0))):
            self._dropped = int(header[1])
            self._shift = self._dropped - os.lseek(descriptor, header.end(), os.SEEK_SET)

    def close(self) -> None:
        """Close the file."""
        if self._descriptor >= 0:
            os.close(self._descriptor)
            self._descriptor = -1

    def position(self) -> tuple[bytes, int]:
        """Return the first bytes of the file that is being read, and the offset of its next line."""
        if self._descriptor < 0:
            return b"", 0
        offset = os.lseek(self._descriptor, 0, os.SEEK_CUR) - len(self._rest) + self._shift
        return (os.pread(self._descriptor, _TIME_BYTES, 0), offset) if offset else self._left

    def seek(self, first: bytes, offset: int) -> bool:
        """Go to what `position` has returned; return False if the log has that place no longer."""
        self._resumes = True
        for file in reversed(log_files(self._path)):
            with suppress(FileNotFoundError):
                if _head(file)[:_TIME_BYTES] != first:  # spares unpacking it
                    continue
            self._open(file)
            if self._descriptor < 0:  # it was compressed just now
                return self.seek(first, offset)
            if os.pread(self._descriptor, _TIME_BYTES, 0) == first and offset >= self._dropped:
                size = os.fstat(self._descriptor).st_size
                os.lseek(self._descriptor, min(offset - self._shift, size), os.SEEK_SET)
                self._left = first, offset
                return True
            self.close()
        return False

    def read(self) -> list[bytes]:
        """Return the next complete lines; none if there are no more at present."""
        while True:
            data = os.read(self._descriptor, _BLOCK) if self._descriptor >= 0 else b""
            if data:
                lines = (self._rest + data).split(b"\n")
                self._rest = lines.pop()
                if lines:
                    return lines
            elif not self._advance():
                return []

    async def step(self, read: Callable[[], T]) -> T:
        """Run a function that calls `read` once, so that going on to a compressed file holds no loop."""
        if self._descriptor >= 0 and (self._more() or self._is_newest()):
            return read()
        return await unpacking(self._path, read)

    def _is_newest(self) -> bool:
        try:
            return os.path.samestat(self._path.stat(), os.fstat(self._descriptor))
        except FileNotFoundError:
            return False

    def _advance(self) -> bool:
        """Go on to the next newer file; False when this is the newest."""
        if self._descriptor >= 0 and self._is_newest():
            return False
        files = log_files(self._path)
        if self._descriptor < 0:
            if not (files := rotating_files(self._path) if self._resumes else files):
                return False
            self._open(files[0])
            return self._descriptor >= 0
        ours = os.fstat(self._descriptor)
        head = os.pread(self._descriptor, _PREFIX_BYTES, 0)
        following = left = [file for file in files if file_number(self._path, file) not in KEPT_NUMBERS]
        for index, file in enumerate(files):
            try:
                info = file.stat()
                same = (info.st_ino, info.st_dev) == (ours.st_ino, ours.st_dev)
                if not same and file != self._path:  # it may be ours, cut or compressed
                    theirs = _head(file)
                    if _CUT.match(theirs):
                        same = theirs[:_TIME_BYTES] == head[:_TIME_BYTES]
                    elif file.name.endswith(COMPRESSED):
                        same = theirs == head if head else file == self._opened
            except FileNotFoundError:  # it was compressed just now
                return True
            if same:
                following = files[index + 1 :]
        # The last read may have been before the file was given up: read it again before leaving it.
        if not following or self._more():
            return bool(following) and self._more()
        try:
            descriptor = _open_plain(following[0])
        except FileNotFoundError:
            return True
        self._left = self.position()
        self.close()
        self._begin(following[0], descriptor)
        if following is left or self._dropped:
            self.overtaken = True
            log.warning(
                "a log was rotated before it was read: lines may be lost", extra={"path": str(self._path)}
            )
        return True

    def _more(self) -> bool:
        return os.fstat(self._descriptor).st_size > os.lseek(self._descriptor, 0, os.SEEK_CUR)
