"""Finds and kills a playground's processes.

Nothing is trusted to have been recorded: a supervisor is recognised by its command line, which names the
playground's folder and the host. When process 1 of a host dies, the kernel kills everything in the host.
"""

import os
import signal
import time
from collections.abc import Iterable
from dataclasses import dataclass
from pathlib import Path

from cluster.errors import ShoalError
from shoal.tools.playground import cgroups

MODULE = "shoal.tools.playground.supervisor"
_END_SECONDS = 60.0


@dataclass(frozen=True)
class Supervisor:
    """This record describes a supervisor process, as the machine sees it."""

    pid: int
    box: str
    is_init: bool
    """This is true for process 1 of a host, and false while the supervisor still creates its host."""


def parse_command_line(raw: bytes) -> tuple[str, str] | None:
    """Return the (folder, host) that a /proc/PID/cmdline names, if it is a supervisor's."""
    arguments = raw.rstrip(b"\0").split(b"\0")
    if len(arguments) < 4 or arguments[-3] != MODULE.encode() or arguments[-4] != b"-m":
        return None
    return os.fsdecode(arguments[-2]), os.fsdecode(arguments[-1])


def _is_init(status: str) -> bool:
    for line in status.splitlines():
        if line.startswith("NSpid:"):
            ids = line.split()[1:]
            return len(ids) > 1 and ids[-1] == "1"
    return False


def _alive(status: str) -> bool:
    return "\nState:\tZ" not in status and "\nState:\tX" not in status


def alive(pid: int) -> bool:
    """Return whether the process runs."""
    try:
        return _alive(Path(f"/proc/{pid}/status").read_text())
    except (FileNotFoundError, ProcessLookupError):
        return False


def find(directory: Path, among: Iterable[int] | None = None) -> list[Supervisor]:
    """Return the living supervisors of the playground in `directory`; with `among`, only of these pids."""
    supervisors = []
    for pid in map(int, filter(str.isdigit, os.listdir("/proc"))) if among is None else among:
        try:
            # Every command in a host begins with this search, and pathlib would double its cost.
            with open(f"/proc/{pid}/cmdline", "rb", buffering=0) as file:
                named = parse_command_line(file.read())
            if named is None or named[0] != str(directory):
                continue
            status = Path(f"/proc/{pid}/status").read_text()
        except (FileNotFoundError, ProcessLookupError):
            continue  # it ended while we looked
        if _alive(status):
            supervisors.append(Supervisor(pid, named[1], _is_init(status)))
    return supervisors


def inits(directory: Path, among: Iterable[int] | None = None) -> dict[str, int]:
    """Return the machine's pid of each running host's process 1, by the host's name."""
    return {supervisor.box: supervisor.pid for supervisor in find(directory, among) if supervisor.is_init}


def kill(directory: Path, cgroup: str, box: str | None = None) -> int:
    """End one host, or all, at once, and wait until all their processes are gone.

    Args:
        cgroup: what they all are in; paused containers in it are woken, as they could not end.

    Returns:
        How many hosts (and other namespaces of the playground) were running.

    Raises:
        ShoalError: something does not die: it hangs in the kernel.
    """
    deadline = time.monotonic() + _END_SECONDS
    seen: set[str] = set()
    while left := [s for s in find(directory) if box in (None, s.box)]:
        cgroups.wake(cgroup)
        for supervisor in left:
            seen.add(supervisor.box)
            try:
                os.kill(supervisor.pid, signal.SIGKILL)
            except ProcessLookupError:
                continue
        if time.monotonic() > deadline:
            pids = ", ".join(str(s.pid) for s in left)
            raise ShoalError(f"processes {pids} do not end: look at /proc/PID/stack; they hang in the kernel")
        time.sleep(0.01)
    return len(seen)
