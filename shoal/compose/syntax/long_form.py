"""The long form of a Compose file, which `docker stack config` shows: its keys, and the type of each.

`reading.record` reads a key by the reader in its annotation, or else by its type. Every key may be missing.
"""

from pathlib import Path
from typing import Annotated, Literal, TypedDict, TypeVar

from cluster.extensions.container import ALL
from cluster.extensions.depends_on import CONDITIONS
from cluster.spec import AppArmorOptions, SeccompOptions, SELinuxContext
from cluster.values.addresses import address
from shoal.compose.syntax import reading
from shoal.compose.syntax.node import ComposeError, Node

_T = TypeVar("_T")
Kept = Annotated[_T, reading.KEPT]
Special = Annotated[_T, None]
"""No file has such a key, unless its section gives it a reader."""
Count = Annotated[int, reading.count]
Duration = Annotated[str, reading.duration]
OneOrMore = Annotated[list[str], reading.one_or_more]
Word = Annotated[str, reading.word]
PayloadPart = Literal["secrets", "configs"]

MOUNT_TYPES = ("volume", "bind", "tmpfs", "image", "cluster", "npipe")
GPU_VENDORS = {"nvidia": "nvidia.com", "amd": "amd.com"}
"""Drivers whose GPUs have names of their own."""
_CAPABILITIES = ("gpu", "nvidia", "amd", "compute", "compat32", "graphics", "utility", "video", "display")
_MAX_PORT = 65535


# --- deploy -----------------------------------------------------------------------------------------------


def _pause(node: Node) -> str:
    return "" if (length := reading.duration(node)) == "0s" else length


class LongUpdate(TypedDict, total=False):
    """`update_config` or `rollback_config`."""

    parallelism: Kept[Count]
    delay: Annotated[str, _pause]
    failure_action: str
    monitor: Annotated[str, _pause]
    max_failure_ratio: Annotated[float, reading.ratio]
    order: Annotated[str, reading.choice("stop-first", "start-first")]


class LongRestart(TypedDict, total=False):
    condition: str
    delay: Duration
    max_attempts: Kept[Count]
    window: Duration


class _Preference(TypedDict, total=False):
    spread: str


class LongPlacement(TypedDict, total=False):
    constraints: list[str]
    preferences: list[_Preference]
    max_replicas_per_node: Count


class LongRequest(TypedDict, total=False):
    """A request for GPUs, or for a driver's devices by name."""

    capabilities: Annotated[list[str], lambda node: reading.items(node, reading.choice(*_CAPABILITIES))]
    count: Kept[Annotated[int | str, lambda node: ALL if node.value == ALL else reading.count(node)]]
    device_ids: list[str]
    driver: Annotated[str, reading.choice("cdi", *GPU_VENDORS)]
    options: None


class _Discrete(TypedDict, total=False):
    kind: str
    value: Kept[Count]


class _Generic(TypedDict, total=False):
    discrete_resource_spec: _Discrete


class _Amounts(TypedDict, total=False):
    cpus: Annotated[str, reading.cpus]
    memory: Annotated[str, reading.size]


class LongLimits(_Amounts, total=False):
    pids: int


class _Reservations(_Amounts, total=False):
    generic_resources: list[_Generic]
    devices: list[LongRequest]


class LongResources(TypedDict, total=False):
    limits: Kept[LongLimits]
    reservations: Kept[_Reservations]
    swap_bytes: Special[int]
    memory_swappiness: Special[int]


class LongDeploy(TypedDict, total=False):
    mode: Annotated[str, reading.choice("replicated", "global", "replicated-job", "global-job")]
    replicas: Kept[Count]
    labels: dict[str, str]
    update_config: Kept[LongUpdate]
    rollback_config: Kept[LongUpdate]
    restart_policy: Kept[LongRestart]
    placement: LongPlacement
    resources: LongResources
    endpoint_mode: str


# --- mounts, ports, and the other parts of a service ------------------------------------------------------


class LongBind(TypedDict, total=False):
    """A bind's options. A stack ignores those that a project's translation turns into the last four."""

    propagation: str
    create_host_path: Kept[Annotated[bool, reading.ignored]]
    selinux: Annotated[str, reading.ignored]
    recursive: Special[str]
    create_mountpoint: Special[bool]
    non_recursive: Special[bool]
    read_only_non_recursive: Special[bool]
    read_only_force_recursive: Special[bool]


class _ImageOptions(TypedDict, total=False):
    subpath: str


class LongVolumeOptions(_ImageOptions, total=False):
    """The options of a volume's mount."""

    nocopy: bool


class _TmpfsOptions(TypedDict, total=False):
    size: Annotated[int, lambda node: int(reading.size(node))]
    mode: Annotated[int, reading.file_mode]


class LongMount(TypedDict, total=False):
    """An item of a service's `volumes`. A project's has its `place`, and a bind's `path` on this machine."""

    type: Annotated[str, reading.choice(*MOUNT_TYPES)]
    source: str
    target: str
    read_only: bool
    consistency: str
    bind: Kept[LongBind]
    volume: Kept[LongVolumeOptions]
    tmpfs: Kept[_TmpfsOptions]
    image: Kept[_ImageOptions]
    cluster: Kept[Annotated[object, lambda node: reading.section(node, {})]]
    place: Special[Node]
    path: Special[Path]


def _port(node: Node) -> int:
    if (number := reading.count(node)) > _MAX_PORT:
        raise ComposeError(node, f"{number} is no port: the last is {_MAX_PORT}")
    return number


class LongPort(TypedDict, total=False):
    """One port; a range has become several."""

    target: Annotated[int, _port]
    published: Annotated[int, _port]
    protocol: str
    mode: str
    name: str
    app_protocol: str
    host_ip: Annotated[str, lambda node: str(reading.located(node, address))]


class LongAttachment(TypedDict, total=False):
    """How a service joins a network."""

    aliases: list[str]
    driver_opts: dict[str, str]
    gw_priority: Special[int]
    ipv4_address: str
    ipv6_address: str
    priority: Annotated[int, reading.ignored]


class LongReference(TypedDict, total=False):
    """How a service gets a secret or config."""

    source: str
    target: str
    uid: Word
    gid: Word
    mode: Kept[Annotated[int, reading.file_mode]]


class LongDependency(TypedDict, total=False):
    """What a service waits for of another."""

    condition: Annotated[str, reading.choice(*CONDITIONS)]
    restart: bool
    required: Kept[bool]


class LongHook(TypedDict, total=False):
    """An item of `post_start` or `pre_stop`."""

    command: Annotated[list[str], reading.command]
    user: str
    privileged: bool
    working_dir: str
    environment: dict[str, str | None]


def _test(node: Node) -> list[str]:
    return reading.strings(node) if isinstance(node.value, list) else ["CMD-SHELL", reading.text(node)]


class _Health(TypedDict, total=False):
    test: Annotated[list[str], _test]
    interval: Duration
    timeout: Duration
    start_period: Duration
    start_interval: Duration
    retries: Kept[Count]
    disable: bool


class _Logging(TypedDict, total=False):
    driver: str
    options: dict[str, str]


class _Credentials(TypedDict, total=False):
    config: str
    file: str
    registry: str


class _Privileges(TypedDict, total=False):
    no_new_privileges: bool
    seccomp: SeccompOptions | None
    app_armor: AppArmorOptions
    selinux_context: SELinuxContext


# --- services ---------------------------------------------------------------------------------------------


class IgnoredKeys(TypedDict, total=False):
    """A stack warns of these keys of a service; a project translates them."""

    build: Special[object]
    cgroup_parent: str
    container_name: str
    domainname: str
    expose: list[str]
    external_links: list[str]
    links: list[str]
    mac_address: str
    network_mode: str
    platform: Annotated[str, reading.ignored]
    pull_policy: Annotated[str, reading.ignored]
    security_opt: list[str]
    userns_mode: str


_Extensions = TypedDict(
    "_Extensions", {"x-shoal": Special[dict[str, str | None]], "x-shoal-ready": Special[object]}, total=False
)


class LongService(IgnoredKeys, _Extensions, total=False):
    cap_add: list[str]
    cap_drop: list[str]
    cgroup: str
    cgroupns_mode: str
    command: Annotated[list[str], reading.command]
    configs: Special[list[LongReference]]
    credential_spec: _Credentials
    depends_on: Special[list[str] | dict[str, LongDependency]]
    deploy: LongDeploy
    devices: Special[list[str]]
    dns: OneOrMore
    dns_opt: OneOrMore
    dns_search: OneOrMore
    entrypoint: Annotated[list[str], reading.command]
    env_file: Special[list[str]]
    environment: dict[str, str | None]
    extra_hosts: Special[list[str]]
    gpus: Special[str | list[LongRequest]]
    group_add: list[str]
    healthcheck: Kept[_Health]
    hostname: str
    image: str
    init: Kept[bool]
    ipc: str
    isolation: str
    labels: dict[str, str]
    logging: Kept[_Logging]
    networks: Special[dict[str, LongAttachment | None]]
    oom_score_adj: int
    pid: str
    ports: Special[list[LongPort]]
    post_start: Special[list[LongHook]]
    pre_stop: Special[list[LongHook]]
    privileged: bool
    profiles: OneOrMore
    read_only: bool
    restart: str
    secrets: Special[list[LongReference]]
    shm_size: Word
    stdin_open: bool
    stop_grace_period: Kept[Duration]
    stop_signal: str
    sysctls: dict[str, str]
    tmpfs: OneOrMore
    tty: bool
    ulimits: Special[dict[str, int | dict[str, int]]]
    user: str
    volumes: Special[list[LongMount]]
    working_dir: str
    # Only a project has these, until it is translated:
    attach: Special[bool]
    cpu_period: Special[int]
    cpu_quota: Special[int]
    cpu_shares: Special[int]
    cpus: Special[str]
    cpuset: Special[str]
    develop: Special[bool]
    device_cgroup_rules: Special[list[str]]
    mem_limit: Special[int]
    mem_reservation: Special[int]
    mem_swappiness: Kept[Special[int]]
    memswap_limit: Special[int]
    pids_limit: Special[int]
    pull_refresh_after: Special[str]
    runtime: Special[str]
    scale: Kept[Special[int]]
    volumes_from: Special[list[str]]
    # Its translation adds these:
    privileges: Special[_Privileges]
    resolve: Special[str]
    starts_again: Special[bool]
    restart_unset: Special[bool]
    host_paths: Special[list[str]]


# --- the other parts of a file ----------------------------------------------------------------------------


class Resource(TypedDict, total=False):
    """What networks, volumes, secrets and configs have in common."""

    name: str
    external: Special[bool | dict[str, str]]
    driver: str
    driver_opts: dict[str, str]
    labels: dict[str, str]


class _Pool(TypedDict, total=False):
    subnet: str
    gateway: str
    ip_range: str
    aux_addresses: dict[str, str]


class _Ipam(TypedDict, total=False):
    driver: str
    config: list[_Pool]
    options: dict[str, str]


class LongNetwork(Resource, total=False):
    ipam: _Ipam
    internal: bool
    attachable: bool
    enable_ipv6: bool
    enable_ipv4: Kept[bool]


class LongCommand(TypedDict, total=False):
    command: Special[str | list[str]]


_OfCluster = TypedDict("_OfCluster", {"x-cluster-spec": Annotated[object, reading.plain]}, total=False)
_OfSecret = TypedDict("_OfSecret", {"x-shoal": Special[LongCommand]}, total=False)


class LongVolume(Resource, _OfCluster):
    """A volume."""


class LongPayload(Resource, _OfSecret, total=False):
    file: Special[str]
    content: Kept[str]
    environment: str
    template_driver: str


class LongFile(TypedDict, total=False):
    """A whole file, or several that are merged."""

    version: Special[str]
    name: str
    services: Special[dict[str, LongService]]
    networks: Special[dict[str, LongNetwork]]
    volumes: Special[dict[str, LongVolume]]
    secrets: Special[dict[str, LongPayload]]
    configs: Special[dict[str, LongPayload]]
