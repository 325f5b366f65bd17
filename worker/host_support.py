"""Detects the kernel's container features for GET /info. Some change at run time."""

import platform
import sys
from collections.abc import Collection
from pathlib import Path

from cluster.files import text_or_empty
from worker.runtime.defaults import ContainerDefaults
from worker.runtime.mounts.mountinfo import mount_of
from worker.runtime.security import apparmor

_V1 = Path("/sys/fs/cgroup")
_SYSCTL = Path("/proc/sys")


def unfit_python() -> str:
    """Say why shoald can't run on this Python, and what to do; "" if it can.

    The numbers of system calls, and the images, are chosen by the kernel's name for the processor.
    """
    machine = platform.machine()
    if sys.maxsize < 1 << 32 and ("64" in machine or machine == "s390x"):
        return f"this Python has 32 bits, and the kernel ({machine}) 64: install a 64-bit system"
    return ""


def cgroup_support(version: str, controllers: Collection[str]) -> dict[str, bool]:
    """Return which limits can be set, by GET /info's names, given the containers' cgroup `controllers`."""
    if version == "2":
        return {
            "MemoryLimit": "memory" in controllers,
            "SwapLimit": "memory" in controllers and any(_V1.glob("*/memory.swap.max")),
            "CpuCfsPeriod": "cpu" in controllers,
            "CpuCfsQuota": "cpu" in controllers,
            "CPUShares": "cpu" in controllers,
            "CPUSet": "cpuset" in controllers,
            "PidsLimit": "pids" in controllers,
            "OomKillDisable": False,
            "KernelMemoryTCP": False,
        }
    return {
        "MemoryLimit": (_V1 / "memory/memory.limit_in_bytes").exists(),
        "SwapLimit": (_V1 / "memory/memory.memsw.limit_in_bytes").exists(),
        "CpuCfsPeriod": (_V1 / "cpu/cpu.cfs_period_us").exists(),
        "CpuCfsQuota": (_V1 / "cpu/cpu.cfs_quota_us").exists(),
        "CPUShares": (_V1 / "cpu/cpu.shares").exists(),
        "CPUSet": (_V1 / "cpuset/cpuset.cpus").exists(),
        "PidsLimit": (_V1 / "pids/cgroup.procs").exists(),
        "OomKillDisable": (_V1 / "memory/memory.oom_control").exists(),
        "KernelMemoryTCP": (_V1 / "memory/memory.kmem.tcp.limit_in_bytes").exists(),
    }


def network_support() -> dict[str, bool]:
    """Return the state of the sysctls for IP forwarding and bridge netfilter."""
    return {
        "IPv4Forwarding": _on("net/ipv4/ip_forward"),
        "BridgeNfIptables": _on("net/bridge/bridge-nf-call-iptables"),
        "BridgeNfIp6tables": _on("net/bridge/bridge-nf-call-ip6tables"),
    }


def warnings(support: dict[str, bool], version: str) -> list[str]:
    """Return dockerd's warnings for the features that are missing."""
    said = [
        ("MemoryLimit", "No memory limit support"),
        ("SwapLimit", "No swap limit support"),
        ("CpuCfsPeriod", "No cpu cfs period support"),
        ("CpuCfsQuota", "No cpu cfs quota support"),
        ("CPUShares", "No cpu shares support"),
        ("CPUSet", "No cpuset support"),
        ("PidsLimit", "No pids limit support"),
        ("IPv4Forwarding", "IPv4 forwarding is disabled"),
    ]
    if version == "1":
        said.append(("OomKillDisable", "No oom kill disable support"))
    return [f"WARNING: {text}" for name, text in said if not support[name]]


def security_options(version: str, defaults: ContainerDefaults) -> list[str]:
    """Return GET /info's SecurityOptions, which say how containers are confined by default."""
    options = [f"name=seccomp,profile={defaults.seccomp.name}"]
    if apparmor.supported():
        options.insert(0, "name=apparmor")
    if defaults.ids is not None:
        options.append("name=userns")
    if version == "2":
        options.append("name=cgroupns")
    if defaults.no_new_privileges:
        options.append("name=no-new-privileges")
    return options


def open_files() -> int:
    """Return how many files this process has open."""
    try:
        return sum(1 for _ in Path("/proc/self/fd").iterdir())
    except OSError:
        return 0


def backing_filesystem(path: Path) -> str:
    """Return the type of the file system that holds a path, as Linux names it; "" if unknown."""
    return mount_of(path, text_or_empty("/proc/self/mountinfo")).kind


def _on(name: str) -> bool:
    return text_or_empty(_SYSCTL / name).strip() == "1"
