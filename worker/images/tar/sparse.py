"""A tar stores a sparse file as its data and a map of where that belongs.

The forms are GNU tar's (its manual, "Storing Sparse Files"): the old one with the map in the header, and
versions 0.0, 0.1 and 1.0 in pax records, the last with the map before the data.
"""

from collections.abc import Callable, Iterable, Iterator, Mapping
from dataclasses import dataclass

from worker.images.errors import InvalidImage

PREFIX = "GNU.sparse."
OLD_FLAG = "S"
_BLOCK = 512
_MAX_EXTENTS = 100_000
_MAX_BYTES = 64 << 30
"""The largest file: it takes no room here, but does where somebody copies it."""


@dataclass(frozen=True, slots=True)
class Sparse:
    """A sparse map has the data's extents as (offset, length), in order, and the whole file's size."""

    extents: tuple[tuple[int, int], ...]
    size: int


def old_form(header: bytes, number: Callable[[bytes], int], block: Callable[[], bytes]) -> Sparse:
    """Parse the sparse map of an old GNU header; `block` reads another header, `number` a field."""
    extents = list(_fields(header[386:482], number))
    more = header[482]
    while more:
        following = block()
        extents += _fields(following[:504], number)
        more = following[504]
        _check_count(len(extents))
    return Sparse(tuple(extents), number(header[483:495]))


def _fields(raw: bytes, number: Callable[[bytes], int]) -> Iterator[tuple[int, int]]:
    for start in range(0, len(raw), 24):
        if raw[start + 12 : start + 24].strip(b"\0 "):
            yield number(raw[start : start + 12]), number(raw[start + 12 : start + 24])


def of_records(records: Mapping[str, bytes], block: Callable[[], bytes]) -> tuple[Sparse, int]:
    """Parse pax records' sparse map; return it and the content bytes it took. `block` reads 512 of them."""
    size = _number(records.get(f"{PREFIX}realsize", records.get(f"{PREFIX}size", b"")))
    if f"{PREFIX}major" not in records:
        return Sparse(_pairs(records.get(f"{PREFIX}map", b"").split(b",")), size), 0
    text, read, wanted = b"", 0, -1
    while wanted < 0 or text.count(b"\n") < wanted:
        text += block()
        read += _BLOCK
        if wanted < 0 and b"\n" in text:
            count = _number(text.partition(b"\n")[0])
            _check_count(count)
            wanted = 1 + 2 * count
        elif wanted < 0:
            raise _malformed()
    return Sparse(_pairs(text.split(b"\n")[1:wanted]), size), read


def checked(sparse: Sparse, stored: int) -> Sparse:
    """Return a sparse map if it matches the `stored` bytes. Raises InvalidImage."""
    end = total = 0
    for offset, length in sparse.extents:
        if offset < end or length < 0:
            raise _malformed()
        end, total = offset + length, total + length
    if end > sparse.size or total != stored:
        raise _malformed()
    if sparse.size > _MAX_BYTES:
        raise InvalidImage(f"tar holds a sparse file of {sparse.size} bytes, more than {_MAX_BYTES}")
    return sparse


def placed(sparse: Sparse, chunks: Iterable[bytes]) -> Iterator[tuple[int, bytes]]:
    """Yield a sparse file's chunks of data, each with its offset in the file."""
    extents = iter(sparse.extents)
    offset = left = 0
    for chunk in chunks:
        while chunk:
            while not left:
                offset, left = next(extents)
            piece, chunk = chunk[:left], chunk[left:]
            yield offset, piece
            offset, left = offset + len(piece), left - len(piece)


def _pairs(texts: list[bytes]) -> tuple[tuple[int, int], ...]:
    numbers = [_number(text) for text in texts if text or len(texts) > 1]
    _check_count(len(numbers) // 2)
    if len(numbers) % 2:
        raise _malformed()
    return tuple(zip(numbers[::2], numbers[1::2], strict=True))


def _check_count(count: int) -> None:
    if count > _MAX_EXTENTS:
        raise InvalidImage(f"tar holds a sparse file of more than {_MAX_EXTENTS} pieces")


def _number(text: bytes) -> int:
    if not text.isdigit() or len(text) > 20:
        raise _malformed()
    return int(text)


def _malformed() -> InvalidImage:
    return InvalidImage("tar has a malformed map of a sparse file")
