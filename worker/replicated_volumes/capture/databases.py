"""Finds the databases in a volume, and their data files that can be read while they change.

During a *hold*, a database keeps all of its write-ahead log. The hold *covers* the database's data files:
they are read in place while they change, although the copy is then torn. After a restore, the database
repairs the copy by replaying its log. The log is saved as of the instant that the capture represents, and has
every page that changed while the files were read.
"""

import os
import stat

from worker.replicated_volumes.capture.messages import Database, DatabaseKind
from worker.replicated_volumes.capture.tree import Entry, Tree, is_below, opened, stamp_of
from worker.replicated_volumes.capture.watch import Change

MIN_SQLITE_BYTES = 16 << 20
"""An SQLite file below this size gets no database hold, and is staged like any other file."""
QUICKLY_COMPARED = 256 << 20
"""An SQLite file up to this size is staged if there is room, because a hold would leave its log large."""
SQLITE_LOGS = (b"-wal", b"-shm", b"-journal")
_SQLITE_MAGIC, _SQLITE_IN_WAL_MODE, _SQLITE_LOG_HEADER = b"SQLite format 3\0", b"\2\2", 32
_POSTGRES_TABLES = b"base"


def database_at(entry: Entry, *, is_unchanged: bool) -> Database | None:
    """Return the database whose data is at `entry`, or None if `entry` is no database that may be in use.

    Two kinds of entry are recognized:

    - PostgreSQL's `base` folder, with `PG_VERSION` and `postmaster.pid` beside it.
    - An SQLite file in WAL mode, of at least `MIN_SQLITE_BYTES`. If the file is the same as in the previous
      backup (`is_unchanged`), it counts only if it has a `-wal` file.
    """
    status = entry.status
    if entry.name == _POSTGRES_TABLES and stat.S_ISDIR(status.st_mode):
        if _exists(entry, b"PG_VERSION") and _exists(entry, b"postmaster.pid"):
            return _database("postgres", os.path.dirname(entry.path), os.fstat(entry.parent))
    elif status.st_size >= MIN_SQLITE_BYTES and (not is_unchanged or _exists(entry, entry.name + b"-wal")):
        head = _head(entry, 20)
        if head.startswith(_SQLITE_MAGIC) and head.endswith(_SQLITE_IN_WAL_MODE):
            return _database("sqlite", entry.path, status)
    return None


def needs_hold(database: Database, spare: int) -> bool:
    """Return whether a database should be read in place under a hold, instead of from a temporary copy.

    A hold makes the database keep its write-ahead log. PostgreSQL always needs one. An SQLite file needs one
    if it is larger than `QUICKLY_COMPARED`, or than half of `spare`, the bytes available for temporary
    copies.
    """
    return database.kind != "sqlite" or database.size > min(QUICKLY_COMPARED, spare // 2)


def covered_path(database: Database) -> bytes:
    """Return the path that a database's log can repair: PostgreSQL's `base` folder, or SQLite's main file."""
    return os.path.join(database.path, _POSTGRES_TABLES) if database.kind == "postgres" else database.path


class Cover:
    """Decides which changes to a database's data files a capture can ignore, because the log has them.

    The database must be under a hold, which makes it keep its write-ahead log. Create this object before the
    data files are read.
    """

    def __init__(self, tree: Tree, database: Database) -> None:
        self._tree, self.database = tree, database
        self.path = covered_path(database)
        self._before = self._sqlite_state()

    def hides(self, path: bytes, change: Change) -> bool:
        """Return whether the capture can ignore a change to `path`, because the database's log has it too.

        That is so for all changes at and below `covered_path`, except the replacement of that path itself.
        """
        return is_below(path, self.path) and (path != self.path or change != Change.REPLACED)

    def is_broken(self) -> bool:
        """Return whether SQLite has both written its main file and restarted its log since the hold began.

        The log can then no longer repair what was read from the main file. The hold prevents this, except for
        a program that ignores SQLite's locks.
        """
        return all(now != before for now, before in zip(self._sqlite_state(), self._before, strict=True))

    def _sqlite_state(self) -> tuple[int, bytes]:
        if self.database.kind != "sqlite":
            return 0, b""
        with self._tree.entry(self.path) as file, self._tree.entry(self.path + b"-wal") as log:
            header = _head(log, _SQLITE_LOG_HEADER) if log else b""
            # A missing or empty log equals no other: it may have been written, replayed and emptied again.
            return stamp_of(file.status) if file else 0, header or os.urandom(8)


def _database(kind: DatabaseKind, path: bytes, status: os.stat_result) -> Database:
    return Database(kind, path, status.st_dev, status.st_ino, status.st_uid, status.st_gid, status.st_size)


def _exists(entry: Entry, sibling: bytes) -> bool:
    return os.access(sibling, os.F_OK, dir_fd=entry.parent, follow_symlinks=False)


def _head(entry: Entry, size: int) -> bytes:
    with opened(entry) as file:
        return os.pread(file[0], size, 0) if file else b""
