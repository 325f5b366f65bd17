"""Defines Raft's disk interface: few operations, each of which a simulator can fail or lose."""

import ctypes
import os
from pathlib import Path
from typing import BinaryIO, Protocol, runtime_checkable

from cluster.files import sync_directory

_KEEP_SIZE = 1  # FALLOC_FL_KEEP_SIZE, for which Python has no call
_libc = ctypes.CDLL(None, use_errno=True)


class AppendFile(Protocol):
    """This is a file that is open for appending."""

    def write(self, data: bytes) -> None:
        """Append all of the data; it is not durable before `sync`. Raises OSError."""

    def sync(self) -> None:
        """Return when everything written is durable. Raises OSError; a failed sync must not be retried."""

    def truncate(self, size: int) -> None:
        """Cut the file to size bytes; the next write goes there."""

    def close(self) -> None:
        """Close without syncing."""


@runtime_checkable
class Preallocating(Protocol):
    """An `AppendFile` may be able to own disk space beyond its end. Truncating it frees that."""

    def preallocate(self, offset: int, size: int) -> None:
        """Allocate this range, without changing the file's size. Raises OSError."""

    def allocated(self) -> int:
        """Return how many bytes of the disk the file owns."""


class ReadFile(Protocol):
    """This is a file that is open for reading; it stays readable after another was renamed over it."""

    def read(self, size: int = -1, /) -> bytes:
        """Return the next bytes, at most `size` unless that is negative; empty at the end."""

    def close(self) -> None:
        """Close the file."""


class Disk(Protocol):
    """This interface accesses a directory tree. Every method may raise OSError."""

    def make_directory(self, path: Path) -> None:
        """Create the directory, and its parents, if missing; only its owner may read it."""

    def exists(self, path: Path) -> bool:
        """Return whether the file exists."""

    def list_files(self, directory: Path) -> list[str]:
        """Return the names in the directory, in any order."""

    def open_read(self, path: Path) -> ReadFile:
        """Open a file for reading from its start."""

    def create(self, path: Path) -> AppendFile:
        """Create an empty file, replacing any that exists."""

    def open_append(self, path: Path) -> AppendFile:
        """Open an existing file at its end."""

    def rename(self, source: Path, target: Path) -> None:
        """Replace target atomically; durable on return."""

    def sync_directory(self, directory: Path) -> None:
        """Return when the directory's entries are durable."""

    def remove(self, path: Path) -> None:
        """Remove the file; that it is missing is fine."""

    def allocate(self, path: Path, size: int) -> None:
        """Allocate disk space for a file of at least `size` bytes. An existing file grows or stays."""


class _SystemAppendFile:
    def __init__(self, descriptor: int) -> None:
        self._descriptor = descriptor

    def write(self, data: bytes) -> None:
        rest = memoryview(data)
        while rest:
            rest = rest[os.write(self._descriptor, rest) :]

    def sync(self) -> None:
        os.fdatasync(self._descriptor)

    def truncate(self, size: int) -> None:
        os.ftruncate(self._descriptor, size)

    def preallocate(self, offset: int, size: int) -> None:
        if _libc.fallocate(self._descriptor, _KEEP_SIZE, ctypes.c_long(offset), ctypes.c_long(size)):
            number = ctypes.get_errno()
            raise OSError(number, os.strerror(number))

    def allocated(self) -> int:
        return os.fstat(self._descriptor).st_blocks * 512

    def close(self) -> None:
        os.close(self._descriptor)


class SystemDisk:
    """This class implements `Disk` on the machine's file system."""

    def make_directory(self, path: Path) -> None:
        """Create a directory with mode 0700."""
        path.mkdir(mode=0o700, parents=True, exist_ok=True)

    def exists(self, path: Path) -> bool:
        """Return whether the file exists."""
        return path.exists()

    def list_files(self, directory: Path) -> list[str]:
        """Return the names in the directory."""
        return os.listdir(directory)

    def open_read(self, path: Path) -> BinaryIO:
        """Open a file for buffered reading."""
        return path.open("rb")

    def create(self, path: Path) -> AppendFile:
        """Create an empty file with mode 0600."""
        flags = os.O_WRONLY | os.O_CREAT | os.O_TRUNC | os.O_APPEND | os.O_CLOEXEC
        return _SystemAppendFile(os.open(path, flags, 0o600))

    def open_append(self, path: Path) -> AppendFile:
        """Open a file with O_APPEND."""
        return _SystemAppendFile(os.open(path, os.O_WRONLY | os.O_APPEND | os.O_CLOEXEC))

    def rename(self, source: Path, target: Path) -> None:
        """Rename a file, then sync its directory."""
        source.rename(target)
        self.sync_directory(target.parent)

    def sync_directory(self, directory: Path) -> None:
        """Call fsync on the directory."""
        sync_directory(directory)

    def remove(self, path: Path) -> None:
        """Unlink a file, if it exists."""
        path.unlink(missing_ok=True)

    def allocate(self, path: Path, size: int) -> None:
        """Allocate a file's space with fallocate(2), where the file system can."""
        descriptor = os.open(path, os.O_WRONLY | os.O_CREAT | os.O_CLOEXEC, 0o600)
        former = os.fstat(descriptor).st_size
        try:
            os.posix_fallocate(descriptor, 0, size)
        except OSError:
            os.ftruncate(descriptor, former)
            raise
        finally:
            os.close(descriptor)
