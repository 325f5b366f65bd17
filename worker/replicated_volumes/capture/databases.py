"""Finds the PostgreSQL servers in a volume, and their data files that can be read while they change.

During a *hold*, a server keeps all of its write-ahead log. The hold *covers* the server's data files: they
are read in place while they change, although the copy is then torn. After a restore, the server repairs the
copy by replaying its log. The log is saved as of the instant that the capture represents, and has every page
that changed while the files were read.
"""

import os
import stat

from worker.replicated_volumes.capture.messages import Database
from worker.replicated_volumes.capture.tree import Entry, Tree, is_below
from worker.replicated_volumes.capture.watch import Change

_TABLES = b"base"


def database_at(entry: Entry) -> Database | None:
    """Return the database if `entry` is PostgreSQL's `base`, beside `PG_VERSION` and `postmaster.pid`."""
    if entry.name != _TABLES or not stat.S_ISDIR(entry.status.st_mode):
        return None
    if not (_exists(entry, b"PG_VERSION") and _exists(entry, b"postmaster.pid")):
        return None
    folder = os.fstat(entry.parent)
    return Database(os.path.dirname(entry.path), folder.st_dev, folder.st_ino, folder.st_uid, folder.st_gid)


def covered_path(database: Database) -> bytes:
    """Return the folder that a database's log can repair."""
    return os.path.join(database.path, _TABLES)


def hides(database: Database, path: bytes, change: Change) -> bool:
    """Return whether the capture can ignore a change to `path`, because a held database's log has it too.

    That is so for all changes at and below `covered_path`, except the replacement of that path itself.
    """
    top = covered_path(database)
    return is_below(path, top) and (path != top or change != Change.REPLACED)


def is_in_place(tree: Tree, database: Database) -> bool:
    """Return whether the server of a held database works in the folder that is now at the database's path.

    The server was found by its working directory's inode number, which no other folder gets while it runs.
    """
    with tree.entry(database.path) as entry:
        found = entry and (entry.status.st_dev, entry.status.st_ino)
        return found == (database.device, database.inode)


def _exists(entry: Entry, sibling: bytes) -> bool:
    return os.access(sibling, os.F_OK, dir_fd=entry.parent, follow_symlinks=False)
