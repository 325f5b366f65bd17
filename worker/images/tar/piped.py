"""Streams a function's output through a pipe, so that it needs no disk space."""

import fcntl
import io
import os
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager, suppress
from typing import IO

_SIZE = 1 << 20
"""Bytes that may wait; a pipe of the usual 64 KiB would have the two sides wait for each other."""


class _End(io.BufferedWriter):
    """The writing end. It has a position, which tarfile asks for."""

    def tell(self) -> int:
        """Where it began: nobody needs more."""
        return 0


@contextmanager
def piped(write: Callable[[IO[bytes]], object]) -> Iterator[Callable[[int], bytes]]:
    """Have a thread write to a pipe that the caller reads; what it raises is raised here."""
    reader, writer = os.pipe()

    def work() -> None:
        with _End(io.FileIO(writer, "wb")) as file:
            write(file)

    with ThreadPoolExecutor(1, "layer") as thread, open(reader, "rb") as source:
        with suppress(OSError):  # a user's limit (pipe(7)); it only costs time
            fcntl.fcntl(reader, fcntl.F_SETPIPE_SZ, _SIZE)
        writing = thread.submit(work)
        try:
            yield source.read
        finally:
            source.close()
            failure = writing.exception()
            if failure is not None and not isinstance(failure, BrokenPipeError):
                raise failure  # the reader only met its end
