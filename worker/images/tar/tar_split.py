"""Tar-split metadata is a layer's tar without the content of its files. With the unpacked files it reproduces
the tar, bit for bit. The functions block.

Packed with zstd. For each file: how long the piece of the tar before its content is, how long its path, and
how many bytes its content has; then the piece and the path. Pieces that no file follows have no path.

A layer that was built here or loaded from a plain tar is kept this way, so that nothing is compressed
before somebody pushes it.
"""

import hashlib
import os
import struct
import tarfile
from collections.abc import Callable, Iterable, Iterator
from contextlib import contextmanager
from pathlib import Path

import zstandard

from cluster.files import closing_fd, exactly, remove_path
from worker.images.background import stop_if_cancelled
from worker.images.errors import DigestMismatch, InvalidImage
from worker.images.tar.header import header
from worker.images.tar.unpack import Limits, Unpacked
from worker.images.tar.upper import members

_HEADER = struct.Struct(">IIQ")
_COPY = 256 << 10
_LEVEL = 1


def describe(folder: Path, places: Iterable[str], parts: Path, limits: Limits) -> Unpacked:
    """Write a directory's tar-split metadata, as `members` lists it; remove what belongs to no layer.

    Raises InvalidImage, OSError.
    """
    with parts.open("wb") as file, zstandard.ZstdCompressor(level=_LEVEL).stream_writer(file) as compressed:
        tar, entries, size = _Tar(compressed.write, limits.tar_bytes), 0, 0
        for member, path in members(folder, places):
            if member is None:
                remove_path(folder / path)
                continue
            entries += 1
            if entries > limits.entries:
                raise InvalidImage(f"layer has more than {limits.entries} entries")
            tar.add(header(member))
            if member.size:
                tar.add_file(folder, path, member.size)
                size += member.size
            elif member.type in (tarfile.CHRTYPE, tarfile.BLKTYPE) and path.startswith("dev/"):
                remove_path(folder / path)  # those are the runtime's
        tar.end()
    return Unpacked(f"sha256:{tar.state.hexdigest()}", tar.total, size)


def whole(folder: Path, parts: Path) -> Iterator[bytes]:
    """Reassemble a layer's tar. Raises DigestMismatch if a file has shrunk."""
    with parts.open("rb") as file, zstandard.ZstdDecompressor().stream_reader(file) as compressed:
        while lengths := exactly(compressed.read, _HEADER.size):
            between, name, size = _HEADER.unpack(lengths)
            yield exactly(compressed.read, between)
            if name:
                yield from _content(folder, os.fsdecode(exactly(compressed.read, name)), size)


@contextmanager
def recorded(parts: Path) -> Iterator["SplitRecorder"]:
    """Yield a listener that writes a tar's split metadata while the tar is unpacked."""
    with parts.open("wb") as file, zstandard.ZstdCompressor(level=_LEVEL).stream_writer(file) as compressed:
        record = SplitRecorder(compressed.write)
        yield record
        record.end()


class SplitRecorder:
    """This listener writes the split metadata of a tar that is being unpacked. `whole` is False at the end if
    the tar can't be reassembled, as when a later entry replaced a file."""

    def __init__(self, write: Callable[[bytes], object]) -> None:
        self._write = write
        self._between = bytearray()
        self._left = 0  # bytes of content to come
        self.whole = True

    def file(self, path: str, size: int) -> None:
        """Note that the next `size` bytes are the content of the file at `path`."""
        self._flush(os.fsencode(path), size)
        self._left = size

    def passed(self, data: bytes) -> None:
        """Record the tar's next bytes, except file content."""
        content = min(self._left, len(data))
        self._left -= content
        if content < len(data):
            self._between += data[content:]
        if len(self._between) >= _COPY:
            self._flush(b"", 0)

    def lost(self) -> None:
        """Note that the tar can't be reassembled."""
        self.whole = False

    def end(self) -> None:
        """Write the remaining metadata."""
        if self._between:
            self._flush(b"", 0)

    def _flush(self, path: bytes, size: int) -> None:
        self._write(_piece(self._between, path, size))
        self._between.clear()


class _Tar:
    """The tar as it would be: hashed and counted, and its parts written."""

    def __init__(self, write: Callable[[bytes], object], max_bytes: int) -> None:
        self._write, self._max_bytes = write, max_bytes
        self._between = bytearray()
        self.state, self.total = hashlib.sha256(), 0

    def add(self, data: bytes) -> None:
        """What is no file's content."""
        self._between += data
        self._count(data)
        if len(self._between) >= _COPY:
            self._flush(b"", 0)

    def add_file(self, folder: Path, path: str, size: int) -> None:
        """A file's content, and what follows it up to a whole block."""
        if self.total + size > self._max_bytes:
            raise InvalidImage(f"layer has more than {self._max_bytes} bytes")
        self._flush(os.fsencode(path), size)
        for data in _content(folder, path, size):
            self._count(data)
        self.add(bytes(-size % tarfile.BLOCKSIZE))

    def end(self) -> None:
        """The end mark, and what fills the last record."""
        self.add(bytes(2 * tarfile.BLOCKSIZE))
        self.add(bytes(-self.total % tarfile.RECORDSIZE))
        self._flush(b"", 0)

    def _count(self, data: bytes) -> None:
        stop_if_cancelled()
        self.state.update(data)
        self.total += len(data)

    def _flush(self, path: bytes, size: int) -> None:
        self._write(_piece(self._between, path, size))
        self._between.clear()


def _piece(between: bytearray, path: bytes, size: int) -> bytes:
    return _HEADER.pack(len(between), len(path), size) + between + path


def _content(folder: Path, path: str, size: int) -> Iterator[bytes]:
    """A file's bytes; they must be as many as it had."""
    with closing_fd(os.open(f"{folder}/{path}", os.O_RDONLY | os.O_NOFOLLOW | os.O_CLOEXEC)) as file:
        left = size
        while left and (data := os.read(file, min(left, _COPY))):
            left -= len(data)
            yield data
    if left:
        raise DigestMismatch("stored layer", f"{path} of {size} bytes", f"{size - left} bytes")
