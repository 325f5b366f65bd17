"""Checks that a binary archive of `mongodump` or `pg_dump` is complete.

Such an archive has no closing line, so the check follows its structure to the end. The functions raise
EOFError if a file is truncated, and ValueError if it has an unexpected structure.
"""

import os
import re
from typing import IO

MONGODB_MAGIC = b"\x6d\xe2\x99\x81"
POSTGRES_MAGIC = b"PGDMP"
_TERMINATOR = 0xFFFFFFFF
_MAX_DOCUMENT_BYTES = 64 << 20
_NAMESPACE = re.compile(rb"\x02db\0.{4}([^\0]*)\0\x02collection\0.{4}([^\0]*)\0", re.DOTALL)
_LAST_BLOCK = b"\x08EOF\0\x01"
_KNOWN_VERSIONS = range(12, 17)
"""PostgreSQL 9.0 to 18 write the archive versions 1.12 to 1.16."""
_NO_DATA, _LARGE_OBJECTS = 3, 3


def _exactly(file: IO[bytes], size: int) -> bytes:
    if len(data := file.read(size)) < size:
        raise EOFError
    return data


def mongodb_collections(file: IO[bytes]) -> dict[str, list[str]]:
    """Return the collection names in a `mongodump` archive, by database.

    Raises EOFError unless the archive has the last block of every collection.
    """

    def document() -> bytes:
        if (size := int.from_bytes(_exactly(file, 4), "little")) == _TERMINATOR:
            return b""
        if not 4 < size <= _MAX_DOCUMENT_BYTES:
            raise ValueError
        return _exactly(file, size - 4)

    file.seek(len(MONGODB_MAGIC))
    document()  # the versions
    collections: dict[str, list[str]] = {}
    for entry in iter(document, b""):
        if not (named := _NAMESPACE.match(entry)):
            raise ValueError
        collections.setdefault(named[1].decode(), []).append(named[2].decode())
    unfinished = sum(map(len, collections.values()))
    while unfinished:
        unfinished -= _LAST_BLOCK in document()
        while document():
            pass
    return collections


def walk_postgres_archive(file: IO[bytes]) -> bool:
    """Check that an archive in `pg_dump`'s custom format is complete. Raises EOFError if it is truncated.

    Return True if the archive was checked, and False if it could not be because its version is unknown.
    """
    file.seek(len(POSTGRES_MAGIC))
    major, version, _, number_bytes, offset_bytes, layout = _exactly(file, 6)
    if (major, layout) != (1, 1) or version not in _KNOWN_VERSIONS:
        return False

    def number() -> int:
        data = _exactly(file, 1 + number_bytes)
        return int.from_bytes(data[1:], "little") * (-1 if data[0] else 1)

    def skip_text() -> int:
        file.seek(max(size := number(), 0), os.SEEK_CUR)  # a number always follows, and finds a cut
        return size

    def skip(fields: str) -> None:
        for field in fields:
            (number if field == "n" else skip_text)()

    def skip_data() -> None:
        while skip_text() > 0:
            pass

    _exactly(file, 1 if version >= 15 else 1 + number_bytes)  # the compression
    skip("nnnnnnnttt")  # the date, the database and two versions
    blocks = 0
    for _ in range(number()):  # the entries of the table of contents, as PostgreSQL's `ReadToc` reads them
        skip("nnttttnttttt" + "t" * (version >= 14) + "n" * (version >= 16) + "tt")
        while skip_text() >= 0:  # the dependencies
            pass
        blocks += _exactly(file, 1 + offset_bytes)[0] != _NO_DATA
    for _ in range(blocks):
        kind, _ = _exactly(file, 1)[0], number()
        if kind == _LARGE_OBJECTS:
            while number():
                skip_data()
        else:
            skip_data()
    return True
