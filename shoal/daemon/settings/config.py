"""Holds shoald's effective settings, from the command line and daemon.json, under dockerd's names."""

import hashlib
from pathlib import Path
from typing import Any
from urllib.parse import parse_qs, urlsplit

import msgspec

from cluster.defaults import API_PORT, API_TLS_PORT
from cluster.errors import InvalidArgument
from cluster.objects import User
from cluster.rbac import role_named
from cluster.validation.user import check_user
from cluster.values.addresses import ip_or_none
from netplane.networks.pool import Pool
from shoal.daemon.settings.values import GROUP
from worker.containers.devices import cdi
from worker.model.container import DEFAULT_SHM_SIZE, Rlimit
from worker.runtime.defaults import Seccomp
from worker.runtime.spawn import OCIProgram

DEFAULT_HOST = "unix:///var/run/docker.sock"
DEFAULT_CONFIG_FILE = Path("/etc/shoal/daemon.json")


class DaemonConfig(msgspec.Struct, frozen=True, kw_only=True):
    """The configuration has every setting with an effect, and its default. options.py describes them."""

    hosts: tuple[str, ...] = ()
    data_root: str = "/var/lib/shoal"
    exec_root: str = "/run/shoal"
    pidfile: str = "/run/shoald.pid"
    debug: bool = False
    log_level: str = "info"
    log_format: str = "text"
    labels: tuple[str, ...] = ()
    group: str = GROUP
    insecure_registries: tuple[str, ...] = ()
    registry_mirrors: tuple[str, ...] = ()
    credential_helpers: dict[str, str] = {}
    credential_helper_stacks: dict[str, str] = {}
    tls: bool = False
    tlsverify: bool = False
    tlscacert: str = "/etc/shoal/ca.pem"
    tlscert: str = "/etc/shoal/cert.pem"
    tlskey: str = "/etc/shoal/key.pem"
    require_token: bool = False
    allow_insecure_tcp: bool = False
    cgroup_parent: str = ""
    default_runtime: str = "crun"
    runtimes: dict[str, OCIProgram] = {}
    docker_root: str = ""
    disk_cleanup_below: str = ""
    disk_full_below: str = ""
    init_path: str = ""
    manager_user: str = ""
    advertise_addr: str = ""
    data_path_addr: str = ""
    log_driver: str = "json-file"
    log_opts: dict[str, str] = {}
    init: bool = False
    default_ulimits: tuple[Rlimit, ...] = ()
    default_shm_size: int = DEFAULT_SHM_SIZE
    default_stop_timeout: int = 10
    default_ipc_mode: str = "private"
    default_cgroupns_mode: str = ""
    no_new_privileges: bool = False
    seccomp_profile: Seccomp = Seccomp()
    userns_remap: str = ""
    cdi_spec_dirs: tuple[str, ...] = cdi.FOLDERS
    csi_drivers: tuple[tuple[str, str], ...] = ()
    """Each entry has a driver's name and socket."""
    node_generic_resources: tuple[str, ...] = ()
    metrics_addr: str = ""
    metrics_container_labels: tuple[str, ...] = ()
    traces: str = ""
    prometheus: str = ""
    audit_log: str = ""
    web_page: bool = False
    image_port: int = 0
    volume_port: int = 7946
    http_port: int | None = None
    https_port: int | None = None
    acme_directory: str = ""
    acme_email: str = ""
    acme_ca: str = ""
    max_concurrent_downloads: int = 3
    max_download_attempts: int = 5
    builder: int = 0
    """This is the build cache's size in bytes; 0 means a tenth of the disk, -1 no limit."""
    http_proxy: str = ""
    https_proxy: str = ""
    no_proxy: str = ""
    iptables: bool = True
    ip_forward_no_drop: bool = False
    network_shortcuts: bool = True
    network_fast_path: bool = False
    dns: tuple[str, ...] = ()
    dns_search: tuple[str, ...] = ()
    dns_opts: tuple[str, ...] = ()
    host_gateway_ips: tuple[str, ...] = ()
    default_address_pools: tuple[Pool, ...] = ()
    default_network_opts: dict[str, dict[str, str]] = {}
    bip: str = ""
    bip6: str = ""
    bridge: str = ""
    fixed_cidr: str = ""
    fixed_cidr_v6: str = ""
    default_gateway: str = ""
    default_gateway_v6: str = ""
    ipv6: bool = False
    mtu: int = 1500
    icc: bool = True
    ip: str = ""
    ip_masq: bool = True
    swarm_default_advertise_addr: str = ""
    idle: dict[str, str] = {}
    """This maps each given setting that has no effect to the reason."""
    election_timeout: int = 0
    """This is in ns; 0 means the built-in one."""
    memory_reserve: int | None = None
    """This is in bytes; None means a share of the machine's memory, and 0 no reserve."""

    @property
    def level(self) -> str:
        """Return the effective log level."""
        return "debug" if self.debug else self.log_level

    @property
    def container_cgroup(self) -> str:
        """Return the parent cgroup of containers. By default each data root has its own, because a starting
        daemon ends the unknown containers that it finds there."""
        digest = hashlib.sha256(str(Path(self.data_root).absolute()).encode()).hexdigest()
        return self.cgroup_parent or f"/shoal/{digest[:12]}"

    @property
    def engine_labels(self) -> dict[str, str]:
        """Return the labels as a mapping; `key` alone is a key with an empty value."""
        return {key: value for key, _, value in (text.partition("=") for text in self.labels)}


class Listener(msgspec.Struct, frozen=True):
    """A listener is one address of the API: a unix socket, or TCP with or without TLS."""

    path: str = ""
    address: str = ""
    port: int = 0
    tls: bool = False
    role: str = ""
    """Every client of the listener has this role; with "", clients without credentials have all rights."""
    stacks: tuple[str, ...] = ()

    def __str__(self) -> str:
        return f"unix://{self.path}" if self.path else f"tcp://{self.address}:{self.port}"


def listeners(config: DaemonConfig) -> list[Listener]:
    """Return the addresses where the API listens.

    TCP that asks for no certificate is root for everyone who can reach it, so it is refused unless it is on
    loopback or explicitly allowed.
    """
    return list(dict.fromkeys(listener(host, config) for host in config.hosts or (DEFAULT_HOST,)))


def api_ports(config: DaemonConfig) -> set[int]:
    """Return the TCP ports where the API listens."""
    return {each.port for each in listeners(config) if each.port}


def listener(host: str, config: DaemonConfig) -> Listener:
    """Parse one entry of the setting `hosts`. Raises InvalidArgument."""
    parts = urlsplit(host if "://" in host else f"tcp://{host}")
    if parts.scheme == "fd":  # as in dockerd's unit: the socket that systemd would open for it
        parts = urlsplit(DEFAULT_HOST)
    if parts.scheme == "unix":
        path = parts.netloc + parts.path
        if not path:
            raise InvalidArgument(f"invalid host {host!r}: a unix socket needs a path, as unix:///run/x.sock")
        if len(path.encode()) > 107:
            raise InvalidArgument(f"invalid host {host!r}: a unix socket's path may have 107 bytes at most")
        return Listener(path=path, **_role(host, parts.query))
    if parts.scheme != "tcp":
        raise InvalidArgument(f"invalid host {host!r}: use unix://PATH or tcp://ADDRESS:PORT")
    tls = config.tls or config.tlsverify
    try:
        port = parts.port or (API_TLS_PORT if tls else API_PORT)
    except ValueError as error:
        raise InvalidArgument(f"invalid host {host!r}: {error}") from error
    address = parts.hostname or "127.0.0.1"
    asked = config.tlsverify or (tls and config.require_token)
    if not asked and not config.allow_insecure_tcp and not _loopback(address):
        lacking = "asking clients for a certificate" if tls else "TLS"
        raise InvalidArgument(
            f"refusing to serve the API on {host} without {lacking}: whoever reaches it is root on this "
            "machine. Add --tlsverify with --tlscacert, --tlscert and --tlskey, bind to 127.0.0.1, or, on a "
            "network that nobody else can reach, pass --allow-insecure-tcp"
        )
    return Listener(address=address, port=port, tls=tls, **_role(host, parts.query))


def _role(host: str, query: str) -> dict[str, Any]:
    """What stands behind the `?` of a host: the role of whoever uses the socket. Raises InvalidArgument."""
    given = parse_qs(query, keep_blank_values=True)
    if unknown := given.keys() - {"role", "stack"}:
        raise InvalidArgument(
            f"invalid host {host!r}: {min(unknown)} is unknown, expected role=… and stack=…"
        )
    if not given:
        return {}
    role, stacks = role_named(given.get("role", ["viewer"])[-1]), tuple(given.get("stack", ()))
    check_user(User(name="socket", role=role, stacks=stacks))
    return {"role": role, "stacks": stacks}


def _loopback(address: str) -> bool:
    ip = ip_or_none(address)
    return address == "localhost" if ip is None else ip.is_loopback
