"""Run a command on the processor time that nothing else wants."""

import os
import signal
import subprocess
import tempfile
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager, suppress
from pathlib import Path


@contextmanager
def when_idle(command: Sequence[str]) -> Iterator[Callable[[], int]]:
    """Start a command, and yield a function that waits for it, prints its output and returns its status."""
    with (
        tempfile.TemporaryFile("w+", errors="replace") as output,
        subprocess.Popen(
            ["chrt", "--idle", "0", *command],
            stdin=subprocess.DEVNULL,
            stdout=output,
            stderr=output,
            start_new_session=True,
        ) as process,
    ):
        with suppress(OSError):  # a kernel with autogroups shares its time between sessions first
            Path(f"/proc/{process.pid}/autogroup").write_text("19")

        def wait() -> int:
            process.wait()
            output.seek(0)
            print(output.read(), end="", flush=True)
            return process.returncode

        try:
            yield wait
        finally:
            if process.poll() is None:  # Ctrl-C does not reach another session
                os.killpg(process.pid, signal.SIGKILL)
