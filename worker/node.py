"""Describes the machine: platform, resources, kernel. All but its name is read once."""

import functools
import os
import platform
from collections.abc import Sequence
from dataclasses import dataclass
from datetime import UTC, datetime
from pathlib import Path

from cluster.log_drivers import DRIVERS
from cluster.objects import (
    EngineDescription,
    NodeDescription,
)
from cluster.objects.formats import KNOWS_NEWEST
from cluster.spec import GenericResource, Platform, Resources
from cluster.values.version import VERSION
from cluster.volumes.replicated import DRIVER
from netplane.networks import drivers
from worker.logs import journald
from worker.runtime.spawn import lacking

_ANNOUNCED_TO_PREVIOUS = (
    *("audit", "volume", "following_volume", "volume_leases", "ingress_settings", "cluster_image"),
    *("deployment", "data_move", "stack_removal", "stack", "tunnels", "volume-files", "one-offs"),
    *("sharing-one-offs", "log-search", "relief", "kept-host-names", "cgroup-options", "early-discovery"),
    *("gateway-priorities", "health-action", "job-timeout", "kept-files", "lost-tasks", "network-policy"),
    *("observed-ports", "ready-ports", "secret-env", "sidecars", "standbys", "userns-host"),
    "writable-configs",
)
"""A manager of 0.5.0 takes a node that lacks one of these for an old one, and withholds tasks from it."""

_ARCHITECTURES = {"x86_64": "amd64", "aarch64": "arm64", "armv7l": "arm", "armv8l": "arm", "i686": "386"}
NETWORK_DRIVERS = tuple(drivers.DRIVERS)
VOLUME_DRIVERS = ("local", DRIVER)


def volume_drivers() -> tuple[str, ...]:
    """Return the volume drivers that are available on this node."""
    return VOLUME_DRIVERS[:1] if lacking("rsync") else VOLUME_DRIVERS


def log_drivers() -> tuple[str, ...]:
    """Return the log drivers that are available on this node."""
    return tuple(name for name, driver in DRIVERS.items() if not driver.journal or journald.available())


def shoal_version() -> str:
    """Return Shoal's own version."""
    return VERSION


@functools.cache
def build_time() -> str:
    """Return when this copy of Shoal was installed, in RFC 3339."""
    moment = datetime.fromtimestamp(int(Path(__file__).stat().st_mtime), UTC)
    return moment.isoformat().replace("+00:00", "Z")


def architecture() -> str:
    """Return this machine's architecture as Go names it (amd64, arm64)."""
    machine = platform.machine()
    return _ARCHITECTURES.get(machine, machine)


@dataclass(frozen=True)
class Machine:
    """A Machine describes this host's hardware and operating system. Memory is in bytes."""

    cpus: int
    memory: int
    kernel: str
    operating_system: str
    os_version: str
    cgroup_version: str
    cpu_numbers: frozenset[int] = frozenset()
    """Containers can be pinned to these CPUs; empty if unknown."""

    @property
    def hostname(self) -> str:
        """Return the machine's present host name."""
        return os.uname().nodename

    @classmethod
    def read(cls) -> "Machine":
        """Read the machine's description from the running system."""
        release = _os_release()
        return cls(
            cpus=len(os.sched_getaffinity(0)),
            cpu_numbers=frozenset(os.sched_getaffinity(0)),
            memory=os.sysconf("SC_PAGE_SIZE") * os.sysconf("SC_PHYS_PAGES"),
            kernel=platform.release(),
            operating_system=release.get("PRETTY_NAME", "Linux"),
            os_version=release.get("VERSION_ID", ""),
            cgroup_version="2" if Path("/sys/fs/cgroup/cgroup.controllers").exists() else "1",
        )

    def describe(
        self, labels: dict[str, str], generic_resources: Sequence[GenericResource] = ()
    ) -> NodeDescription:
        """Return the node's description for the managers."""
        plugins = (
            *(("Network", name) for name in NETWORK_DRIVERS),
            *(("Volume", name) for name in volume_drivers()),
            *(("Log", name) for name in log_drivers()),
        )
        return NodeDescription(
            hostname=self.hostname,
            platform=Platform(architecture=platform.machine(), os="linux"),
            resources=Resources(
                nano_cpus=self.cpus * 10**9,
                memory_bytes=self.memory,
                generic_resources=list(generic_resources) or None,
            ),
            engine=EngineDescription(
                version=shoal_version(),
                labels=labels,
                plugins=plugins,
                knows=(KNOWS_NEWEST, *_ANNOUNCED_TO_PREVIOUS),
            ),
        )


def _os_release() -> dict[str, str]:
    try:
        return platform.freedesktop_os_release()
    except OSError:
        return {}


def memory() -> tuple[int, int]:
    """Return the total memory and the memory available without swapping, in bytes."""
    lines = Path("/proc/meminfo").read_text().splitlines()
    sizes = {line.partition(":")[0]: int(line.split()[1]) * 1024 for line in lines if len(line.split()) > 1}
    return sizes["MemTotal"], sizes["MemAvailable"]
