"""Run a command beside others, with less processor time than they get."""

import os
import signal
import subprocess
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager, suppress
from pathlib import Path

IDLE = 19
"""At this niceness a command gets only the time that nothing else wants."""


@contextmanager
def in_background(command: Sequence[str], niceness: int) -> Iterator[Callable[[], int]]:
    """Start a command, and yield a function that waits for it and returns its status.

    Its output is not held back, so that a failure shows while other commands still run.
    """
    lowered = ["chrt", "--idle", "0"] if niceness == IDLE else ["nice", "-n", str(niceness)]
    with subprocess.Popen([*lowered, *command], stdin=subprocess.DEVNULL, start_new_session=True) as process:
        with suppress(OSError):  # a kernel with autogroups shares its time between sessions first
            Path(f"/proc/{process.pid}/autogroup").write_text(str(niceness))
        try:
            yield process.wait
        finally:
            if process.poll() is None:  # Ctrl-C does not reach another session
                os.killpg(process.pid, signal.SIGKILL)
