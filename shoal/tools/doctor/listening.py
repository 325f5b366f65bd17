"""Finds other programs that hold the ports for traffic between nodes."""

import errno
import threading
from collections.abc import Sequence
from itertools import pairwise
from pathlib import Path

from netplane.errors import NetworkError
from netplane.kernel.links import KernelRefused
from netplane.networks import probing
from shoal.daemon.api.socket_holder import processes
from shoal.tools.doctor.machine import Place

_PROC = Path("/proc")
_LISTEN, _UNCONNECTED = "0A", "07"
"""States in /proc/net/tcp and /proc/net/udp (proc_pid_net(5))."""


def taken(place: Place, *, may_try: bool, proc: Path = _PROC) -> dict[str, str]:
    """Return what holds each cluster port that is not Shoal's, by port (as in 2377/tcp)."""
    holders = {f"{place.cluster_port}/tcp": _stranger("tcp", place.cluster_port, _LISTEN, proc)}
    if refusal := _refused(place.data_port) if may_try else "":
        # The kernel's own sockets, of VXLAN too, are listed like those of processes.
        who = _stranger("udp", place.data_port, _UNCONNECTED, proc)
        holders[f"{place.data_port}/udp"] = who or refusal
    return {port: who for port, who in holders.items() if who}


def _stranger(protocol: str, port: int, state: str, proc: Path) -> str:
    """The process with a socket on a port, unless it is one of Shoal's or the kernel's."""
    inodes: set[str] = set()
    for name in (protocol, f"{protocol}6"):
        try:
            lines = (proc / "thread-self" / "net" / name).read_text().splitlines()[1:]
        except OSError:  # IPv6 may be off
            continue
        for fields in map(str.split, lines):
            if fields[3] == state and int(fields[1].rpartition(":")[2], 16) == port:
                inodes.add(fields[9])
    if not inodes or inodes == {"0"}:
        return ""
    for pid in processes(inodes, proc):
        try:
            command = (proc / str(pid) / "cmdline").read_text(errors="replace").split("\0")
            name = (proc / str(pid) / "comm").read_text(errors="replace").strip()
        except OSError:  # it has ended
            continue
        return "" if is_ours(command) else f"{name} (process {pid})"
    return "a process in another container, or a tunnel of the kernel's that VXLAN can't share it with"


def is_ours(command: Sequence[str]) -> bool:
    """Return whether a command line is shoald's or a manager's."""
    modules = [word for option, word in pairwise(command) if option == "-m"]
    return bool({"manager", "shoal.daemon.main"} & set(modules)) or any(
        Path(word).name == "shoald" for word in command
    )


def _refused(port: int) -> str:
    """Why the kernel takes no VXLAN on a port; beside other VXLAN of the same kind it does."""
    reasons: list[str] = []

    def attempt() -> None:
        try:
            probing.Listener("127.0.0.1", port).close()
        except KernelRefused as error:
            if error.errno != errno.EEXIST:  # the same is being tried by another process
                reasons.append(str(error))
        except NetworkError as error:
            reasons.append(str(error))

    thread = threading.Thread(target=attempt)
    thread.start()
    thread.join()
    return "".join(reasons)
