"""What lets a service's containers take hold of the nodes they run on: for administrators only.

Whoever may have one of these can become root on a node, or read what only root may.
"""

import re
from collections.abc import Iterator, Mapping

from msgspec.structs import replace

from cluster.container_options import said, stored_options
from cluster.following import DRIVER
from cluster.network_drivers import HOST
from cluster.objects import Network
from cluster.spec import ContainerSpec, DriverConfig, Mount, Privileges, ServiceSpec
from manager.store import View

_REMOTE = ("nfs", "nfs4")
_EXPORT = re.compile(r"(\[[0-9A-Fa-f:.]+\]|[\w.-]*):/.*", re.ASCII)
_NFS_OPTIONS = frozenset({
    "defaults", "ro", "rw", "suid", "nosuid", "dev", "nodev", "exec", "noexec", "sync", "async", "dirsync",
    "atime", "noatime", "diratime", "nodiratime", "relatime", "norelatime", "strictatime", "nostrictatime",
    "addr", "clientaddr", "port", "proto", "tcp", "udp", "rdma", "nconnect", "max_connect", "sec", "xprtsec",
    "mountaddr", "mounthost", "mountport", "mountproto", "mountvers", "resvport", "noresvport",
    "vers", "nfsvers", "minorversion", "v3", "v4", "v4.0", "v4.1", "v4.2",
    "hard", "soft", "softerr", "softreval", "nosoftreval", "intr", "nointr", "timeo", "retrans", "retry",
    "bg", "fg", "rsize", "wsize", "bsize", "namlen", "lock", "nolock", "local_lock", "acl", "noacl",
    "ac", "noac", "acregmin", "acregmax", "acdirmin", "acdirmax", "actimeo", "cto", "nocto", "lookupcache",
    "rdirplus", "nordirplus", "sharecache", "nosharecache", "fsc", "nofsc", "posix", "noposix", "write",
    "migration", "nomigration", "trunkdiscovery", "notrunkdiscovery", "sloppy",
})  # fmt: skip
"""The options of mount(8) and nfs(5) that leave a mount one of NFS. With `bind` the kernel ignores the type,
and mounts the node's folder that `device` names."""
_REPLICATED_OPTIONS = frozenset({"copies", "every", "max-age", "storage"})
"""The options of the driver shoal that name nothing on a node."""
_INSIDE = ("volume", "tmpfs", "image")
_DEFAULT = ("", "default")


def node_power(view: View, spec: ServiceSpec) -> list[str]:
    """What the service asks for that gives power over its nodes, in words."""
    template = spec.task_template
    return [
        *([] if template.container_spec is None else _of_container(template.container_spec)),
        *stored_options(spec.labels).power(),
        *_of_log(template.log_driver),
        *(
            "the network host"
            for attachment in (*(template.networks or ()), *(spec.networks or ()))
            if _is_host(view, attachment.target)
        ),
        *([f"the runtime {template.runtime}"] if template.runtime not in ("", "container") else []),
    ]


def same_power(old: ServiceSpec, new: ServiceSpec) -> bool:
    """Whether the containers of both are the same, so that one may be scaled or moved by who could not make
    it."""
    return _containers(old) == _containers(new)


def _containers(spec: ServiceSpec) -> ServiceSpec:
    template = spec.task_template
    kept = replace(
        type(template)(),
        container_spec=template.container_spec,
        networks=template.networks,
        log_driver=template.log_driver,
        runtime=template.runtime,
    )
    return replace(ServiceSpec(), labels=said(spec.labels), task_template=kept, networks=spec.networks)


def _of_container(container: ContainerSpec) -> Iterator[str]:
    for mount in container.mounts or ():
        yield from _of_mount(mount)
    if container.capability_add:
        yield f"the capabilities {', '.join(container.capability_add)}"
    if container.oom_score_adj < 0:
        yield "an OOM score below 0"
    yield from _of_privileges(container.privileges or Privileges())


def _of_mount(mount: Mount) -> Iterator[str]:
    if mount.type not in _INSIDE:
        yield f"{mount.source} of the node"
    driver = mount.volume_options.driver_config if mount.volume_options else None
    options = (driver.options if driver else None) or {}
    replicated = driver is not None and driver.name == DRIVER and options.keys() <= _REPLICATED_OPTIONS
    if options and not replicated and not _is_nfs(options):
        yield f"driver options for the volume {mount.source or mount.target}"


def _is_nfs(options: Mapping[str, str]) -> bool:
    """Whether a volume's options mount a server's export, and so name nothing on the node.

    The node fills in templates later. One in `o` could become any option; one in the export's path is a path.
    """
    words = options.get("o", "")
    return (
        options.get("type", "") in _REMOTE
        and _EXPORT.fullmatch(options.get("device", "")) is not None
        and "{{" not in words
        and all(word.partition("=")[0] in _NFS_OPTIONS for word in words.split(",") if word)
    )


def _of_privileges(privileges: Privileges) -> Iterator[str]:
    if privileges.seccomp is not None and privileges.seccomp.mode not in _DEFAULT:
        yield "a seccomp filter of its own"
    if privileges.app_armor is not None and privileges.app_armor.mode not in _DEFAULT:
        yield "no AppArmor profile"
    if privileges.selinux_context is not None:
        yield "SELinux labels"
    if privileges.credential_spec is not None:
        yield "a credential spec"


def _of_log(driver: DriverConfig | None) -> Iterator[str]:
    """A driver speaks from the node: to its unix sockets, and with its files."""
    for name, value in ((driver.options if driver else None) or {}).items():
        if value.strip().lower().startswith("unix") or "-tls-" in name:
            yield f"the log option {name}"


def _is_host(view: View, target: str) -> bool:
    network = view.get(Network, target) or view.by_name(Network, target)
    return network is not None and network.driver == HOST
