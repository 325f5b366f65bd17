"""A pipe connects a request to the thread that writes or reads its body, without a thread per chunk."""

import contextlib
import fcntl
import os

from cluster.cancellation import until_ready

_SIZE = 1 << 20
"""Each time that one side has to wait for the other costs more than copying much."""


def open_pipe() -> tuple[int, int]:
    """Return the read and write ends of a large pipe. Make the event loop's end non-blocking."""
    read_end, write_end = os.pipe()
    with contextlib.suppress(OSError):  # more than /proc/sys/fs/pipe-max-size, without privileges
        fcntl.fcntl(write_end, fcntl.F_SETPIPE_SZ, _SIZE)
    return read_end, write_end


async def write(end: int, data: bytes) -> None:
    """Write all data to a non-blocking end. Raises BrokenPipeError if the reader has closed."""
    view = memoryview(data)
    while view:
        try:
            view = view[os.write(end, view) :]
        except BlockingIOError:
            await until_ready(end, writing=True)


async def read(end: int, size: int) -> bytes:
    """Read at most `size` bytes from a non-blocking end; b"" at EOF."""
    while True:
        try:
            return os.read(end, size)
        except BlockingIOError:
            await until_ready(end)
