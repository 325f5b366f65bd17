"""Reports containers' usage under cAdvisor's names and labels, for the dashboards that are made for it.

https://github.com/google/cadvisor/blob/master/docs/storage/prometheus.md
"""

import os
import re
from collections.abc import Iterator, Mapping, Sequence
from fnmatch import fnmatchcase
from functools import lru_cache
from pathlib import Path
from typing import Any

from prometheus_client.metrics_core import Metric

from cluster.seams import SECOND
from cluster.telemetry.metrics import alone, counter, gauge
from shoal.daemon.metrics.containers import Used
from worker.containers.inspection import stats
from worker.engine import Engine
from worker.model.container import ContainerConfig, ResourceLimits

USUAL_LABELS = (
    "com.docker.swarm.node.id", "com.docker.swarm.service.id", "com.docker.swarm.service.name",
    "com.docker.swarm.task.id", "com.docker.swarm.task.name", "com.docker.stack.namespace",
    "com.docker.compose.project", "com.docker.compose.service", "com.docker.compose.container-number",
)  # fmt: skip
"""These container labels are always shown. Others may have passwords, and the metrics' port has none."""

_MEANINGS = {
    "container_last_seen": "When the container was last seen running",
    "container_start_time_seconds": "When the container was started",
    "container_cpu_usage_seconds_total": "CPU time that the container has used",
    "container_cpu_user_seconds_total": "CPU time that the container has used in user mode",
    "container_cpu_system_seconds_total": "CPU time that the container has used in the kernel",
    "container_cpu_cfs_periods_total": "Periods of the container's CPU limit that have passed",
    "container_cpu_cfs_throttled_periods_total": "Periods in which the container was throttled",
    "container_cpu_cfs_throttled_seconds_total": "Time for which the container was throttled",
    "container_memory_usage_bytes": "Memory that the container uses, with all cached files",
    "container_memory_working_set_bytes": "Memory that the container uses, without inactive cached files",
    "container_memory_rss": "Bytes of the container's anonymous memory",
    "container_memory_cache": "Bytes of the container's cached files",
    "container_memory_mapped_file": "Bytes of the container's mapped files",
    "container_memory_swap": "Bytes of the container's memory in swap; cgroup v1 only",
    "container_memory_max_usage_bytes": "The most memory that the container has used; cgroup v1 only",
    "container_threads": "Threads in the container",
    "container_spec_cpu_period": "Microseconds in a period of the container's CPU limit",
    "container_spec_cpu_quota": "Microseconds of CPU time that the container may use in a period",
    "container_spec_cpu_shares": "The container's CPU weight",
    "container_spec_memory_limit_bytes": "The container's memory limit; 0 without one",
    "container_spec_memory_reservation_limit_bytes": "The container's memory reservation; 0 without one",
    "container_spec_memory_swap_limit_bytes": "The container's limit of memory and swap; 0 without one",
    "container_fs_usage_bytes": "Bytes in the container's writable layer; for id=/, used on the data disk",
    "container_fs_limit_bytes": "The size of the data disk",
    "container_fs_reads_bytes_total": "Bytes that the container has read from a disk",
    "container_fs_writes_bytes_total": "Bytes that the container has written to a disk",
}
_NETWORK = {
    f"{short}_{key}": (f"container_network_{way}_{name}_total", f"{meaning} that the container has {verb}")
    for short, way, verb in (("rx", "receive", "received"), ("tx", "transmit", "sent"))
    for key, name, meaning in (
        ("bytes", "bytes", "Bytes"),
        ("packets", "packets", "Packets"),
        ("errors", "errors", "Errors in the packets"),
        ("dropped", "packets_dropped", "Dropped packets among those"),
    )
}
_BLOCK_IO = {"read": "container_fs_reads_bytes_total", "write": "container_fs_writes_bytes_total"}
_CPU_PERIOD, _CPU_SHARES = 100_000, 1024

_Sample = tuple[str, Mapping[str, str], float]
"""A sample has its metric's name, the labels besides the container's, and the value."""


def cadvisor_metrics(
    engine: Engine, samples: Sequence[Used], sizes: Mapping[str, int], labels: Sequence[str], now: int
) -> Iterator[Metric]:
    """Yield the metrics of the machine and its running containers.

    `sizes` has the bytes of writable layers by id, `labels` the patterns of further labels, `now` is in ns.
    """
    yield gauge("machine_cpu_cores", "Logical CPUs of the machine", alone(engine.machine.cpus))
    yield gauge("machine_memory_bytes", "Memory of the machine", alone(engine.machine.memory))
    families = {
        name: (counter if name.endswith("_total") else gauge)(name, meaning, ())
        for name, meaning in (*_MEANINGS.items(), *_NETWORK.values())
    }
    disk, number = os.statvfs(engine.data_root), engine.data_root.stat().st_dev
    device, total = {"device": _device(os.major(number), os.minor(number))}, disk.f_blocks * disk.f_frsize
    for name, value in (("usage", total - disk.f_bfree * disk.f_frsize), ("limit", total)):
        metric = f"container_fs_{name}_bytes"
        families[metric].add_sample(metric, {"id": "/", **device}, value)
    for each in samples:
        series = [("container_last_seen", {}, now // SECOND), *_samples(each)]
        series.append(("container_fs_limit_bytes", device, total))
        if each.config.id in sizes:
            series.append(("container_fs_usage_bytes", device, sizes[each.config.id]))
        own = container_labels(each.config, labels)
        for name, more, amount in series:
            families[name].add_sample(name, {**own, **more}, amount)
    yield from families.values()


def container_labels(config: ContainerConfig, patterns: Sequence[str]) -> dict[str, str]:
    """Return the labels of a container's samples. No other label can take the name of a usual one."""
    asked = (key for key in sorted(config.labels) if any(fnmatchcase(key, each) for each in patterns))
    labels = {_label(key): config.labels[key] for key in asked}
    labels |= {_label(key): config.labels.get(key, "") for key in USUAL_LABELS}
    labels |= {"id": f"/docker/{config.id}", "name": config.name, "image": config.image_name}
    return {name: value for name, value in labels.items() if value}


def _label(key: str) -> str:
    return "container_label_" + re.sub(r"[^a-zA-Z0-9_]", "_", key)


def _samples(used: Used) -> Iterator[_Sample]:
    cpu = used.sample["cpu_stats"]
    usage, throttling = cpu["cpu_usage"], cpu["throttling_data"]
    yield "container_cpu_usage_seconds_total", {"cpu": "total"}, usage["total_usage"] / SECOND
    plain = {
        "container_start_time_seconds": used.started_at // SECOND,
        "container_cpu_user_seconds_total": usage["usage_in_usermode"] / SECOND,
        "container_cpu_system_seconds_total": usage["usage_in_kernelmode"] / SECOND,
        "container_threads": used.sample["pids_stats"]["current"],
        **_memory(used.sample["memory_stats"]),
        **_limits(used.config.resources),
    }
    if "container_spec_cpu_quota" in plain:
        plain["container_cpu_cfs_periods_total"] = throttling["periods"]
        plain["container_cpu_cfs_throttled_periods_total"] = throttling["throttled_periods"]
        plain["container_cpu_cfs_throttled_seconds_total"] = throttling["throttled_time"] / SECOND
    yield from ((name, {}, value) for name, value in plain.items())
    for interface, counts in used.sample["networks"].items() if used.own_network else ():
        yield from ((name, {"interface": interface}, counts[key]) for key, (name, _) in _NETWORK.items())
    for each in used.sample["blkio_stats"]["io_service_bytes_recursive"] or ():
        if name := _BLOCK_IO.get(each["op"].lower(), ""):
            yield name, {"device": _device(each["major"], each["minor"])}, each["value"]


def _memory(memory: Mapping[str, Any]) -> dict[str, float]:
    """Return the memory metrics that the kernel has figures for; cgroup v1 and v2 name them differently."""
    kinds = memory["stats"]
    values = {
        "usage_bytes": memory["usage"],
        "working_set_bytes": stats.own_memory(memory),
        "rss": kinds.get("total_rss", kinds.get("anon")),
        "cache": kinds.get("total_cache", kinds.get("file")),
        "mapped_file": kinds.get("total_mapped_file", kinds.get("file_mapped")),
        "swap": kinds.get("total_swap"),
        "max_usage_bytes": memory.get("max_usage"),
    }
    return {f"container_memory_{name}": value for name, value in values.items() if value is not None}


def _limits(limits: ResourceLimits) -> dict[str, float]:
    period = limits.cpu_period or _CPU_PERIOD
    values = {
        "cpu_period": period,
        "cpu_shares": limits.cpu_shares or _CPU_SHARES,
        "memory_limit_bytes": limits.memory,
        "memory_reservation_limit_bytes": limits.memory_reservation,
        "memory_swap_limit_bytes": max(0, limits.memory_swap),
    }
    if (quota := limits.nano_cpus * period // SECOND or limits.cpu_quota) > 0:
        values["cpu_quota"] = quota
    return {f"container_spec_{name}": value for name, value in values.items()}


@lru_cache(maxsize=256)
def _device(major: int, minor: int) -> str:
    link = Path(f"/sys/dev/block/{major}:{minor}")
    return f"/dev/{link.readlink().name}" if link.is_symlink() else f"{major}:{minor}"
