"""Renders a container's limits and privileges as the Engine API's HostConfig.

dockerd always sends every key, and clients with typed models count on it: what Shoal does not offer has
dockerd's value for "not set".
"""

from collections.abc import Mapping
from typing import Any

from worker.model.container import ContainerConfig, Device, MountKind, MountPoint, SeccompMode
from worker.runtime.bundle import MASKED_PATHS, READONLY_PATHS, has_cgroup_namespace

_NOT_SET: dict[str, Any] = {
    "AutoRemove": False,
    "BlkioDeviceReadBps": None,
    "BlkioDeviceReadIOps": None,
    "BlkioDeviceWriteBps": None,
    "BlkioDeviceWriteIOps": None,
    "BlkioWeight": 0,
    "BlkioWeightDevice": None,
    "Cgroup": "",
    "ConsoleSize": [0, 0],
    "ContainerIDFile": "",
    "CpuCount": 0,
    "CpuPercent": 0,
    "CpuPeriod": 0,
    "CpuQuota": 0,
    "CpuRealtimePeriod": 0,
    "CpuRealtimeRuntime": 0,
    "CpusetMems": "",
    "DeviceCgroupRules": None,
    "DeviceRequests": None,
    "Dns": None,
    "DnsOptions": None,
    "DnsSearch": None,
    "ExtraHosts": None,
    "IOMaximumBandwidth": 0,
    "IOMaximumIOps": 0,
    "Isolation": "",
    "Links": None,
    "OomKillDisable": False,
    "PublishAllPorts": False,
    "RestartPolicy": {"Name": "no", "MaximumRetryCount": 0},
    "UTSMode": "",
    "UsernsMode": "",
    "VolumeDriver": "",
    "VolumesFrom": None,
}


def host_config(
    config: ContainerConfig,
    runtime: str,
    network_mode: str,
    ports: Mapping[str, Any],
    *,
    unified: bool = True,
) -> dict[str, Any]:
    """Return the HostConfig of GET /containers/{id}/json. `unified`: the node has cgroup v2."""
    limits = config.resources
    return _NOT_SET | {
        "Binds": [_bind(mount) for mount in config.mounts if mount.kind is MountKind.BIND] or None,
        "CapAdd": list(config.cap_add) or None,
        "CapDrop": list(config.cap_drop) or None,
        "CgroupnsMode": "private" if has_cgroup_namespace(config, unified=unified) else "host",
        "CpuShares": limits.cpu_shares,
        "CpusetCpus": limits.cpuset_cpus,
        "Devices": [_device(device) for device in config.devices] or None,
        "GroupAdd": list(config.groups) or None,
        "Init": bool(config.init),
        "IpcMode": config.namespaces.get("ipc", "private"),
        "LogConfig": {"Type": config.log.driver, "Config": config.log.options},
        "MaskedPaths": None if config.privileged else list(MASKED_PATHS),
        "Memory": limits.memory,
        "MemoryReservation": limits.memory_reservation,
        "MemorySwap": limits.memory_swap or 2 * limits.memory,
        "MemorySwappiness": limits.memory_swappiness,
        "NanoCpus": limits.nano_cpus,
        "NetworkMode": network_mode,
        "OomScoreAdj": config.oom_score_adj,
        "PidMode": config.namespaces.get("pid", ""),
        "PidsLimit": limits.pids or None,
        "PortBindings": dict(ports),
        "Privileged": config.privileged,
        "ReadonlyPaths": None if config.privileged else list(READONLY_PATHS),
        "ReadonlyRootfs": config.read_only,
        "Runtime": runtime,
        "SecurityOpt": _security(config) or None,
        "ShmSize": config.shm_size,
        "CgroupParent": config.cgroup_parent,
        "Sysctls": config.sysctls,
        "Ulimits": [{"Name": u.name, "Soft": u.soft, "Hard": u.hard} for u in config.ulimits] or None,
    }


def _bind(mount: MountPoint) -> str:
    options = ",".join(filter(None, ("ro" if mount.read_only else "", mount.propagation)))
    return f"{mount.source}:{mount.target}" + (f":{options}" if options else "")


def _device(device: Device) -> dict[str, str]:
    return {
        "PathOnHost": device.source,
        "PathInContainer": device.target,
        "CgroupPermissions": device.permissions,
    }


def _security(config: ContainerConfig) -> list[str]:
    options = ["no-new-privileges"] if config.no_new_privileges else []
    if config.seccomp is SeccompMode.UNCONFINED:
        options.append("seccomp=unconfined")
    elif config.seccomp is SeccompMode.CUSTOM:
        options.append(f"seccomp={config.seccomp_profile}")
    return options
