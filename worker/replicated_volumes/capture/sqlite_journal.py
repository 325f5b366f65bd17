"""Carries the changed pages of an SQLite file in an archive, as a *repair journal*.

A capture streams the file while it changes, and can't take those bytes back. So it adds the pages that differ
at the moment, as a hot rollback journal (sqlite.org/fileformat2.html, section 3). SQLite plays that back when
it next opens the file, also in WAL mode. An archive is therefore right whichever program unpacks it. Shoal's
own unpacking does not wait for SQLite: `play_back_all` makes the files exactly what they were at the moment.

A repair journal has these parts:

1. a header, and one record for each page, padded to a whole sector;
2. the application's own journal, if it had one. To SQLite, these are further segments, so that it goes on to
   roll back the application's unfinished transaction;
3. a trailer for `play_back_all`, which is too short for SQLite to take it for a header or a record.
"""

import os
import stat
import struct
from collections.abc import Iterator
from pathlib import Path
from typing import NamedTuple

from cluster.files import closing_fd
from cluster.seams import SECOND
from worker.replicated_volumes.capture import removed
from worker.replicated_volumes.capture.tree import Entry, Tree

ENDING = b"-journal"
PAGE_SIZES = frozenset(1 << power for power in range(9, 17))
_SECTOR_SIZES = frozenset(1 << power for power in range(5, 17))
_MAGIC, _SECTOR = bytes.fromhex("d9d505f920a163d7"), 512
_HEADER = struct.Struct("!8sIIIII")
"""The magic, the number of records, the checksums' nonce, the file's pages, and sector and page size."""
_NUMBER = struct.Struct("!I")
_TRAILER = struct.Struct("!qqIq16s")
"""The file's size, its mtime in seconds and ns, the size of the application's journal or -1, and a mark."""
_MARK = b"Shoal's repair 1"
_PIECE = 256 << 10


class Region(NamedTuple):
    """The `size` bytes at `offset` in an open `file`."""

    file: int
    offset: int
    size: int

    def pieces(self) -> Iterator[bytes]:
        """Yield the bytes. Zeros stand for those that the file has lost meanwhile."""
        for at in range(0, self.size, _PIECE):
            wanted = min(_PIECE, self.size - at)
            yield os.pread(self.file, wanted, self.offset + at).ljust(wanted, b"\0")


def record(index: int, page: bytes) -> bytes:
    """Return the record of a page. `index` counts from 0."""
    return _NUMBER.pack(index + 1) + page + _NUMBER.pack(sum(page[len(page) - 200 :: -200]))


def content(
    status: os.stat_result, page_size: int, records: Region, own: Region | None
) -> tuple[int, Iterator[bytes]]:
    """Return the size and the bytes of the repair journal for a file that had `status` at the moment.

    `own` is the application's journal at the moment.
    """
    pages, sector = -(-status.st_size // page_size), _SECTOR
    if own is not None and own.size >= _HEADER.size:
        head = os.pread(own.file, _HEADER.size, own.offset).ljust(_HEADER.size, b"\0")
        magic, _, _, earlier_pages, own_sector, _ = _HEADER.unpack(head)
        if magic == _MAGIC and own_sector in _SECTOR_SIZES:  # SQLite takes both from the first header only
            pages, sector = earlier_pages, own_sector
    count = records.size // _record_size(page_size)
    header = _HEADER.pack(_MAGIC, count, 0, pages, sector, page_size).ljust(sector, b"\0")
    padding = bytes(-records.size % sector)
    trailer = _TRAILER.pack(
        status.st_size, *divmod(status.st_mtime_ns, SECOND), own.size if own else -1, _MARK
    )

    def pieces() -> Iterator[bytes]:
        yield header
        yield from records.pieces()
        yield padding
        yield from own.pieces() if own else ()
        yield trailer

    return len(header) + records.size + len(padding) + (own.size if own else 0) + len(trailer), pieces()


def play_back_all(folder: Path) -> None:
    """Apply and remove the repair journals in an unpacked archive. Other journals stay as they are.

    Nothing else may use the folder. Blocks. Raises OSError.
    """
    tree = Tree(folder)
    try:
        for journal in tree.walk(ending=ENDING):
            with tree.entry(journal.path.removesuffix(ENDING)) as database:
                if database and all(stat.S_ISREG(each.status.st_mode) for each in (journal, database)):
                    _play_back(journal, database)
    finally:
        os.close(tree.root)


def _play_back(journal: Entry, database: Entry) -> None:
    length = journal.status.st_size - _TRAILER.size
    if length < _HEADER.size:
        return
    with closing_fd(os.open(journal.name, os.O_RDWR, dir_fd=journal.parent)) as source:
        magic, count, _, _, sector, page_size = _HEADER.unpack(os.pread(source, _HEADER.size, 0))
        size, seconds, fraction, own_size, mark = _TRAILER.unpack(os.pread(source, _TRAILER.size, length))
        if (magic, mark) != (_MAGIC, _MARK) or sector not in _SECTOR_SIZES or page_size not in PAGE_SIZES:
            return
        end = sector + count * _record_size(page_size)
        own = Region(source, end + -end % sector, max(0, own_size))
        if own.offset + own.size != length or fraction >= SECOND:
            return
        with closing_fd(os.open(database.name, os.O_WRONLY, dir_fd=database.parent)) as target:
            for at in range(sector, end, _record_size(page_size)):
                data = os.pread(source, _NUMBER.size + page_size, at)
                _write(target, data[_NUMBER.size :], (_NUMBER.unpack_from(data)[0] - 1) * page_size)
            os.ftruncate(target, size)
            os.utime(target, ns=(database.status.st_atime_ns, seconds * SECOND + fraction))
        for number, piece in enumerate(own.pieces()):
            _write(source, piece, number * _PIECE)
        os.ftruncate(source, own.size)
        os.utime(source, ns=(journal.status.st_atime_ns, journal.status.st_mtime_ns))
    if own_size < 0:
        removed.remove(journal)


def _record_size(page_size: int) -> int:
    return page_size + 2 * _NUMBER.size


def _write(file: int, data: bytes, offset: int) -> None:
    written = 0
    while written < len(data):
        written += os.pwrite(file, data[written:], offset + written)
