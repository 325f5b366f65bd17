"""Recognises the files of a database that is built into its program, such as SQLite."""

import os
from contextlib import suppress

from cluster.files import closing_fd

_MAX_HEADERS = 200
_HEADER_SIZE = 20
_SIGNATURES = (
    (0, b"SQLite format 3\0"),
    (0, b"H:2,"),  # H2
    (8, b"DUCK"),  # DuckDB
    (16, b"\xed\xda\x0c\xed"),  # Bolt
    (16, b"\xde\xc0\xef\xbe"),  # LMDB
)
"""A database's file has these bytes at this offset."""
_ENDINGS = ("db", ".db3", ".sqlite", ".sqlite3", ".bolt")
_LEVELDB_FILES = {"CURRENT", "LOCK", "LOG"}
"""RocksDB has them, too."""


class EmbeddedSearch:
    """This searches the folders of one mount. It reads few files, as the mount may be full of uploads."""

    def __init__(self) -> None:
        self.found = False
        self._likely_left = self._others_left = _MAX_HEADERS

    def look_in(self, folder: int, entries: "dict[str, os.DirEntry[str]]") -> None:
        """Set `found` if this open folder has a database."""
        if self.found:
            return
        files = [name for name, entry in entries.items() if entry.is_file(follow_symlinks=False)]
        likely = [name for name in files if name.endswith(_ENDINGS)][: self._likely_left]
        others = [name for name in files if not name.endswith(_ENDINGS)][: self._others_left]
        self._likely_left -= len(likely)
        self._others_left -= len(others)
        self.found = _LEVELDB_FILES.issubset(files) or any(_is_database(folder, e) for e in likely + others)


def _is_database(folder: int, name: str) -> bool:
    flags = os.O_NOFOLLOW | os.O_NONBLOCK | os.O_NOATIME
    with suppress(OSError), closing_fd(os.open(name, flags, dir_fd=folder)) as file:
        header = os.read(file, _HEADER_SIZE)
        return any(header.startswith(signature, offset) for offset, signature in _SIGNATURES)
    return False
