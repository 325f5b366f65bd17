"""Limits that this node can't enforce are dropped with a warning, as dockerd does; others are lifted."""

from collections.abc import Iterable, Mapping
from pathlib import Path

from msgspec.structs import replace

from worker.model.container import ResourceLimits
from worker.runtime.resources.controllers import Controllers

_FIELDS: Mapping[str, tuple[str, ...]] = {
    "memory": ("memory", "memory_reservation", "memory_swap", "memory_swappiness", "oom_kill_disable"),
    "cpu": ("nano_cpus", "cpu_shares", "cpu_quota", "cpu_period"),
    "cpuset": ("cpuset_cpus", "cpuset_mems"),
    "io": ("blkio_weight", "block_devices"),
    "pids": ("pids",),
}
_TITLES = {
    "memory": "the memory of containers",
    "cpu": "the CPU time of containers",
    "cpuset": "which CPUs containers use",
    "io": "the block I/O of containers",
    "pids": "the processes of containers",
}
_NONE = ResourceLimits()


_NO_WEIGHTS = "Your kernel does not support Block I/O weight or the cgroup is not mounted. Weight discarded."
"""dockerd's words."""


def _lacking(wanted: ResourceLimits, controllers: Controllers) -> dict[str, str]:
    return {
        name: reason
        for name, reason in controllers.refused.items()
        if any(getattr(wanted, field) != getattr(_NONE, field) for field in _FIELDS[name])
    }


def possible(wanted: ResourceLimits, controllers: Controllers) -> ResourceLimits:
    """Return the limits without those that can't be enforced."""
    without = {
        field: getattr(_NONE, field) for name in _lacking(wanted, controllers) for field in _FIELDS[name]
    }
    kept = replace(wanted, **without)
    if controllers.weights:
        return kept
    rates = tuple(limit for limit in kept.block_devices if limit.kind != "weight")
    return replace(kept, blkio_weight=0, block_devices=rates)


def lift(groups: Iterable[Path], before: ResourceLimits, wanted: ResourceLimits) -> None:
    """Lift the limits that are no longer wanted, in a cgroup's directories of either version. Raises OSError.

    The OCI runtimes do not agree on how to say that: crun 1.8 hands the specification's -1 to the kernel as
    it stands, and leaves a limit that is not named.
    """
    unlimited = {}
    if before.pids > 0 >= wanted.pids:
        unlimited["pids.max"] = "max"
    if (before.nano_cpus or before.cpu_quota) and not (wanted.nano_cpus or wanted.cpu_quota):
        unlimited |= {"cpu.cfs_quota_us": "-1", "cpu.max": "max"}
    if before.memory_swap != wanted.memory_swap == -1:
        unlimited |= {"memory.memsw.limit_in_bytes": "-1", "memory.swap.max": "max"}
    for group in groups:
        for name, text in unlimited.items():
            if (group / name).exists():
                (group / name).write_text(text)


def warnings(wanted: ResourceLimits, controllers: Controllers) -> list[str]:
    """Return the warnings for the limits that can't be enforced."""
    weighed = wanted.blkio_weight or any(limit.kind == "weight" for limit in wanted.block_devices)
    unweighed = [_NO_WEIGHTS] if weighed and not controllers.weights else []
    return unweighed + [
        f"This node can't limit {_TITLES[name]}, so the limit is discarded: {reason}."
        for name, reason in _lacking(wanted, controllers).items()
    ]
