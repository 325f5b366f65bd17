"""Reads an untrusted tar in one pass and bounded memory: ustar, pax and GNU long names.

The standard library's tarfile reads extension headers of any size into memory; this reader bounds them.
Format: POSIX.1-2008 pax; GNU tar manual, "Basic Tar Format". Sparse files: sparse.py.
"""

import os
import re
from collections.abc import Callable, Iterator
from dataclasses import dataclass, field
from enum import Enum

from worker.images.errors import InvalidImage
from worker.images.tar import sparse
from worker.images.tar.header import byte_sum
from worker.images.tar.sparse import Sparse

BLOCK = 512
_MAX_EXTENSION = 1 << 20
_MAX_NAME = 4096
_MAX_ID = (1 << 32) - 1  # itself means "as it is" to chown(2)
_MAX_TIME = 1 << 63
"""Nanoseconds since the epoch, some 292 years; a time beyond it is this."""
_COPY = 1 << 20
_FLUSH = 4 << 20
_ZERO_BLOCK = bytes(BLOCK)
_KEYWORDS = frozenset({"path", "linkpath", "size", "uid", "gid", "mtime"})
XATTR = "SCHILY.xattr."
_DECIMAL = re.compile(r"(-?)([0-9]{1,20})(?:\.([0-9]{0,30}))?\Z")


class Kind(Enum):
    """A tar entry's type flag says what kind of file it is."""

    FILE = "0"
    HARD_LINK = "1"
    SYMLINK = "2"
    CHAR_DEVICE = "3"
    BLOCK_DEVICE = "4"
    DIRECTORY = "5"
    FIFO = "6"


@dataclass(slots=True)
class Entry:
    """An entry is one member of a tar. `mtime` is in ns since the epoch; `size` is that of the content that
    follows, which for a `sparse` file excludes the holes."""

    name: str
    kind: Kind
    mode: int
    uid: int
    gid: int
    size: int
    mtime: int
    link: str
    device: tuple[int, int]
    xattrs: dict[str, bytes] = field(default_factory=dict)
    sparse: Sparse | None = None


class TarReader:
    """The reader yields a tar's entries in order; each one's content is read or skipped before the next.
    `read` returns up to n bytes, none only at EOF. `leap` skips n bytes; the caller must check that they
    existed. `pour` writes what `read` would return to a file descriptor, and returns how much that was.
    Raises InvalidImage for anything malformed."""

    def __init__(
        self,
        read: Callable[[int], bytes],
        leap: Callable[[int], object] | None = None,
        pour: Callable[[int, int], int] | None = None,
    ) -> None:
        self._read = read
        self._leap = leap
        self._pour = pour or (lambda file, size: _write(file, read(min(size, _COPY))))
        self._left = 0
        self._padding = 0
        self.complete = False
        """The end mark was read; a tar that is cut off between two entries has none."""

    def __iter__(self) -> Iterator[Entry]:
        shared: dict[str, bytes] = {}
        while True:
            own: dict[str, bytes] = {}
            extended = sum(len(key) + len(value) for key, value in shared.items()) if shared else 0
            while True:
                self._skip(self._left + self._padding)
                self._left = self._padding = 0
                header = self._block()
                if header is None:
                    return
                flag = chr(header[156])
                if flag not in "xgLK":
                    break
                content = self._extension(header)
                extended += len(content)
                if extended > _MAX_EXTENSION:
                    raise InvalidImage(f"tar extension headers of an entry exceed {_MAX_EXTENSION} bytes")
                if flag == "g":
                    shared |= _pax(content)
                elif flag == "x":
                    own |= _pax(content)
                else:
                    own["path" if flag == "L" else "linkpath"] = content.partition(b"\0")[0]
            records = shared | own
            entry = _entry(header, records)
            self._padding = -entry.size % BLOCK
            if flag == sparse.OLD_FLAG:
                entry.sparse = sparse.old_form(header, _count, self._whole_block)
            elif entry.kind is Kind.FILE and any(key.startswith(sparse.PREFIX) for key in records):
                entry.sparse, mapped = sparse.of_records(records, self._whole_block)
                entry.size -= mapped
            if entry.sparse is not None:
                sparse.checked(entry.sparse, entry.size)
            self._left = entry.size
            yield entry

    def write_to(self, file: int, entry: Entry, flush: Callable[[int, int, int], None] | None = None) -> None:
        """Put the current entry's content into an empty file. `flush` gets the file, and the offset and
        length of every few megabytes that are written."""
        if entry.sparse is not None:
            for offset, piece in sparse.placed(entry.sparse, self.content()):
                os.lseek(file, offset, os.SEEK_SET)
                _write(file, piece)
            os.ftruncate(file, entry.sparse.size)
            return
        flushed = 0
        while self._left:
            if not (written := self._pour(file, self._left)):
                raise InvalidImage("tar ends in the middle of a file")
            self._left -= written
            if flush is not None and entry.size - self._left >= flushed + _FLUSH:
                flush(file, flushed, _FLUSH)
                flushed += _FLUSH

    def content(self) -> Iterator[bytes]:
        """Yield the current entry's content in chunks."""
        while self._left:
            chunk = self._read(min(self._left, _COPY))
            if not chunk:
                raise InvalidImage("tar ends in the middle of a file")
            self._left -= len(chunk)
            yield chunk

    def _block(self) -> bytes | None:
        """The next header; None at the end: a zero block, or nothing more."""
        block = self._exactly(BLOCK, at_end=b"")
        self.complete = block == _ZERO_BLOCK
        if not block or self.complete:
            return None
        checksum = byte_sum(block[:148] + b" " * 8 + block[156:256]) + byte_sum(block[256:])
        if checksum != _number(block[148:156], "checksum"):
            raise InvalidImage("tar header has a wrong checksum")
        return block

    def _whole_block(self) -> bytes:
        return self._exactly(BLOCK)

    def _extension(self, header: bytes) -> bytes:
        size = _number(header[124:136], "size")
        if not 0 <= size <= _MAX_EXTENSION:
            raise InvalidImage(f"tar extension header of {size} bytes is too large")
        content = self._exactly(size)
        self._skip(-size % BLOCK)
        return content

    def _exactly(self, size: int, at_end: bytes | None = None) -> bytes:
        content = self._read(size)
        if not content and at_end is not None:
            return at_end
        while len(content) < size:
            more = self._read(size - len(content))
            if not more:
                raise InvalidImage("tar is cut short")
            content += more
        return content

    def _skip(self, size: int) -> None:
        if size and self._leap is not None:
            self._leap(size)
            return
        while size:
            chunk = self._read(min(size, _COPY))
            if not chunk:
                raise InvalidImage("tar is cut short")
            size -= len(chunk)


def _write(file: int, data: bytes) -> int:
    view = memoryview(data)
    while view:
        view = view[os.write(file, view) :]
    return len(data)


def _entry(header: bytes, extra: dict[str, bytes]) -> Entry:
    flag = chr(header[156])
    path = extra.get(f"{sparse.PREFIX}name", extra.get("path"))
    name = _text(path) if path is not None else _ustar_name(header)
    try:
        kind = Kind("0" if flag in ("\0", "7", sparse.OLD_FLAG) else flag)
    except ValueError:
        raise InvalidImage(f"tar entry {name[:200]!r} is of unknown type {flag!r}") from None
    if kind is Kind.FILE and name.endswith("/"):
        kind = Kind.DIRECTORY
    size = _decimal(extra["size"], "size") if "size" in extra else _number(header[124:136], "size")
    if size < 0:
        raise InvalidImage(f"tar entry {name[:200]!r} has a negative size")
    entry = Entry(
        name=name,
        kind=kind,
        mode=_number(header[100:108], "mode") & 0o7777,
        uid=_decimal(extra["uid"], "uid") if "uid" in extra else _number(header[108:116], "uid"),
        gid=_decimal(extra["gid"], "gid") if "gid" in extra else _number(header[116:124], "gid"),
        size=size if kind is Kind.FILE else 0,
        mtime=_time(extra["mtime"])
        if "mtime" in extra
        else _number(header[136:148], "mtime") * 1_000_000_000,
        link=_text(extra["linkpath"]) if "linkpath" in extra else _text(_until_zero(header[157:257])),
        device=(
            (_number(header[329:337], "device"), _number(header[337:345], "device"))
            if kind in (Kind.CHAR_DEVICE, Kind.BLOCK_DEVICE)
            else (0, 0)
        ),
        xattrs={key.removeprefix(XATTR): value for key, value in extra.items() if key.startswith(XATTR)},
    )
    if not (0 <= entry.uid < _MAX_ID and 0 <= entry.gid < _MAX_ID):
        raise InvalidImage(f"tar entry {name[:200]!r} has an owner out of range")
    entry.mtime = max(-_MAX_TIME, min(entry.mtime, _MAX_TIME))
    if any("\0" in key for key in entry.xattrs):
        raise InvalidImage(f"tar entry {name[:200]!r} has an attribute with an impossible name")
    if max(len(entry.name), len(entry.link)) > _MAX_NAME or "\0" in entry.name + entry.link:
        raise InvalidImage(f"tar entry {name[:200]!r} has an impossible name")
    return entry


def _ustar_name(header: bytes) -> str:
    name = _until_zero(header[:100])
    prefix = _until_zero(header[345:500]) if header[257:263] == b"ustar\0" else b""
    return _text(prefix + b"/" + name if prefix else name)


def _pax(content: bytes) -> dict[str, bytes]:
    """Records `LENGTH KEY=VALUE\\n`; an empty value deletes what a global header said."""
    records: dict[str, bytes] = {}
    position = 0
    while position < len(content) and content[position] != 0:
        space = content.find(b" ", position, position + 8)
        if space < 0 or not content[position:space].isdigit():
            raise InvalidImage("tar has a malformed pax header")
        end = position + int(content[position:space])
        key, equals, value = content[space + 1 : end - 1].partition(b"=")
        if end > len(content) or end <= space + 1 or not equals or content[end - 1 : end] != b"\n":
            raise InvalidImage("tar has a malformed pax header")
        name = _text(key)
        if name in (
            f"{sparse.PREFIX}offset",
            f"{sparse.PREFIX}numbytes",
        ):  # version 0.0: a pair for each piece
            name = f"{sparse.PREFIX}map"
            records[name] = records[name] + b"," + value if name in records else value
        elif name in _KEYWORDS or name.startswith((XATTR, sparse.PREFIX)):
            records[name] = value
        position = end
    return records


def _number(raw: bytes, what: str) -> int:
    """An octal field, or GNU's base-256 one, which may be negative."""
    if raw[0] & 0x80:
        value = int.from_bytes(raw, "big")
        bits = 8 * len(raw)
        return value - (1 << bits) if raw[0] & 0x40 else value - (1 << (bits - 1))
    words = raw.replace(b"\0", b" ").split()
    try:
        return int(words[0], 8) if words else 0
    except ValueError:
        raise InvalidImage(f"tar header has a malformed {what}") from None


def _count(raw: bytes) -> int:
    return _number(raw, "map of a sparse file")


def _decimal(raw: bytes, what: str) -> int:
    if not raw.isdigit() or len(raw) > 20:
        raise InvalidImage(f"tar has a malformed pax {what}")
    return int(raw)


def _time(raw: bytes) -> int:
    match = _DECIMAL.match(_text(raw))
    if match is None:
        raise InvalidImage("tar has a malformed pax mtime")
    value = int(match[2]) * 1_000_000_000 + int((match[3] or "")[:9].ljust(9, "0"))
    return -value if match[1] else value


def _until_zero(raw: bytes) -> bytes:
    return raw.partition(b"\0")[0]


def _text(raw: bytes) -> str:
    return raw.decode("utf-8", "surrogateescape")
