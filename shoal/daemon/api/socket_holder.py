"""Finds the process that listens on a unix socket, without connecting to it.

A connection would wake the daemon of a socket unit: systemd holds the socket of a stopped dockerd and starts
it for the first client (systemd.socket(5)). The kernel lists who is bound to which path (/proc/net/unix,
proc_pid_net(5)), and each process shows its descriptors.
"""

import os
import subprocess
from pathlib import Path
from typing import NamedTuple

from cluster.files import text_or_empty

_PROC = Path("/proc")
_ACCEPTS = 1 << 16
"""__SO_ACCEPTCON of <linux/net.h>: the flag of a socket that listens."""
_SYSTEMCTL_SECONDS = 5


class Holder(NamedTuple):
    """A holder is the owner of a listening socket. Empty fields are unknown."""

    path: str
    process: str = ""
    """This is the program's name; it is empty while only systemd has the socket."""
    pid: int = 0
    units: tuple[str, ...] = ()
    """These systemd units have to be stopped, socket units first."""

    @property
    def who(self) -> str:
        """Return the holder's name for a message, as in "… serves on PATH"."""
        if self.process:
            return f"{self.process} (pid {self.pid}) listens on {self.path}"
        if self.units:
            return (
                f"systemd listens on {self.path} for {self.units[-1]}, which it starts for the first client"
            )
        return f"another daemon listens on {self.path}"

    @property
    def remedy(self) -> str:
        """Return the command or the step that frees the path."""
        return f"`systemctl disable --now {' '.join(self.units)}`" if self.units else "stop it"


def holder(path: str, proc: Path = _PROC) -> Holder | None:
    """Return who listens on a path, or None if this network namespace shows nobody."""
    wanted = os.path.realpath(path)
    inodes = {inode for inode, bound in _listening(proc) if os.path.realpath(bound) == wanted}
    if not inodes:
        return None
    pids = processes(inodes, proc)
    units = _socket_units(wanted) if 1 in pids else ()
    serving = [pid for pid in pids if pid != 1]
    if not serving:
        return Holder(path, units=units)
    pid = serving[0]
    service = _service(proc / str(pid))
    if service and service not in units:
        units = (*units, service)
    return Holder(path, text_or_empty(proc / str(pid) / "comm").strip(), pid, units)


def _listening(proc: Path) -> list[tuple[str, str]]:
    """Inode and path of each listening socket that has a path."""
    sockets = []
    for line in text_or_empty(proc / "net" / "unix").splitlines()[1:]:
        fields = line.split(maxsplit=7)
        if len(fields) == 8 and fields[7].startswith("/") and int(fields[3], 16) & _ACCEPTS:
            sockets.append((fields[6], fields[7]))
    return sockets


def processes(inodes: set[str], proc: Path) -> list[int]:
    """Return the processes that have one of these sockets open, in the order of their ids."""
    links = {f"socket:[{inode}]" for inode in inodes}
    pids = []
    for process in sorted(int(entry.name) for entry in proc.iterdir() if entry.name.isdigit()):
        try:
            if any(os.readlink(each) in links for each in (proc / str(process) / "fd").iterdir()):
                pids.append(process)
        except OSError:  # it has ended, or is another user's
            continue
    return pids


def _service(process: Path) -> str:
    """The systemd service that a process is of, by its cgroup."""
    for line in text_or_empty(process / "cgroup").splitlines():
        names = line.split("/")
        if "system.slice" in names:  # else a user's, which `systemctl` alone does not end
            return next((name for name in names if name.endswith(".service")), "")
    return ""


def _socket_units(path: str) -> tuple[str, ...]:
    """The socket unit that listens on a path, and what it starts."""
    command = ["systemctl", "list-sockets", "--all", "--full", "--no-legend", "--no-pager"]
    try:
        done = subprocess.run(
            command, capture_output=True, text=True, timeout=_SYSTEMCTL_SECONDS, check=False
        )
    except (OSError, subprocess.TimeoutExpired):
        return ()
    for line in done.stdout.splitlines():
        fields = line.rsplit(maxsplit=2)
        if len(fields) == 3 and os.path.realpath(fields[0].strip()) == path:
            return tuple(word for word in fields[1:] if word != "-")
    return ()
