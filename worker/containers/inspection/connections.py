"""Counts a container's inbound TCP connections from /proc/PID/net."""

from pathlib import Path

_ESTABLISHED, _LISTEN = "01", "0A"
_LOOPBACK = ("0100007F", "0000000000000000FFFF00000100007F", "00000000000000000000000001000000")
"""127.0.0.1, the same as IPv6 has it, and ::1, as the kernel prints them on little-endian machines."""


def open_connections(pid: int) -> int | None:
    """Count the established TCP connections to listening ports in a process's network namespace, except those
    over loopback. Return None if the process has exited."""
    try:
        texts = [Path(f"/proc/{pid}/net/{name}").read_text() for name in ("tcp", "tcp6") if _there(pid, name)]
    except OSError:
        return None
    return taken("".join(text.partition("\n")[2] for text in texts)) if texts else None


def taken(lines: str) -> int:
    """Count the inbound connections in the lines of /proc/PID/net/tcp and tcp6, without their headers."""
    ports: set[str] = set()
    connections = []
    for line in lines.splitlines():
        _, local, remote, state, *_ = line.split(maxsplit=4)
        port = local.rpartition(":")[2]
        if state == _LISTEN:
            ports.add(port)
        elif state == _ESTABLISHED and remote.rpartition(":")[0] not in _LOOPBACK:
            connections.append(port)
    return sum(port in ports for port in connections)


def _there(pid: int, name: str) -> bool:
    """IPv6 may be off."""
    return Path(f"/proc/{pid}/net/{name}").exists()
