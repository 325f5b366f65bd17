"""These structs hold a container's config and state. Both are stored as JSON."""

import hashlib
from collections.abc import Callable, Iterable, Mapping
from enum import StrEnum
from pathlib import Path
from typing import Any

import msgspec

from cluster.defaults import STOP_GRACE_PERIOD
from worker.model.edits import Edits
from worker.model.id_map import IdMap

DEFAULT_PATH = "PATH=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin"
"""Containers get this PATH if neither the image nor the user sets one."""
DEFAULT_SHM_SIZE = 64 << 20


class Struct(msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True):
    """All runtime records derive from this immutable struct."""


class MountKind(StrEnum):
    """The runtime makes these kinds of mounts."""

    BIND = "bind"
    VOLUME = "volume"
    TMPFS = "tmpfs"
    IMAGE = "image"


class MountPoint(Struct, frozen=True):
    """A mount point is a resolved mount: for bind and volume, `source` is a path on this node.

    `subpath` is what of the volume or image is mounted. `options_of_volume` are those of the driver `local`:
    the file system to mount on the volume's directory first. For images: their id and layers, lowest first.
    """

    kind: MountKind
    target: str
    source: Path | None = None
    volume_name: str = ""
    driver: str = ""
    read_only: bool = False
    propagation: str = ""  # private, rprivate, shared, rshared, slave, rslave; empty: rprivate
    recursive: bool = True  # bind what is mounted below the source too
    read_only_recursive: bool = True  # with read_only: also what is mounted below the source
    copy_up: bool = False  # fill an empty volume from what the image has at `target`
    size_bytes: int = 0  # tmpfs: 0 for no limit
    mode: int = 0  # tmpfs: permission bits, 0 for 1777
    options: tuple[str, ...] = ()  # more options, such as "noexec"
    subpath: str = ""
    options_of_volume: dict[str, str] = {}
    image_id: str = ""
    layers: tuple[Path, ...] = ()
    folders: tuple[str, ...] = ()  # relative paths in it that stand for volumes of the image


class InMemoryFile(Struct, frozen=True):
    """A secret or config is a file that touches no disk of this node, unless it is a `seed` or `private`.
    `data` is not stored."""

    target: str
    data: bytes = b""
    uid: int = 0
    gid: int = 0
    mode: int = 0o444
    seed: bool = False  # it is copied into the volume around it, and not mounted
    private: bool = False  # a writable copy on disk is mounted

    @property
    def copy_name(self) -> str:
        """Return the name of the writable copy. A successor finds it, whatever other files it has."""
        return hashlib.sha256(self.target.encode(errors="surrogateescape")).hexdigest()

    bound: bool = False  # it is a project's bound file, and neither of those


class Rlimit(Struct, frozen=True):
    """An rlimit has a `name` as in `docker --ulimit` (nofile); -1 is unlimited."""

    name: str
    soft: int
    hard: int


class Device(Struct, frozen=True):
    """A device node of the host appears in the container; `permissions` are of r, w, m."""

    source: str
    target: str
    permissions: str = "rwm"


class DeviceLimit(Struct, frozen=True):
    """This limits one block device. `kind` is weight, read_bps, write_bps, read_iops or write_iops."""

    kind: str
    path: str
    value: int


class ResourceLimits(Struct, frozen=True):
    """These limit a container; 0 is no limit. `memory_swap` includes memory (-1: no limit, 0: twice it)."""

    memory: int = 0
    memory_reservation: int = 0
    memory_swap: int = 0
    memory_swappiness: int | None = None
    nano_cpus: int = 0
    cpu_shares: int = 0
    cpuset_cpus: str = ""
    cpuset_mems: str = ""
    cpu_quota: int = 0  # microseconds in each period; in place of nano_cpus
    cpu_period: int = 0
    blkio_weight: int = 0
    oom_kill_disable: bool = False
    pids: int = 0
    block_devices: tuple[DeviceLimit, ...] = ()


class LogConfig(Struct, frozen=True):
    """This names a log driver (`json-file`, `local`, `syslog`, …; empty: the node's) and its options."""

    driver: str = "json-file"
    options: dict[str, str] = {}


class HealthCheck(Struct, frozen=True):
    """A health check has all defaults applied; durations are in ns. Without `test` there is no check."""

    test: tuple[str, ...] = ()
    interval: int = 30_000_000_000
    timeout: int = 30_000_000_000
    retries: int = 3
    start_period: int = 0
    start_interval: int = 5_000_000_000
    shell: tuple[str, ...] = ("/bin/sh", "-c")
    """This shell runs the test of `CMD-SHELL`."""


class SeccompMode(StrEnum):
    """The mode says which seccomp profile applies."""

    DEFAULT = "default"
    UNCONFINED = "unconfined"
    CUSTOM = "custom"


class ContainerConfig(Struct, frozen=True):
    """The config defines a container. Everything is resolved: no image defaults are left to apply.

    `layers` are unpacked image layers, lowest first. `netns` is None for the host's network, else the path
    of a network namespace (driver `none`: an empty one). `args` is entrypoint and command. `namespaces` are
    those that are not the container's own: kind (pid, ipc, uts, cgroup) → "host" or a namespace's path; "" is
    its own cgroup namespace, which on cgroup v1 it has only then.
    `record` belongs to whoever made the container; the runtime keeps it, no more.
    """

    id: str
    args: tuple[str, ...]
    layers: tuple[Path, ...]
    name: str = ""
    image_id: str = ""
    image_name: str = ""
    env: tuple[str, ...] = ()
    cwd: str = "/"
    user: str = ""
    groups: tuple[str, ...] = ()
    hostname: str = ""
    domainname: str = ""
    labels: dict[str, str] = {}
    tty: bool = False
    console_size: tuple[int, int] = (0, 0)
    """The terminal starts with these rows and columns; 0 keeps its default."""
    open_stdin: bool = False
    stdin_once: bool = False
    read_only: bool = False
    mounts: tuple[MountPoint, ...] = ()
    netns: Path | None = None
    resolv_conf: str = ""
    hosts: str = ""
    stop_signal: str = ""
    stop_grace_ns: int = STOP_GRACE_PERIOD
    cap_add: tuple[str, ...] = ()
    cap_drop: tuple[str, ...] = ()
    no_new_privileges: bool | None = False  # None, here and below: as the node does by default
    seccomp: SeccompMode | None = SeccompMode.DEFAULT
    seccomp_profile: str = ""  # JSON, with SeccompMode.CUSTOM
    apparmor_profile: str = ""  # empty: Docker's default where the node has AppArmor; or "unconfined"
    selinux: dict[str, str] = {}  # user, role, type, level: what is asked for
    sysctls: dict[str, str] = {}
    ulimits: tuple[Rlimit, ...] = ()
    init: bool | None = False
    resources: ResourceLimits = ResourceLimits()
    oom_score_adj: int = 0
    log: LogConfig = LogConfig()
    files: tuple[InMemoryFile, ...] = ()
    shm_size: int = DEFAULT_SHM_SIZE  # bytes; 0: as the node does by default
    healthcheck: HealthCheck | None = None
    created_at: int = 0
    runtime: str = ""  # the OCI runtime's name; "": as the node does by default
    privileged: bool = False
    despite_privileged: tuple[str, ...] = ()
    """The user chose these profiles ("seccomp", "apparmor"), so they confine a privileged container, too."""
    writable_cgroups: bool | None = None  # None: only if it is privileged
    has_shm: bool = True
    annotations: dict[str, str] = {}  # for the OCI runtime
    devices: tuple[Device, ...] = ()
    device_rules: tuple[str, ...] = ()  # "c 1:3 rwm", of control groups
    edits: Edits = Edits()
    """CDI devices added these edits at the last start."""
    namespaces: dict[str, str] = {}
    masked_paths: tuple[str, ...] | None = None  # None: the usual ones
    readonly_paths: tuple[str, ...] | None = None
    cgroup_parent: str = ""  # as asked for; "": the group of all containers
    volatile: bool = False
    """The container is removed after a power loss, so its writable layer is never synced."""
    build_step: bool = False
    """The container runs a step of a build, which has no /.dockerenv, as with BuildKit."""
    secret_env: str = ""
    """This file in memory has more variables, as a JSON list. No record has their values."""
    secret_variables: tuple[str, ...] = ()
    """The runtime moves these (NAME=VALUE) into a file `secret_env` when it creates the container."""
    ids: IdMap | None = None
    """The container's user namespace has this id map; None: it is in the host's."""
    record: str = ""
    kept_files: str = ""
    """A task's successor takes over the files with this id, so the records must survive a power cut."""
    network_of: str = ""
    """The container is in the sandbox of the container with this id, and shares its hosts and resolv.conf."""


def may_change_routes(cap_add: Iterable[str], *, privileged: bool) -> bool:
    """Return whether a container with these privileges may change the routes of its network namespace."""
    return privileged or any(each.upper().removeprefix("CAP_") in ("ALL", "NET_ADMIN") for each in cap_add)


class ContainerStatus(StrEnum):
    """The Engine API names a container's state with these words."""

    CREATED = "created"
    RUNNING = "running"
    PAUSED = "paused"
    EXITED = "exited"
    DEAD = "dead"


class HealthStatus(StrEnum):
    """The Engine API names a container's health with these words."""

    NONE = "none"
    STARTING = "starting"
    HEALTHY = "healthy"
    UNHEALTHY = "unhealthy"


class HealthProbe(Struct, frozen=True):
    """This is one probe's result; times are Unix ns. `exit_code` -1: it could not run or timed out."""

    start: int
    end: int
    exit_code: int
    output: str


class Health(Struct, frozen=True):
    """Health holds a container's health status and its last probes, oldest first."""

    status: HealthStatus = HealthStatus.NONE
    failing_streak: int = 0
    log: tuple[HealthProbe, ...] = ()
    early: bool = False
    """Only a probe ahead of Docker's schedule has succeeded, which does not end the start period."""


class ProcessIdentity(Struct, frozen=True):
    """This identifies a process beyond doubt, since a pid alone is reused."""

    pid: int
    start_time: int  # clock ticks since boot (proc(5), field 22)
    boot_id: str


class ContainerState(Struct, frozen=True):
    """This is a container's current state. Times are in ns since the epoch, 0 for never."""

    status: ContainerStatus = ContainerStatus.CREATED
    pid: int = 0
    exit_code: int = 0
    oom_killed: bool = False
    started_at: int = 0
    finished_at: int = 0
    error: str = ""
    health: Health = Health()
    restarts: int = 0
    process: ProcessIdentity | None = None
    lost: bool = False  # its last exit came with that of its monitor and the daemon, as in a power loss
    node_out_of_memory: bool = False  # its OOM kill was for the node's shortage, not at its own limit

    @property
    def running(self) -> bool:
        """Return whether the container's processes exist (also when paused)."""
        return self.status in (ContainerStatus.RUNNING, ContainerStatus.PAUSED)


class ExecResult(Struct, frozen=True):
    """This is an exec's result. `output` is stdout and stderr interleaved, cut at the limit."""

    exit_code: int
    output: bytes
    timed_out: bool = False
    truncated: bool = False


def _encode(value: object) -> object:
    if isinstance(value, Path):
        return str(value)
    raise NotImplementedError(f"{type(value).__name__} in a container record")


def _decode(kind: type, value: object) -> object:
    if kind is Path:
        return Path(str(value))
    raise NotImplementedError(f"{kind.__name__} in a container record")


_encoder = msgspec.json.Encoder(enc_hook=_encode)
_config_decoder = msgspec.json.Decoder(ContainerConfig, dec_hook=_decode)
_state_decoder = msgspec.json.Decoder(ContainerState, dec_hook=_decode)

encode_record: Callable[[Any], bytes] = _encoder.encode
decode_state: Callable[[bytes], ContainerState] = _state_decoder.decode


EventSink = Callable[[str, ContainerConfig, Mapping[str, str]], None]
"""A callback receives a container event: Docker's action, the config, and attributes."""


def without_data(config: ContainerConfig) -> ContainerConfig:
    """Return the config as it is kept and stored: without secret variables and in-memory files' data."""
    bare = tuple(msgspec.structs.replace(file, data=b"") for file in config.files)
    return msgspec.structs.replace(config, files=bare, secret_variables=())


def encode_config(config: ContainerConfig) -> bytes:
    """Encode a config for storage, without the data of its in-memory files."""
    return _encoder.encode(without_data(config))


def decode_config(data: bytes) -> ContainerConfig:
    """Decode a stored config."""
    return _config_decoder.decode(data)
