"""A step of the migration only reads. It returns these changes, each of which is atomic and durable."""

from dataclasses import dataclass
from pathlib import Path

from cluster.files import sync_directory
from cluster.system.state_files import make_folder, write_durably


@dataclass(frozen=True)
class Write:
    """A file gets this content. Its folder is made if it is missing."""

    path: Path
    content: bytes
    mode: int = 0o666

    def apply(self) -> None:
        """Write the file. Raises OSError."""
        make_folder(self.path.parent)
        write_durably(self.path, self.content, self.mode)


@dataclass(frozen=True)
class Remove:
    """A file or an empty folder goes."""

    path: Path

    def apply(self) -> None:
        """Remove it. Raises OSError."""
        self.path.rmdir() if self.path.is_dir() else self.path.unlink()
        sync_directory(self.path.parent)


@dataclass(frozen=True)
class Rename:
    """A file gets another name in its folder."""

    path: Path
    target: Path

    def apply(self) -> None:
        """Rename it. Raises OSError."""
        self.path.rename(self.target)
        sync_directory(self.path.parent)


Change = Write | Remove | Rename
