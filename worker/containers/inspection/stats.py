"""Reads a container's cgroups and interfaces in the format of `docker stats`, and counts its connections."""

import os
from collections.abc import Mapping
from pathlib import Path
from typing import Any

from cluster.files import text_or_empty
from worker.runtime.resources.cgroups import Cgroups
from worker.runtime.resources.controllers import ROOT

_TICK = 1_000_000_000 // os.sysconf("SC_CLK_TCK")
_BLKIO = (
    "io_service_bytes_recursive", "io_serviced_recursive", "io_queue_recursive", "io_service_time_recursive",
    "io_wait_time_recursive", "io_merged_recursive", "io_time_recursive", "sectors_recursive",
)  # fmt: skip
_NETWORK = (
    ("rx_bytes", 0), ("rx_packets", 1), ("rx_errors", 2), ("rx_dropped", 3),
    ("tx_bytes", 8), ("tx_packets", 9), ("tx_errors", 10), ("tx_dropped", 11),
)  # fmt: skip
_UNLIMITED = 1 << 62
_ESTABLISHED, _LISTEN = "01", "0A"
_LOOPBACK = ("0100007F", "0000000000000000FFFF00000100007F", "00000000000000000000000001000000")
"""127.0.0.1, the same as IPv6 has it, and ::1, as the kernel prints them on little-endian machines."""


def usage(cgroups: Cgroups, path: str, pid: int, cpus: int, total_memory: int) -> dict[str, Any]:
    """Return one usage sample of a running container."""
    read = _unified if cgroups.unified else _version_1
    stats = read(path.lstrip("/"), cpus, total_memory)
    stats["cpu_stats"] |= {"system_cpu_usage": _system_cpu(), "online_cpus": cpus}
    stats["networks"] = _networks(pid)
    return stats


def own_memory(memory: Mapping[str, Any]) -> int:
    """Return a container's memory usage without inactive page cache, as `docker stats` shows it."""
    stats = memory.get("stats", {})
    droppable = stats.get("total_inactive_file", stats.get("inactive_file", 0))
    used: int = memory.get("usage", 0)
    return used - droppable if droppable < used else used


def memory_without_cache(memory: Mapping[str, Any]) -> int:
    """Return the memory that the kernel can't take back from a container: all but cached files and their
    directory entries. Shared memory and tmpfs count."""
    stats: Mapping[str, int] = memory.get("stats", {})
    if "total_rss" in stats:  # cgroup v1, whose usage does not tell the kernel's caches apart
        return stats["total_rss"] + stats.get("total_shmem", 0)
    used: int = memory.get("usage", 0)
    return max(
        0, used - sum(stats.get(key, 0) for key in ("active_file", "inactive_file", "slab_reclaimable"))
    )


def block_io(blocks: Mapping[str, Any]) -> tuple[int, int]:
    """Return the bytes that a container has read from disks and written to them."""
    moved = blocks["io_service_bytes_recursive"] or ()
    read, written = (
        sum(each["value"] for each in moved if each["op"].lower() == operation)
        for operation in ("read", "write")
    )
    return read, written


def nothing() -> dict[str, Any]:
    """Return the sample of a container that does not run."""
    return {
        "pids_stats": {},
        "blkio_stats": dict.fromkeys(_BLKIO),
        "cpu_stats": no_cpu(),
        "memory_stats": {},
    }


def no_cpu() -> dict[str, Any]:
    """Return the zero CPU usage that precedes the first sample."""
    return {
        "cpu_usage": {"total_usage": 0, "usage_in_kernelmode": 0, "usage_in_usermode": 0},
        "throttling_data": {"periods": 0, "throttled_periods": 0, "throttled_time": 0},
    }


def _unified(path: str, cpus: int, total_memory: int) -> dict[str, Any]:
    base = ROOT / path
    cpu = _pairs(base / "cpu.stat")
    memory = _pairs(base / "memory.stat")
    return {
        "pids_stats": {"current": _number(base / "pids.current"), "limit": _limit(base / "pids.max", 0)},
        "blkio_stats": dict.fromkeys(_BLKIO) | {"io_service_bytes_recursive": _io_unified(base / "io.stat")},
        "cpu_stats": {
            "cpu_usage": {
                "total_usage": cpu.get("usage_usec", 0) * 1000,
                "usage_in_kernelmode": cpu.get("system_usec", 0) * 1000,
                "usage_in_usermode": cpu.get("user_usec", 0) * 1000,
            },
            "throttling_data": {
                "periods": cpu.get("nr_periods", 0),
                "throttled_periods": cpu.get("nr_throttled", 0),
                "throttled_time": cpu.get("throttled_usec", 0) * 1000,
            },
        },
        "memory_stats": {
            "usage": _number(base / "memory.current"),
            "stats": memory,
            "limit": _limit(base / "memory.max", total_memory),
        },
    }


def _io_unified(path: Path) -> list[dict[str, Any]]:
    entries = []
    for line in text_or_empty(path).splitlines():
        device, *fields = line.split()
        major, _, minor = device.partition(":")
        values = dict(field.split("=", 1) for field in fields if "=" in field)
        for operation, key in (("read", "rbytes"), ("write", "wbytes")):
            if key in values:
                entries.append(
                    {"major": int(major), "minor": int(minor), "op": operation, "value": int(values[key])}
                )
    return entries


def _version_1(path: str, cpus: int, total_memory: int) -> dict[str, Any]:
    accounting, memory = ROOT / "cpuacct" / path, ROOT / "memory" / path
    pids, block = ROOT / "pids" / path, ROOT / "blkio" / path
    used = _pairs(accounting / "cpuacct.stat")
    throttled = _pairs(ROOT / "cpu" / path / "cpu.stat")
    each = [int(text) for text in text_or_empty(accounting / "cpuacct.usage_percpu").split()]
    return {
        "pids_stats": {"current": _number(pids / "pids.current"), "limit": _limit(pids / "pids.max", 0)},
        "blkio_stats": {name: [] for name in _BLKIO}
        | {
            "io_service_bytes_recursive": _io_v1(block / "blkio.throttle.io_service_bytes_recursive"),
            "io_serviced_recursive": _io_v1(block / "blkio.throttle.io_serviced_recursive"),
        },
        "cpu_stats": {
            "cpu_usage": {
                "total_usage": _number(accounting / "cpuacct.usage"),
                "percpu_usage": each[:cpus],
                "usage_in_kernelmode": used.get("system", 0) * _TICK,
                "usage_in_usermode": used.get("user", 0) * _TICK,
            },
            "throttling_data": {
                "periods": throttled.get("nr_periods", 0),
                "throttled_periods": throttled.get("nr_throttled", 0),
                "throttled_time": throttled.get("throttled_time", 0),
            },
        },
        "memory_stats": {
            "usage": _number(memory / "memory.usage_in_bytes"),
            "max_usage": _number(memory / "memory.max_usage_in_bytes"),
            "stats": _pairs(memory / "memory.stat"),
            "limit": _limit(memory / "memory.limit_in_bytes", total_memory),
        },
    }


def _io_v1(path: Path) -> list[dict[str, Any]]:
    entries = []
    for line in text_or_empty(path).splitlines():
        fields = line.split()
        if len(fields) == 3:
            major, _, minor = fields[0].partition(":")
            entries.append(
                {"major": int(major), "minor": int(minor), "op": fields[1], "value": int(fields[2])}
            )
    return entries


def _networks(pid: int) -> dict[str, dict[str, int]]:
    """The interfaces in a process's network, but for its loopback."""
    by_name: dict[str, dict[str, int]] = {}
    for line in text_or_empty(Path(f"/proc/{pid}/net/dev")).splitlines()[2:]:
        name, _, rest = line.partition(":")
        numbers = [int(text) for text in rest.split()]
        if name.strip() != "lo" and len(numbers) >= 16:
            by_name[name.strip()] = {key: numbers[index] for key, index in _NETWORK}
    return by_name


def _system_cpu() -> int:
    """All CPUs' time since the start of the machine, in ns; idle time too."""
    fields = text_or_empty(Path("/proc/stat")).partition("\n")[0].split()[1:8]
    return sum(int(text) for text in fields) * _TICK


def _pairs(path: Path) -> Mapping[str, int]:
    values = {}
    for line in text_or_empty(path).splitlines():
        key, _, value = line.partition(" ")
        if value.isdigit():
            values[key] = int(value)
    return values


def _number(path: Path) -> int:
    text = text_or_empty(path).strip()
    return int(text) if text.isdigit() else 0


def _limit(path: Path, none: int) -> int:
    text = text_or_empty(path).strip()
    value = int(text) if text.isdigit() else _UNLIMITED
    return none if value >= _UNLIMITED or (none and value > none) else value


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
