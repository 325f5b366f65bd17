"""Reads and writes encrypted files sequentially like plain ones, for snapshots."""

import sys
from collections.abc import Iterator
from pathlib import Path

from cluster.files import exactly
from cluster.seams import Random
from manager.keys.sealing import HEADER_SIZE, Damaged, Sealer, sealed_with, unseal
from manager.raft.errors import RaftCorrupt
from manager.raft.storage.disk import AppendFile, Disk, ReadFile
from manager.raft.storage.keyring import DataKey, Keyring


class SealedWriter:
    """This AppendFile encrypts its data. `sync` ends the stream, and nothing can be written after it."""

    def __init__(self, file: AppendFile, key: DataKey, context: bytes, random: Random) -> None:
        self._file = file
        self.key_id = key.id
        self._sealer = Sealer(key.key, context, random)
        self._begun = False

    def write(self, data: bytes) -> None:
        """Append data, which is encrypted about a megabyte at a time. Raises OSError."""
        head = b"" if self._begun else self._sealer.head
        self._begun = True
        if sealed := head + self._sealer.add(data):
            self._file.write(sealed)

    def settle(self) -> None:
        """Make what has been written so far durable: the end has less to wait for. Raises OSError."""
        self._file.sync()

    def sync(self) -> None:
        """Write the end and return when all is durable. Raises OSError."""
        self.write(b"")
        self._file.write(self._sealer.finish())
        self._file.sync()

    def close(self) -> None:
        """Close the file, which is unusable unless `sync` was called."""
        self._file.close()


class SealedReader:
    """This ReadFile decrypts what a SealedWriter wrote, and authenticates every byte before returning it."""

    def __init__(self, file: ReadFile, chunks: Iterator[bytes], path: Path) -> None:
        self._file = file
        self._chunks = chunks
        self._path = path
        self._held = b""
        self._position = 0

    def read(self, size: int = -1, /) -> bytes:
        """Return the next bytes, at most `size` unless that is negative. Raises RaftCorrupt."""
        parts, missing = [], size if size >= 0 else sys.maxsize
        while missing and (self._position < len(self._held) or self._fill()):
            piece = self._held[self._position : self._position + missing]
            self._position += len(piece)
            missing -= len(piece)
            parts.append(piece)
        return b"".join(parts)

    def _fill(self) -> bool:
        try:
            self._held, self._position = next(self._chunks, b""), 0
        except Damaged as error:
            raise RaftCorrupt(f"{self._path} is damaged: {error}") from error
        return bool(self._held)

    def close(self) -> None:
        """Close the file."""
        self._file.close()


def open_sealed(disk: Disk, path: Path, keyring: Keyring, purpose: str) -> tuple[ReadFile, str]:
    """Open a file for decrypted reading, and return it with its data key's id.

    Raises OSError, RaftCorrupt.
    """
    file = disk.open_read(path)
    head = exactly(file.read, HEADER_SIZE)
    file.close()
    key_id = sealed_with(head)
    if key_id is None:
        raise RaftCorrupt(f"{path} is not an encrypted file of a manager, or its first bytes are damaged")
    file = disk.open_read(path)
    chunks = unseal(file.read, keyring.key(key_id, path), keyring.context(purpose))
    return SealedReader(file, chunks, path), key_id
