"""Fences a manager that a forced new cluster left behind, so that it never votes again.

Those left behind may still be a majority of the old members. Each that reaches the new cluster is told so and
remembers it on disk: it takes no further part until it joins anew, or a new cluster is forced on itself.
"""

from pathlib import Path

import msgspec

from manager.raft.storage.disk import Disk


class LeftBehind(msgspec.Struct, frozen=True):
    """This notice says which forced new cluster left the node behind, with that cluster's message."""

    generation: int
    reason: str


class Fence:
    """The fence stores the notice in one small file beside the journal."""

    def __init__(self, disk: Disk, directory: Path) -> None:
        self._disk = disk
        self._path = directory / "left-behind"
        self._temporary = directory / "left-behind.new"
        self.closed = False
        """This is True if the notice is on disk."""

    def read(self) -> LeftBehind | None:
        """Return the stored notice, or None. Raises OSError."""
        self._disk.remove(self._temporary)
        if not self._disk.exists(self._path):
            return None
        file = self._disk.open_read(self._path)
        try:
            told = msgspec.json.decode(file.read(), type=LeftBehind)
        finally:
            file.close()
        self.closed = True
        return told

    def close(self, told: LeftBehind) -> None:
        """Store the notice durably. Raises OSError."""
        file = self._disk.create(self._temporary)
        try:
            file.write(msgspec.json.encode(told))
            file.sync()
        finally:
            file.close()
        self._disk.rename(self._temporary, self._path)
        self.closed = True

    def open(self) -> None:
        """Delete the notice, because a new cluster was forced on this node."""
        self._disk.remove(self._path)
        self.closed = False
