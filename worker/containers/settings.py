"""Pure functions turn a user's container settings and the image into the runtime's configuration."""

from collections.abc import Collection
from posixpath import normpath

from msgspec.structs import replace

from cluster.errors import InvalidArgument, NotImplementedHere
from cluster.seams import MILLISECOND, SECOND
from cluster.spec import HealthConfig
from worker.containers import security
from worker.containers.checks import check_host, check_settings
from worker.containers.record import Record, encode
from worker.containers.request import (
    CreateRequest,
    HostConfig,
    LogSettings,
    RestartPolicy,
    Settings,
    UlimitSetting,
    UpdateRequest,
    words,
)
from worker.health import effective_check
from worker.images.model import Image
from worker.images.oci.config import ImageConfig
from worker.logs.rotation import bounded, unbounded
from worker.model.container import (
    DEFAULT_PATH,
    ContainerConfig,
    Device,
    DeviceLimit,
    LogConfig,
    MountPoint,
    ResourceLimits,
    Rlimit,
)
from worker.model.id_map import IdMap
from worker.runtime.bundle import MASKED_PATHS, READONLY_PATHS
from worker.runtime.defaults import BUILTIN_RUNTIMES, ContainerDefaults
from worker.runtime.security import apparmor

IPC_MODES = ("", "none", "private", "shareable", "host")
_RATES = ("read_bps", "write_bps", "read_iops", "write_iops")
MIN_MEMORY = 6 << 20
"""This is dockerd's smallest memory limit, in bytes."""


def completed(settings: Settings, image: ImageConfig) -> Settings:
    """Return the settings with the image's defaults for all that the user left unset."""
    entrypoint, cmd = words(settings.entrypoint), words(settings.cmd)
    if not entrypoint:
        entrypoint, cmd = list(image.entrypoint), cmd or list(image.cmd)
    if entrypoint == [""]:  # `--entrypoint ""`: none, not even the image's
        entrypoint = []
    check = settings.healthcheck or image.healthcheck
    if check is not None and image.healthcheck is not None and not check.test:
        check = replace(check, test=image.healthcheck.test)
    return replace(
        settings,
        entrypoint=entrypoint or None,
        cmd=cmd or None,
        env=_environment(settings.env or [], image),
        working_dir=normpath(settings.working_dir) if settings.working_dir else image.working_dir,
        user=settings.user or image.user,
        labels={**image.labels, **settings.labels},
        volumes={**{path: {} for path in image.volumes}, **(settings.volumes or {})} or None,
        exposed_ports={
            with_protocol(port): {} for port in (*image.exposed_ports, *(settings.exposed_ports or ()))
        }
        or None,
        stop_signal=settings.stop_signal or image.stop_signal,
        stop_timeout=image.stop_timeout if settings.stop_timeout is None else settings.stop_timeout,
        healthcheck=check,
        on_build=settings.on_build or list(image.on_build) or None,
    )


def with_protocol(text: str) -> str:
    return text if "/" in text else f"{text}/tcp"


def with_runtime(request: CreateRequest, runtimes: Collection[str] = ()) -> HostConfig:
    """Return the host config, with the request's top-level runtime if that is a known one.

    `runtimes`: those that the node's operator has added.
    """
    host = request.host_config
    known = request.runtime in (*BUILTIN_RUNTIMES, *runtimes)
    return replace(host, runtime=request.runtime) if known and not host.runtime else host


def normalized(host: HostConfig, defaults: ContainerDefaults, *, unified_cgroups: bool) -> HostConfig:
    """Return the host config as dockerd shows it, with the node's defaults for unset fields."""
    swap = host.memory_swap or 2 * host.memory
    return replace(
        host,
        network_mode="bridge" if host.network_mode in ("", "default") else host.network_mode,
        ipc_mode=host.ipc_mode or defaults.ipc_mode,
        cgroupns_mode=host.cgroupns_mode
        or defaults.cgroupns(privileged=host.privileged, unified=unified_cgroups),
        shm_size=host.shm_size or defaults.shm_size,
        memory_swap=swap,
        restart_policy=RestartPolicy("no") if not host.restart_policy.name else host.restart_policy,
        ulimits=_ulimits(host, defaults),
        log_config=_log(host.log_config, defaults.log),
        masked_paths=_paths(host, host.masked_paths, MASKED_PATHS),
        readonly_paths=_paths(host, host.readonly_paths, READONLY_PATHS),
    )


def _ulimits(host: HostConfig, defaults: ContainerDefaults) -> list[UlimitSetting] | None:
    own = tuple(Rlimit(name=each.name, soft=each.soft, hard=each.hard) for each in host.ulimits or ())
    ulimits = [UlimitSetting(each.name, each.hard, each.soft) for each in defaults.limits(own)]
    return ulimits or host.ulimits


def _log(asked: LogSettings, default: LogConfig) -> LogSettings:
    """The daemon's own driver when none is named, and its options where that driver is used."""
    driver = asked.type or default.driver
    options = default.options if driver == default.driver else {}
    return LogSettings(type=driver, config={**options, **asked.config})


def with_log_limit(host: HostConfig, *, whole: bool) -> HostConfig:
    """Return a normalized host config with the default log limit, unless it has its own. A `whole` log gets
    none instead."""
    log = LogConfig(host.log_config.type, host.log_config.config)
    log = (
        LogConfig(log.driver, log.options | {"max-size": "-1"}) if whole and unbounded(log) else bounded(log)
    )
    return replace(host, log_config=LogSettings(type=log.driver, config=log.options))


def warnings(request: CreateRequest) -> list[str]:
    """Return the warnings for a container that can be created nevertheless."""
    messages = []
    if request.host_config.oom_kill_disable and not request.host_config.memory:
        messages.append("OOM killer is disabled for the container, but no memory limit is set")
    published = request.host_config.publish_all_ports or request.host_config.port_bindings
    if published and request.host_config.network_mode == "host":
        messages.append("Published ports are discarded when using host network mode")
    ipc, network = request.host_config.ipc_mode, request.host_config.network_mode
    if request.host_config.shm_size and ipc.partition(":")[0] in ("host", "none", "container"):
        messages.append(
            f"ShmSize has no effect: with the IPC mode {ipc} a container has no /dev/shm of its own"
        )
    endpoints = (request.networking_config.endpoints_config or {}).values()
    addressed = request.mac_address or any(each and each.mac_address for each in endpoints)
    if addressed and network in ("host", "none"):
        messages.append(f"MacAddress has no effect: in the network {network} a container gets no interface")
    if request.host_config.storage_opt:
        messages.append("Storage options have no effect: a container's layer can't be limited in size")
    if request.volumes and request.host_config.volume_driver not in ("", "local"):
        messages.append("The volume driver has no effect on anonymous volumes: they are of the driver local")
    return messages


def node_warnings(request: CreateRequest, host: HostConfig, *, unified_cgroups: bool) -> list[str]:
    """Return the warnings for the settings that have no effect on this node. `host` is normalized."""
    messages = []
    if host.security_opt:
        messages += security.warnings(host.security_opt, has_apparmor=apparmor.supported())
    if request.runtime not in ("", host.runtime):
        messages.append(f"The runtime {request.runtime!r} is not used: name it in HostConfig.Runtime")
    if unified_cgroups and host.oom_kill_disable:
        messages.append("OomKillDisable is discarded: cgroup v2 has no such setting")
    if unified_cgroups and (host.memory_swappiness or 0) > 0:
        messages.append("Memory swappiness is discarded: cgroup v2 has no such setting")
    return messages


def _paths(host: HostConfig, given: list[str] | None, usual: list[str]) -> list[str] | None:
    if host.privileged:
        return given or None
    if security.parse(host.security_opt).unmasked:
        return []
    return list(usual) if given is None else given


def check(settings: Settings, host: HostConfig, cpus: int, runtimes: Collection[str] = ()) -> None:
    """Refuse settings that are invalid on a host with this many CPUs, or that Shoal does not support.

    `runtimes`: those that its operator has added.
    """
    if host.runtime not in ("", *BUILTIN_RUNTIMES, *runtimes):
        raise InvalidArgument(f"unknown or invalid runtime name: {host.runtime}")
    if settings.stop_timeout is not None and settings.stop_timeout < -1:
        raise InvalidArgument("the stop timeout must be -1 or more seconds")
    if host.ipc_mode not in IPC_MODES and not host.ipc_mode.startswith("container:"):
        raise InvalidArgument(f"invalid IPC mode: {host.ipc_mode}")
    check_settings(settings)
    check_host(host)
    if settings.healthcheck is not None:
        _check_intervals(settings.healthcheck)
    check_limits(host, cpus)
    if host.shm_size < 0:
        raise InvalidArgument("SHM size can not be less than 0")
    if host.isolation not in ("", "default"):
        raise NotImplementedHere("this version of Shoal does not offer isolation technologies")


def _check_intervals(health: HealthConfig) -> None:
    for name, word in (
        ("interval", "Interval"),
        ("timeout", "Timeout"),
        ("start_period", "StartPeriod"),
        ("start_interval", "StartInterval"),
    ):
        value = getattr(health, name) or 0
        if value and value < MILLISECOND:
            raise InvalidArgument(f"{word} in Healthcheck cannot be less than 1ms")


def _device_limits(host: HostConfig) -> tuple[DeviceLimit, ...]:
    weights = [DeviceLimit("weight", each.path, each.weight) for each in host.blkio_weight_device or ()]
    rates = [
        DeviceLimit(kind, each.path, each.rate)
        for kind in _RATES
        for each in getattr(host, f"blkio_device_{kind}") or ()
    ]
    return tuple(limit for limit in (*weights, *rates) if limit.value)


def check_limits(host: HostConfig, cpus: int) -> None:
    """Refuse limits that contradict one another or this machine's number of CPUs, in dockerd's words."""
    if 0 < host.memory < MIN_MEMORY:
        raise InvalidArgument("Minimum memory limit allowed is 6MB")
    if host.memory < 0 or host.memory_reservation < 0:
        raise InvalidArgument("a memory limit can't be negative")
    if host.memory and 0 < host.memory_swap < host.memory:
        raise InvalidArgument("Minimum memoryswap limit should be larger than memory limit, see usage")
    if not host.memory and host.memory_swap > 0:
        raise InvalidArgument("You should always set the Memory limit when using Memoryswap limit, see usage")
    if host.memory and host.memory_reservation > host.memory:
        raise InvalidArgument("Minimum memory limit can not be less than memory reservation limit, see usage")
    if host.memory_swappiness is not None and not -1 <= host.memory_swappiness <= 100:
        raise InvalidArgument(
            f"Invalid value: {host.memory_swappiness}, valid memory swappiness range is 0-100"
        )
    if host.cpu_shares < 0:
        raise InvalidArgument(f"invalid CPU shares ({host.cpu_shares}): value must be a positive integer")
    if host.nano_cpus and not 10**7 <= host.nano_cpus <= cpus * 10**9:
        raise InvalidArgument(
            f"range of CPUs is from 0.01 to {cpus}.00, as there are only {cpus} CPUs available"
        )
    for what, value in (("Period", host.cpu_period), ("Quota", host.cpu_quota)):
        if host.nano_cpus and value:
            raise InvalidArgument(f"Conflicting options: Nano CPUs and CPU {what} cannot both be set")
    if host.cpu_period and not 1000 <= host.cpu_period <= 1_000_000:
        raise InvalidArgument(
            "CPU cfs period can not be less than 1ms (i.e. 1000) or larger than 1s (i.e. 1000000)"
        )
    if 0 < host.cpu_quota < 1000:
        raise InvalidArgument("CPU cfs quota can not be less than 1ms (i.e. 1000)")
    if host.blkio_weight and not 10 <= host.blkio_weight <= 1000:
        raise InvalidArgument("Range of blkio weight is from 10 to 1000")
    for limit in _device_limits(host):
        if not limit.path.startswith("/"):
            raise InvalidArgument(f"bad format for path {limit.path!r}: name the device by its whole path")
        if limit.kind == "weight" and not 10 <= limit.value <= 1000:
            raise InvalidArgument(f"invalid weight for device {limit.path}: the range is from 10 to 1000")
        if limit.value < 0:
            raise InvalidArgument(f"invalid rate for device {limit.path}: it can't be negative")


def changed_limits(host: HostConfig, request: UpdateRequest) -> HostConfig:
    """Return the host config with an update's limits; 0 and "" leave a limit as it is, but 0 lifts
    that of processes."""
    names = (
        "cpu_shares", "memory", "nano_cpus", "blkio_weight", "cpu_period", "cpu_quota", "cpuset_cpus",
        "cpuset_mems", "memory_reservation", "memory_swap",
    )  # fmt: skip
    changed = {name: value for name in names if (value := getattr(request, name))}
    for name in ("pids_limit", "blkio_weight_device", *(f"blkio_device_{kind}" for kind in _RATES)):
        if (given := getattr(request, name)) is not None:  # 0 or an empty list lifts the limit
            changed[name] = given
    if host.nano_cpus and (changed.get("cpu_period") or changed.get("cpu_quota")):
        raise InvalidArgument(
            "Conflicting options: CPU Period cannot be updated as NanoCPUs has already been set"
        )
    if changed.get("memory") and "memory_swap" not in changed and host.memory_swap == 2 * host.memory:
        changed["memory_swap"] = 2 * changed["memory"]
    memory = changed.get("memory", 0)
    if memory and 0 < changed.get("memory_swap", host.memory_swap) < memory:
        raise InvalidArgument(
            "Memory limit should be smaller than already set memoryswap limit, update the memoryswap at the "
            "same time"
        )
    return replace(host, **changed)


def limits(host: HostConfig) -> ResourceLimits:
    """Return a host config's resource limits in the runtime's form."""
    swappiness = host.memory_swappiness
    return ResourceLimits(
        memory=host.memory,
        memory_reservation=host.memory_reservation,
        memory_swap=host.memory_swap,
        memory_swappiness=None if swappiness == -1 else swappiness,
        nano_cpus=host.nano_cpus,
        cpu_shares=host.cpu_shares,
        cpuset_cpus=host.cpuset_cpus,
        cpuset_mems=host.cpuset_mems,
        cpu_quota=max(0, host.cpu_quota),
        cpu_period=host.cpu_period,
        blkio_weight=host.blkio_weight,
        oom_kill_disable=host.oom_kill_disable,
        pids=max(0, host.pids_limit or 0),
        block_devices=_device_limits(host),
    )


def container_config(
    identifier: str,
    name: str,
    image: Image,
    record: Record,
    mounts: tuple[MountPoint, ...],
    created_at: int,
    usual_grace: int,
    ids: IdMap | None = None,
) -> ContainerConfig:
    """Return the container's runtime config without network and namespaces, which its start adds.

    Args:
        usual_grace: nanoseconds between stop signal and SIGKILL where nobody says.
        ids: of its user namespace, if it has one.
    """
    settings, host = record.settings, record.host
    options = security.parse(host.security_opt)
    grace = settings.stop_timeout
    return ContainerConfig(
        id=identifier,
        name=name,
        image_id=image.id,
        image_name=settings.image,
        layers=image.layers,
        args=(*words(settings.entrypoint), *words(settings.cmd)),
        env=tuple(text for text in settings.env or () if "=" in text),
        cwd=settings.working_dir or "/",
        user=settings.user,
        groups=tuple(host.group_add or ()),
        hostname=settings.hostname,
        domainname=settings.domainname,
        labels=settings.labels,
        tty=settings.tty,
        console_size=host.console_size,
        open_stdin=settings.open_stdin,
        stdin_once=settings.stdin_once,
        read_only=host.readonly_rootfs,
        mounts=mounts,
        stop_signal=settings.stop_signal,
        stop_grace_ns=usual_grace if grace is None else grace * SECOND,
        cap_add=tuple(host.cap_add or ()),
        cap_drop=tuple(host.cap_drop or ()),
        no_new_privileges=options.no_new_privileges,
        seccomp=options.seccomp,
        seccomp_profile=options.seccomp_profile,
        apparmor_profile=options.apparmor,
        despite_privileged=options.profiles if host.privileged else (),
        writable_cgroups=options.writable_cgroups,
        annotations=host.annotations or {},
        sysctls=host.sysctls or {},
        ulimits=tuple(Rlimit(name=u.name, soft=u.soft, hard=u.hard) for u in host.ulimits or ()),
        init=host.init,
        runtime=host.runtime,
        resources=limits(host),
        oom_score_adj=host.oom_score_adj,
        log=LogConfig(driver=host.log_config.type, options=host.log_config.config),
        shm_size=host.shm_size,
        has_shm=host.ipc_mode != "none",
        cgroup_parent=host.cgroup_parent,
        ids=ids,
        healthcheck=effective_check(
            image.config.healthcheck, settings.healthcheck, settings.shell or image.config.shell
        ),
        created_at=created_at,
        privileged=host.privileged,
        devices=tuple(
            Device(
                source=device.path_on_host,
                target=device.path_in_container or device.path_on_host,
                permissions=device.cgroup_permissions or "rwm",
            )
            for device in host.devices or ()
        ),
        device_rules=tuple(host.device_cgroup_rules or ()),
        masked_paths=tuple(host.masked_paths or ()),
        readonly_paths=tuple(host.readonly_paths or ()),
        record=encode(record),
    )


def _environment(own: list[str], image: ImageConfig) -> list[str]:
    """The user's variables, then those of the image that the user leaves alone; a bare name removes one."""
    named = {text.partition("=")[0] for text in own}
    inherited = [text for text in image.env if text.partition("=")[0] not in named]
    if "PATH" not in named and not any(text.startswith("PATH=") for text in inherited):
        inherited.append(DEFAULT_PATH)
    return own + inherited
