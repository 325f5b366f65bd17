"""Defines a volume's index, which has each file's position in the layers, and its stamp.

A stored index begins with a line of JSON that lists the layers, which is all that a restore needs. Batches of
rows follow, in walk order. Each batch is encoded with MessagePack, compressed with zlib, and preceded by its
length (four bytes, big-endian).
"""

import tempfile
import zlib
from collections.abc import Iterable, Iterator, Sequence
from pathlib import Path
from typing import IO

import msgspec

from worker.replicated_volumes.capture.identity import UNKNOWN, Identity

_LENGTH_BYTES = 4
MAX_LAYERS = 8
"""The most earlier layers that a backup reuses.

Beyond that, it reuses the `MAX_LAYERS / 2` most useful layers, and stores the other files again.
"""
NO_LAYER = -1
_BATCH = 2000
_IN_MEMORY = 4 << 20


class Row(msgspec.Struct, array_like=True, omit_defaults=True, gc=False):
    """An index entry: the tar member for `path` has `length` bytes at `offset` in layer number `layer`.

    `stamp` is a hash of the file's times and size, or 0 if later backups must not reuse this member. A member
    without content, such as a directory, is in no layer until the capture ends. Its bytes are in `header`
    instead. A regular file has an `identity` during the capture, which is not stored.

    `inode` only helps the stamp to notice that the path has another file now.
    """

    path: bytes
    inode: int
    stamp: int = 0
    layer: int = NO_LAYER
    offset: int = 0
    length: int = 0
    header: bytes = b""
    is_directory: bool = False
    identity: Identity = UNKNOWN


class Layer(msgspec.Struct):
    """An index's description of one layer of `size` bytes.

    `current` has the (start, end) byte ranges of the members that are neither superseded nor deleted.
    `reusable` is how many of those bytes the next backup may reuse.
    """

    number: int
    size: int = 0
    reusable: int = 0
    current: list[tuple[int, int]] = []

    def add(self, start: int, end: int) -> None:
        """Add the byte range from `start` to `end` to the layer's current members."""
        if self.current and self.current[-1][1] == start:
            start = self.current.pop()[0]
        self.current.append((start, end))


def worth_keeping(layers: Sequence[Layer]) -> set[int]:
    """Return the numbers of the earlier layers that a new backup may reuse: those with reusable bytes.

    If more than `MAX_LAYERS` layers qualify, return only the `MAX_LAYERS / 2` with the most reusable bytes,
    because each further layer slows a restore down.
    """
    useful = [each for each in layers if each.reusable]
    if len(useful) > MAX_LAYERS:
        useful = sorted(useful, key=lambda each: each.reusable)[-MAX_LAYERS // 2 :]
    return {each.number for each in useful}


def first_line(layers: Sequence[Layer]) -> bytes:
    """Encode the layers as the first line of a stored index."""
    return msgspec.json.encode(layers) + b"\n"


def layers_in(line: bytes) -> list[Layer]:
    """Decode the first line of an index. Raises ValueError."""
    try:
        return msgspec.json.decode(line, type=list[Layer])
    except msgspec.DecodeError as error:
        raise ValueError(f"the index of a volume's files can't be read: {error}") from error


class Rows:
    """A compressed list of index rows, which moves from memory to a temporary file when it gets large."""

    def __init__(self, folder: Path) -> None:
        self._file: IO[bytes] = tempfile.SpooledTemporaryFile(_IN_MEMORY, dir=str(folder))  # noqa: SIM115
        self._batch: list[Row] = []
        self._start = 0

    def load(self, stored: Iterable[bytes]) -> list[Layer]:
        """Load the rows of a stored index, and return its layers, or [] if the input is empty.

        Raises ValueError.
        """
        for piece in stored:
            self._file.write(piece)
        self._file.seek(0)
        self._start = len(first := self._file.readline())
        return layers_in(first) if first else []

    def append(self, row: Row) -> None:
        """Add a row. All rows must be added before any row is read."""
        self._batch.append(row)
        if len(self._batch) == _BATCH:
            self._flush()

    def records(self) -> Iterator[bytes]:
        """Yield the compressed batches of rows, each preceded by its length, as a stored index has them."""
        self._flush()
        self._file.seek(self._start)
        while length := self._file.read(_LENGTH_BYTES):
            yield length + self._file.read(int.from_bytes(length))

    def __iter__(self) -> Iterator[Row]:
        for each in self.records():
            yield from msgspec.msgpack.decode(zlib.decompress(each[_LENGTH_BYTES:]), type=list[Row])

    def close(self) -> None:
        """Free the memory or the temporary file that holds the rows."""
        self._file.close()

    def _flush(self) -> None:
        if self._batch:
            packed = zlib.compress(msgspec.msgpack.encode(self._batch), 1)
            self._file.write(len(packed).to_bytes(_LENGTH_BYTES) + packed)
            self._batch = []
