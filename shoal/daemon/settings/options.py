"""Declares every setting of shoald, and each of dockerd's that a daemon.json or unit may have.

Keys and flags are dockerd's. What Shoal has no use for is taken, and the log says so; what would be missed,
because it protects or limits something, is refused with the reason.
"""

from collections.abc import Callable
from dataclasses import dataclass
from typing import Any

from cluster.log_drivers import DRIVERS
from cluster.telemetry.logs import LEVELS
from cluster.values.quantities import size
from shoal.daemon.settings import userns_remap, values
from shoal.daemon.settings.kinds import (
    Anything,
    Entries,
    Kind,
    Number,
    Object,
    Pairs,
    Switch,
    Switches,
    Text,
    Texts,
    one_of,
)
from worker.disk import marks as disk_marks
from worker.images.distribution.credential_helpers import parse_grants, parse_helpers


@dataclass(frozen=True)
class Option:
    """An option declares one setting.

    Args:
        key: its name in the file.
        flag: its flag if that is not called as the key; None: the file alone has it.
        live: a changed value is used when the configuration is reloaded, not only after a restart.
        idle: why it changes nothing here.
        refused: why it can't be.
        said: the values of an idle or refused one that need a word; others say what Shoal does anyway.
    """

    key: str
    kind: Kind
    help: str = ""
    flag: str | None = ""
    short: str = ""
    live: bool = False
    idle: str = ""
    refused: str = ""
    said: Callable[[Any], bool] = bool

    @property
    def field(self) -> str:
        """Return the setting's field name in DaemonConfig."""
        return self.key.replace("-", "_")

    @property
    def flags(self) -> list[str]:
        """Return the setting's flags, the long one last; none if only the file has it."""
        if self.flag is None:
            return []
        return [*([f"-{self.short}"] if self.short else []), f"--{self.flag or self.key}"]


def _never(value: Any) -> bool:
    return False


def _off(value: Any) -> bool:
    return value is False


_DAEMON = (
    Option("hosts", Texts(), "Socket to serve the API on: unix://PATH or tcp://ADDRESS:PORT", "host", "H"),
    Option("data-root", Text(values.data_root), "Directory of persistent state"),
    Option("exec-root", Text(), "Directory of state that a reboot may lose"),
    Option(
        "docker-root",
        Text(),
        "Show volumes and JSON logs at this path as dockerd does, for tools that read /var/lib/docker",
    ),
    Option(
        "disk-cleanup-below",
        Text(disk_marks.checked),
        f"Free space below which a node cleans up: by default the smaller of {disk_marks.CLEANUP}; 0: never",
        live=True,
    ),
    Option(
        "disk-full-below",
        Text(disk_marks.checked),
        f"Free space below which a node takes no tasks: by default the smaller of {disk_marks.FULL}; 0: none",
        live=True,
    ),
    Option("pidfile", Text(), "Path of the daemon's PID file", short="p"),
    Option("debug", Switch(), "Log everything, as --log-level debug does", short="D", live=True),
    Option("log-level", Text(one_of(*LEVELS)), "Log level: the lowest severity to log", short="l", live=True),
    Option("log-format", Text(one_of("text", "json")), "Log format: text or json", live=True),
    Option("labels", Texts(values.label), "Label of this engine, NAME=VALUE", "label", live=True),
    Option(
        "node-generic-resources",
        Texts(values.resource),
        "Generic resource that this node offers to services: gpu=NAME, or ssd=4",
        "node-generic-resource",
        live=True,
    ),
    Option("group", Text(values.group), "Group whose members may use the unix sockets", short="G"),
    Option("tls", Switch(), "Serve TCP with TLS; implied by --tlsverify"),
    Option("tlsverify", Switch(), "Serve TCP with TLS, to clients with a certificate"),
    Option("tlscacert", Text(), "Trust client certificates signed by this CA only"),
    Option("tlscert", Text(), "The server's certificate"),
    Option("tlskey", Text(), "The server's key"),
    Option("require-token", Switch(), "Over TCP, ask for a user's token or certificate"),
    Option("allow-insecure-tcp", Switch(), "Serve TCP off loopback without TLS"),
    Option("metrics-addr", Text(values.metrics_address), "Serve metrics for Prometheus at ADDRESS:PORT"),
    Option(
        "metrics-container-labels",
        Texts(),
        "Container label that metrics show besides those of services and stacks; may have wildcards",
        "metrics-container-label",
    ),
    Option(
        "traces",
        Text(values.collector),
        "Send traces to the OTLP/HTTP collector at this URL; overrides OTEL_EXPORTER_OTLP_ENDPOINT",
    ),
    Option(
        "prometheus",
        Text(values.prometheus),
        "On managers: URL of the Prometheus server that autoscaling queries",
    ),
    Option(
        "election-timeout",
        Text(values.election_timeout),
        "On managers: wait at least this long for a silent leader, 350ms to 30s; slowness lengthens it to 4s",
    ),
    Option("web-page", Switch(), "Serve the web page at /ui/ on all `hosts`; `shoal web` needs no setting"),
    Option("audit-log", Text(values.audit_log), "Write the audit log to this file, or to `syslog`"),
    Option("manager-user", Text(values.account), "User, UID or UID:GID of the manager process"),
    Option("advertise-addr", Text(), "This node's new address in its cluster: IP, IP:PORT or interface"),
    Option("data-path-addr", Text(), "This node's new address for overlay traffic: IP or interface"),
)

_IMAGES = (
    Option(
        "insecure-registries",
        Texts(values.insecure_registry),
        "Registry or CIDR to use without verified TLS",
        "insecure-registry",
        live=True,
    ),
    Option(
        "registry-mirrors",
        Texts(values.mirror),
        "Mirror of the default registry",
        "registry-mirror",
        live=True,
    ),
    Option(
        "credential-helpers",
        Pairs(parse_helpers),
        "Program that gives this node its login for a registry: REGISTRY=NAME runs docker-credential-NAME",
        "credential-helper",
        live=True,
    ),
    Option(
        "credential-helper-stacks",
        Pairs(parse_grants),
        "Repositories that a team's stack may pull with the node's login: STACK=REGISTRY/PATH,…",
        "credential-helper-stack",
        live=True,
    ),
    Option(
        "image-port",
        Number(0, 65535),
        "TCP port for peer-to-peer image distribution, such as 7946; 0 turns it off",
    ),
    Option(
        "volume-port",
        Number(0, 65535),
        "TCP port for replicated volumes and cluster images; with 0, volumes pass through the leader and "
        "the node serves no images",
    ),
    Option("max-concurrent-downloads", Number(1), "Maximum number of layers to download at once", live=True),
    Option(
        "max-download-attempts",
        Number(1),
        "Maximum number of download attempts before a pull fails",
        live=True,
    ),
    Option(
        "builder",
        Object(values.build_cache, '{"gc": {"defaultKeepStorage": "20GB"}}'),
        "`gc` limits the build cache: `defaultKeepStorage`, or the largest `keepStorage` in `policy`",
        flag=None,
        live=True,
    ),
    Option("http-proxy", Text(), "Proxy for HTTP requests; overrides HTTP_PROXY"),
    Option("https-proxy", Text(), "Proxy for HTTPS requests; overrides HTTPS_PROXY"),
    Option("no-proxy", Text(), "Hosts to reach without a proxy, separated by commas"),
)

_CONTAINERS = (
    Option("cgroup-parent", Text(), "Parent cgroup of all containers"),
    Option(
        "memory-reserve",
        Text(size),
        "Memory that containers leave to the system and Shoal: by default 256M plus 5%, up to 1G; 0: none",
        live=True,
    ),
    Option("default-runtime", Text(), "OCI runtime: crun, runc, or one of your own", live=True),
    Option(
        "runtimes",
        Entries(values.RuntimeEntry, '{"path": "/usr/bin/runsc"}', values.runtimes, values.given_runtimes),
        "OCI runtime of your own, NAME=PATH",
        "add-runtime",
        live=True,
    ),
    Option("init-path", Text(), "Program that --init runs; by default tini or docker-init"),
    Option("log-driver", Text(one_of(*DRIVERS)), "Default log driver of containers", live=True),
    Option("log-opts", Pairs(), "Option of the default log driver, NAME=VALUE", "log-opt", live=True),
    Option("init", Switch(), "Run an init in containers by default", live=True),
    Option(
        "default-ulimits",
        Entries(values.Limit, '{"Soft": 1024, "Hard": 2048}', values.ulimits, values.given_ulimits),
        "Default ulimit of containers, NAME=SOFT[:HARD]",
        "default-ulimit",
        live=True,
    ),
    Option("default-shm-size", Text(size), "Size of containers' /dev/shm", live=True),
    Option(
        "default-stop-timeout", Number(), "Seconds between a container's stop signal and SIGKILL", live=True
    ),
    Option(
        "default-ipc-mode",
        Text(one_of("private", "shareable")),
        "IPC mode of containers: private or shareable",
        live=True,
    ),
    Option(
        "default-cgroupns-mode",
        Text(one_of("private", "host")),
        "Cgroup namespace of containers: private or host",
        live=True,
    ),
    Option(
        "no-new-privileges",
        Switch(),
        "Keep containers from gaining privileges, as by setuid files",
        live=True,
    ),
    Option(
        "seccomp-profile",
        Text(values.seccomp),
        "Seccomp profile of containers: a file, builtin or unconfined",
        live=True,
    ),
    Option(
        "userns-remap",
        Text(userns_remap.owner),
        "Run containers in a user namespace, with the subordinate ids of: default, USER[:GROUP] or UID[:GID]",
    ),
    Option("cdi-spec-dirs", Texts(), 'Directory of CDI device specs; "" for none', "cdi-spec-dir"),
    Option(
        "csi-drivers",
        Texts(values.csi_driver),
        "CSI driver for cluster volumes on this node: NAME=SOCKET, such as nfs=/run/csi/nfs.sock",
        "csi-driver",
    ),
)

_NETWORKS = (
    Option("iptables", Switch(), "Let containers' traffic through this host's firewall"),
    Option("ip-forward-no-drop", Switch(), "Route between this host's other links, too"),
    Option("network-shortcuts", Switch(), "Take packets of overlay networks past the bridges, by eBPF"),
    Option(
        "network-fast-path",
        Switch(),
        "Send and receive VXLAN by eBPF, past this host's IPsec and its rules for the VXLAN port",
    ),
    Option(
        "http-port",
        Number(0, 65535),
        "TCP port of the HTTP ingress on this node, whatever `shoal ingress` says; 0: none",
    ),
    Option("https-port", Number(0, 65535), "The same for HTTPS"),
    Option(
        "acme-directory",
        Text(values.acme_directory),
        "On managers: letsencrypt, letsencrypt-staging or an ACME directory's URL; you agree to its terms",
    ),
    Option("acme-email", Text(), "On managers: contact email address for the ACME account"),
    Option("acme-ca", Text(), "On managers: file with the CA certificates of a private ACME server"),
    Option("dns", Texts(values.ip_address), "DNS server of containers", live=True),
    Option("dns-search", Texts(values.word), "Search domain of containers", live=True),
    Option("dns-opts", Texts(values.word), "Resolver option of containers", "dns-opt", live=True),
    Option(
        "host-gateway-ips",
        Texts(values.ip_address),
        "IP address that host-gateway resolves to in --add-host",
        "host-gateway-ip",
        live=True,
    ),
    Option(
        "default-address-pools",
        Entries(
            values.PoolEntry,
            '{"base": "10.200.0.0/16", "size": 24}',
            values.pools,
            values.given_pools,
            named=False,
        ),
        "Address pool for new networks, such as base=10.200.0.0/16,size=24",
        "default-address-pool",
        live=True,
    ),
    Option(
        "default-network-opts",
        Entries(
            dict[str, str],
            '{"com.docker.network.driver.mtu": "1400"}',
            dict,
            values.given_network_options,
            folded=False,
        ),
        "Option of new networks, DRIVER=NAME=VALUE",
        "default-network-opt",
        live=True,
    ),
    Option(
        "bridge", Text(values.bridge), "none: containers that name no network have only loopback", short="b"
    ),
    Option("bip", Text(values.interface4), "Address and subnet of the default bridge, as 192.168.5.1/24"),
    Option("bip6", Text(values.interface6), "IPv6 address and subnet of the default bridge"),
    Option("fixed-cidr", Text(values.subnet4), "IPv4 subnet for containers on the default bridge"),
    Option("fixed-cidr-v6", Text(values.subnet6), "IPv6 subnet for containers on the default bridge"),
    Option(
        "default-gateway",
        Text(values.ip_address4),
        "IPv4 default gateway of containers on the default bridge",
    ),
    Option(
        "default-gateway-v6",
        Text(values.ip_address6),
        "IPv6 default gateway of containers on the default bridge",
    ),
    Option("ipv6", Switch(), "Enable IPv6 on the default bridge"),
    Option("mtu", Number(68, 65535), "MTU of the default bridge"),
    Option("icc", Switch(), "Let containers on the default bridge reach each other"),
    Option("ip", Text(values.ip_address4), "Default host address of ports published on the default bridge"),
    Option("ip-masq", Switch(), "Masquerade (NAT) the traffic of containers on the default bridge"),
    Option(
        "swarm-default-advertise-addr",
        Text(),
        "Default address or interface that `swarm init` and `join` advertise",
        live=True,
    ),
)

GROUPS = {"Daemon": _DAEMON, "Images": _IMAGES, "Containers": _CONTAINERS, "Networks": _NETWORKS}
HONOURED = tuple(option for group in GROUPS.values() for option in group)
"""These settings have an effect; DaemonConfig has a field for each."""

_NO_PROXY = "published ports are reached at loopback without a proxy"
_NO_CONTAINERD = "Shoal runs containers without containerd"
_OLD = "dockerd ignores it, too"
_OWN_STATE = "a swarm's managers keep its state themselves"

IDLE = (
    Option("live-restore", Switch(), said=_off, idle="containers always go on when shoald stops"),
    Option("shutdown-timeout", Number(-1), idle="no container stops when shoald does"),
    Option("userland-proxy", Switch(), idle=_NO_PROXY),
    Option("userland-proxy-path", Text(), idle=_NO_PROXY),
    Option("experimental", Switch(), idle="Shoal hides no feature behind it"),
    Option(
        "features",
        Switches(),
        flag="feature",
        said=values.other_features,
        idle="Shoal does not have these parts of dockerd",
    ),
    Option(
        "storage-driver",
        Text(),
        short="s",
        said=lambda value: value not in ("", "overlay2", "overlayfs"),
        idle="images and containers always use the kernel's overlayfs",
    ),
    Option(
        "exec-opts", Texts(values.runtime_option), flag="exec-opt", idle="Shoal makes control groups itself"
    ),
    Option(
        "firewall-backend",
        Text(one_of("iptables", "nftables")),
        said=lambda value: value != "nftables",
        idle="Shoal uses nftables, which works beside iptables",
    ),
    Option("ip6tables", Switch(), said=_off, idle="the setting iptables is for IPv6, too"),
    Option("ip-forward", Switch(), said=_off, idle="containers' networks need it, so shoald turns it on"),
    Option(
        "storage-opts",
        Texts(values.storage_option),
        flag="storage-opt",
        idle="it is for a storage driver that Shoal does not have",
    ),
    Option("max-concurrent-uploads", Number(1), said=_never, idle="layers are pushed one after another"),
    Option("containerd", Text(), idle=_NO_CONTAINERD),
    Option("containerd-namespace", Text(), idle=_NO_CONTAINERD),
    Option("containerd-plugins-namespace", Text(), idle=_NO_CONTAINERD),
    Option("cri-containerd", Switch(), idle=_NO_CONTAINERD),
    Option("network-control-plane-mtu", Number(), idle="nodes use TCP, which finds the MTU by itself"),
    Option("network-diagnostic-port", Number(), idle="`shoal network trace` looks into networks instead"),
    Option("raw-logs", Switch(), idle="the log has whole time stamps and no colours anyway"),
    Option("allow-nondistributable-artifacts", Texts(), idle=_OLD),
    Option("deprecated-key-path", Text(), flag=None, idle=_OLD),
    Option("disable-legacy-registry", Switch(), flag=None, idle=_OLD),
    Option("cluster-store", Text(), flag=None, idle=_OWN_STATE),
    Option("cluster-store-opts", Anything(), flag=None, idle=_OWN_STATE),
    Option("cluster-advertise", Text(), flag=None, idle=_OWN_STATE),
    Option("api-cors-header", Text(), flag=None, idle="web pages of other sites can't use the API"),
    Option(
        "oom-score-adjust", Number(-1000, 1000), flag=None, idle="write OOMScoreAdjust= to the unit instead"
    ),
)
"""These settings are accepted and have no effect."""

REFUSED = (
    Option(
        "authorization-plugins",
        Texts(),
        flag="authorization-plugin",
        refused="Shoal has no plugins: whoever may use the API may do everything",
    ),
    Option(
        "selinux-enabled",
        Switch(),
        said=lambda value: value and values.SELINUX.exists(),
        refused="containers get no SELinux label by themselves here; services may name one",
    ),
    Option(
        "nri-opts", Anything(), said=values.enables_nri, refused="Shoal has no plugins that change containers"
    ),
    Option(
        "allow-direct-routing",
        Switch(),
        refused="give a network the gateway mode routed to have its containers reached at their addresses",
    ),
    Option(
        "bridge-accept-fwmark",
        Text(),
        refused="name the links that may reach a network's containers in its option trusted_host_interfaces",
    ),
    Option("graph", Text(), flag=None, refused="it is called data-root"),
    Option("rootless", Switch(), refused="shoald needs root for networks and mounts"),
    Option("cpu-rt-period", Number(), refused="containers have no real-time limits here"),
    Option("cpu-rt-runtime", Number(), refused="containers have no real-time limits here"),
)
"""These settings are refused, because Shoal lacks what they ask for."""

OPTIONS = (*HONOURED, *IDLE, *REFUSED)
