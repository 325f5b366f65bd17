"""Tells whether two names, seen at different times, lead to the same file.

An inode number can't: ext4 and XFS give a deleted file's number to the next new file. Within a capture, only
an `Identity` may say that two files are one.
"""

import os
from typing import NewType

from worker.replicated_volumes.capture.tree import GONE
from worker.replicated_volumes.capture.watch import handle_of

Identity = NewType("Identity", bytes)
"""Equal identities mean the same file. They are valid during one capture."""
UNKNOWN = Identity(b"")
"""No file has this identity."""


class Identities:
    """Identifies the regular files of one volume.

    On a watched file system, the identity is the kernel's file handle, which has a generation beside the
    inode number. Elsewhere, handles may be missing or unstable, and the identity is the number with the
    ctime. A changed file then counts as a new one. That loses nothing, because without a watch, a walk finds
    every name of a changed file.
    """

    def __init__(self, watched_device: int | None) -> None:
        self._watched_device = watched_device

    def of(self, status: os.stat_result, descriptor: int, name: bytes = b"") -> Identity:
        """Return the identity of an open file, or of `name` in an open directory. `status` is the file's."""
        if status.st_dev == self._watched_device:
            try:
                return Identity(handle_of(descriptor, name))
            except GONE:
                pass
        return Identity(b"%d %d %d" % (status.st_dev, status.st_ino, status.st_ctime_ns))
