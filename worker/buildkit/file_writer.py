"""Writes a client's files to disk. A thread writes and hashes a large one as it arrives."""

import asyncio
import hashlib
import os
from collections.abc import Callable
from concurrent.futures import Future, ThreadPoolExecutor

from worker.build import tree

_BATCH = 1 << 20
"""Bytes that go to the thread at once."""


class IncomingFile:
    """A file is being received. Its descriptor is closed at the end."""

    def __init__(self, file: int, mode: int, modified: int) -> None:
        """`modified` is in ns since the epoch."""
        self.file, self._mode, self._modified = file, mode, modified
        self._hash = hashlib.sha256()
        self.pieces: list[bytes] = []
        self.waiting = 0
        self.large = False

    def write(self, pieces: list[bytes]) -> None:
        """Write and hash the file's next bytes. Blocks."""
        data = b"".join(pieces)
        self._hash.update(data)
        left = memoryview(data)
        while left:
            left = left[os.write(self.file, left) :]

    def end(self) -> None:
        """Set the complete file's mode and times, cache its digest if it is large, and close it."""
        os.fchmod(self.file, self._mode)
        os.utime(self.file, ns=(self._modified, self._modified))
        if self.large:
            tree.remember(self.file, self._hash.hexdigest())
        os.close(self.file)


class Writer:
    """The writer writes bytes in the order of their arrival. At most one batch waits for its thread."""

    def __init__(self) -> None:
        self._thread = ThreadPoolExecutor(1, "build-receive")
        self._last: Future[None] | None = None

    async def add(self, file: IncomingFile, data: bytes) -> None:
        """Append bytes to a file. Raises OSError."""
        file.pieces.append(data)
        file.waiting += len(data)
        if file.waiting >= _BATCH:
            file.large = True
            await self._flush(file)

    async def end(self, file: IncomingFile) -> None:
        """Finish a file that has arrived completely."""
        if file.large:
            await self._flush(file)
            await self._submit(file.end)
        else:
            file.write(file.pieces)
            file.end()

    async def _flush(self, file: IncomingFile) -> None:
        pieces, file.pieces, file.waiting = file.pieces, [], 0
        await self._submit(lambda: file.write(pieces))

    async def _submit(self, work: Callable[[], None]) -> None:
        await self.settle()
        self._last = self._thread.submit(work)

    async def settle(self) -> None:
        """Wait until all is written. Raises OSError."""
        if self._last is not None:
            await asyncio.wrap_future(self._last)

    def close(self) -> None:
        """Wait for the thread to finish its work, and shut it down."""
        self._thread.shutdown()
