"""A manager that can't run exits with a status, and leaves the reason for the daemon that started it."""

import contextlib
import os
from pathlib import Path

EXIT_FAIL_STOP = 70
"""What it had promised, it could no longer keep: a disk failed, or a state was damaged."""
EXIT_REFUSED = 2
"""It can't start as it was told to; starting it again at once would not help."""


def exit_reason_file(socket: Path) -> Path:
    """Return the file with the reason, beside the manager's private socket."""
    return socket.with_name(f"{socket.name}.error")


def write_exit_reason(socket: Path, reason: str) -> None:
    """Write the reason there, if the disk lets us: it is in the log too."""
    with contextlib.suppress(OSError):
        exit_reason_file(socket).write_text(reason)


def parent_has_died(pid: int) -> bool:
    """Return whether the main thread of the parent with this pid has ended, which sends SIGTERM here."""
    try:
        return Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()[0] in "ZX"
    except OSError:  # it is gone, or hidden from this user
        return os.getppid() != pid
