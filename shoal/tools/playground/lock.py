"""A lock lets only one command at a time change a playground."""

import fcntl
import os
import time
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from cluster.errors import Unavailable
from cluster.files import closing_fd
from shoal.tools.playground.condition import explained

_SECONDS = 120.0


@contextmanager
def locked(directory: Path, *, make: bool = False) -> Iterator[None]:
    """Lock a playground's folder for the block, and turn OS errors in it into readable messages.

    A child holds it, too, between fork and exec, so that whoever gets it sees every process by name.

    Args:
        directory: the playground's folder.
        make: make it first.

    Raises:
        Unavailable: another command does not end, or the machine refuses something.
    """
    try:
        with closing_fd(_lock(directory, make=make)):
            yield
    except OSError as error:
        raise Unavailable(explained(error, directory)) from error


def _lock(directory: Path, *, make: bool) -> int:
    """The folder's descriptor, locked: the folder itself, as no file could be made on a full disk."""
    deadline = time.monotonic() + _SECONDS
    while True:
        if make:
            directory.mkdir(parents=True, exist_ok=True)
        folder = os.open(directory, os.O_RDONLY | os.O_DIRECTORY | os.O_CLOEXEC)
        try:
            fcntl.flock(folder, fcntl.LOCK_EX | fcntl.LOCK_NB)
            if os.path.samestat(os.fstat(folder), os.stat(directory)):
                return folder
        except (BlockingIOError, FileNotFoundError):
            pass  # held by another command, or removed by it
        os.close(folder)
        if time.monotonic() > deadline:
            raise Unavailable(f"another command is at work on {directory}; wait for it or end it")
        time.sleep(0.05)
