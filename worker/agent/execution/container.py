"""Pure functions translate a task into its container's configuration."""

import base64
from collections.abc import Sequence
from pathlib import Path

from msgspec.structs import replace

from cluster.extensions.container import ContainerOptions, container_options
from cluster.objects import Record, Task
from cluster.quotas.task_limits import task_limits
from cluster.rbac import owner_label
from cluster.spec import ContainerSpec, Mount, Privileges, VolumeOptions
from cluster.spec.effective import stop_grace_period
from cluster.spec.generic_resources import environment as resource_variables
from cluster.values.container_ids import container_id
from cluster.values.linux import MAX_HOSTNAME
from worker.agent.execution.node_access import Access
from worker.agent.execution.template import Template
from worker.agent.executor import TaskRejected
from worker.health import effective_check
from worker.images.model import Image
from worker.images.oci.config import ImageConfig
from worker.model.container import (
    DEFAULT_PATH,
    ContainerConfig,
    Device,
    InMemoryFile,
    LogConfig,
    MountPoint,
    ResourceLimits,
    Rlimit,
    SeccompMode,
)
from worker.model.task_ids import RUN_BY_LABEL, TASK_LABEL
from worker.runtime.security.apparmor import UNCONFINED


class NetworkFiles(Record, frozen=True):
    """The network plane gives a container its namespace's path and the contents of two files."""

    netns: str = ""  # empty: the host's network
    resolv_conf: str = ""
    hosts: str = ""
    hostname: str = ""  # the name in `hosts`; on the host's network, the host's own


def container_config(
    task: Task,
    image: Image,
    network: NetworkFiles,
    mounts: Sequence[MountPoint],
    files: Sequence[InMemoryFile],
    template: Template,
    access: Access,
    created_at: int,
) -> ContainerConfig:
    """Return the configuration of a task's container. Raises TaskRejected when the spec can't be run."""
    spec = task.spec.container_spec or ContainerSpec()
    options = access.options
    identifier = container_id(task.id)
    privileges = spec.privileges
    seccomp = privileges.seccomp if privileges else None
    armor = privileges.app_armor if privileges else None
    args = arguments(spec, image.config)
    if not args:
        raise TaskRejected(f"no command specified: neither the service nor image {spec.image} names one")
    return ContainerConfig(
        id=identifier,
        name=task.name,
        image_id=image.id,
        image_name=spec.image,
        layers=image.layers,
        args=args,
        env=(
            *environment(spec, image.config, template),
            *(f"{name}={value}" for name, value in resource_variables(task.generic_resources).items()),
        ),
        cwd=spec.dir or image.config.working_dir or "/",
        user=spec.user or image.config.user,
        groups=tuple(spec.groups or ()),
        hostname=network.hostname or hostname(spec, template, identifier),
        labels={**image.config.labels, **(spec.labels or {}), **task_labels(task)},
        tty=spec.tty,
        console_size=task.one_off.window if task.one_off else (0, 0),
        open_stdin=spec.open_stdin,
        stdin_once=task.one_off is not None,
        read_only=spec.read_only,
        mounts=tuple(mounts),
        netns=Path(network.netns) if network.netns else None,
        resolv_conf=network.resolv_conf,
        hosts=network.hosts,
        stop_signal=spec.stop_signal or image.config.stop_signal,
        stop_grace_ns=stop_grace_period(spec),
        cap_add=tuple(spec.capability_add or ()),
        cap_drop=tuple(spec.capability_drop or ()),
        no_new_privileges=(privileges and privileges.no_new_privileges) or None,
        seccomp=SeccompMode(seccomp.mode) if seccomp and seccomp.mode else None,
        seccomp_profile=_decoded(seccomp.profile) if seccomp and seccomp.profile else "",
        apparmor_profile=UNCONFINED if armor and armor.mode == "disabled" else "",
        selinux=_selinux(privileges),
        sysctls=spec.sysctls or {},
        ulimits=tuple(Rlimit(name=u.name, soft=u.soft, hard=u.hard) for u in spec.ulimits or ()),
        init=spec.init,
        resources=resources(task),
        oom_score_adj=spec.oom_score_adj,
        log=log_config(task),
        shm_size=options.shm_size,
        privileged=options.privileged,
        despite_privileged=("seccomp",) if options.privileged and seccomp and seccomp.profile else (),
        namespaces=_namespaces(options),
        devices=tuple(Device(**each._asdict()) for each in options.paths),
        device_rules=options.device_cgroup_rule,
        edits=access.edits,
        files=tuple(files),
        healthcheck=effective_check(image.config.healthcheck, spec.healthcheck, image.config.shell),
        created_at=created_at,
    )


def arguments(spec: ContainerSpec, image: ImageConfig) -> tuple[str, ...]:
    """Return entrypoint and command. The spec's entrypoint drops the image's command, as in dockerd."""
    if spec.command:
        return (*spec.command, *(spec.args or ()))
    return (*image.entrypoint, *(spec.args or image.cmd))


def own_environment(spec: ContainerSpec, template: Template) -> dict[str, str | None]:
    """Return the spec's variables with templates expanded; None for a bare name, which unsets it."""
    variables: dict[str, str | None] = {}
    for text in spec.env or ():
        name, separator, value = text.partition("=")
        variables[name] = template.expand(value) if separator else None
    return variables


def environment(spec: ContainerSpec, image: ImageConfig, template: Template) -> tuple[str, ...]:
    """Return the image's environment variables, overridden by the spec's."""
    variables: dict[str, str | None] = {}
    for text in (DEFAULT_PATH, *image.env):
        name, _, value = text.partition("=")
        variables[name] = value
    variables |= own_environment(spec, template)
    return tuple(f"{name}={value}" for name, value in variables.items() if value is not None)


def hostname(spec: ContainerSpec, template: Template, identifier: str, kept: str = "") -> str:
    """Return the host name: the spec's, the `kept` one, or the short container id. Raises TaskRejected."""
    name = template.expand(spec.hostname) if spec.hostname else kept or identifier[:12]
    if len(name.encode()) > MAX_HOSTNAME:
        raise TaskRejected(f"invalid hostname {name!r}: it may have {MAX_HOSTNAME} bytes at most")
    return name


def filled_mount(mount: Mount, template: Template) -> Mount:
    """Return the mount with templates expanded in its source, target, volume labels and driver options."""
    volume = mount.volume_options
    if volume is not None:
        driver = volume.driver_config
        if driver is not None:
            driver = replace(driver, options=template.expand_all(driver.options))
        volume = replace(volume, labels=template.expand_all(volume.labels), driver_config=driver)
    source, target = template.expand(mount.source), template.expand(mount.target)
    return replace(mount, source=source, target=target, volume_options=volume)


def with_owner(mount: Mount, task: Task) -> Mount:
    """Add the label that keeps a mount's volume owned by its stack after the service is removed."""
    label = owner_label(mount.source, task.service_labels) if mount.type == "volume" else {}
    if not label:
        return mount
    options = mount.volume_options or VolumeOptions()
    return replace(mount, volume_options=replace(options, labels=label | (options.labels or {})))


def extra_hosts(spec: ContainerSpec) -> tuple[str, ...]:
    """Convert the spec's hosts ("ADDRESS NAME ALIAS") to one "NAME:ADDRESS" for each name."""
    entries = []
    for entry in spec.hosts or ():
        address, *names = entry.split()
        entries += [f"{name}:{address}" for name in names]
    return tuple(entries)


def task_labels(task: Task) -> dict[str, str]:
    """Return the labels by which clients find the containers of a service."""
    return {
        "com.docker.swarm.node.id": task.node_id,
        "com.docker.swarm.service.id": task.service_id,
        "com.docker.swarm.service.name": task.service_name,
        "com.docker.swarm.task": "",
        TASK_LABEL: task.id,
        "com.docker.swarm.task.name": task.name,
        **({RUN_BY_LABEL: task.one_off.user} if task.one_off else {}),
    }


def resources(task: Task) -> ResourceLimits:
    """Return a task's resource limits in the runtime's form."""
    requirements = task.spec.resources
    limits, options = task_limits(task), container_options(task.service_labels)
    reservations = requirements.reservations if requirements else None
    memory = limits.memory_bytes
    reserved = reservations.memory_bytes if reservations else 0
    swap = requirements.swap_bytes if requirements else None
    swappiness = requirements.memory_swappiness if requirements else None
    return ResourceLimits(
        memory=memory,
        memory_reservation=min(reserved, memory) if memory else reserved,
        memory_swap=0 if swap is None else -1 if swap < 0 else memory + swap,
        memory_swappiness=None if swappiness == -1 else swappiness,  # -1: as the node does
        nano_cpus=limits.nano_cpus,
        cpu_shares=options.cpu_shares,
        cpuset_cpus=options.cpuset_cpus,
        pids=max(0, limits.pids),
    )


def log_config(task: Task) -> LogConfig:
    """Return the task's log driver, or else the cluster's default, or else the node's."""
    if task.one_off is not None and not task.one_off.for_restore:  # see worker/containers/lost_output.py
        return LogConfig("local", {"max-size": "5m", "max-file": "2", "compress": "false"})
    driver = task.spec.log_driver or task.log_driver
    if driver is None:
        return LogConfig(driver="")
    return LogConfig(driver=driver.name, options=driver.options or {})


def _namespaces(options: ContainerOptions) -> dict[str, str]:
    """Those that are not left to the node's defaults."""
    asked = {"ipc": options.ipc, "pid": options.pid, "cgroup": options.cgroupns}
    modes = {kind: "host" for kind, whose in asked.items() if whose == "host"}
    return {"cgroup": "", **modes} if options.cgroupns == "private" else modes


def _selinux(privileges: Privileges | None) -> dict[str, str]:
    context = privileges.selinux_context if privileges else None
    if context is None or context.disable:
        return {}
    parts = {"user": context.user, "role": context.role, "type": context.type, "level": context.level}
    return {part: value for part, value in parts.items() if value}


def _decoded(profile: str) -> str:
    return base64.b64decode(profile).decode()
