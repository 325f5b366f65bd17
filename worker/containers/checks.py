"""Validates the settings of a new container, with dockerd's messages."""

import re

from cluster.errors import InvalidArgument
from cluster.validation.mounts import check_options_belong
from cluster.values.addresses import is_ip
from cluster.values.linux import capability
from cluster.values.ports import container_port
from worker.containers.request import HostConfig, Resources, Settings
from worker.model.id_map import HOST_NETWORK

_CPUS = re.compile(r"\d{1,6}(-\d{1,6})?(,\d{1,6}(-\d{1,6})?)*", re.ASCII)
_HOST_GATEWAY = "host-gateway"


def check_settings(settings: Settings) -> None:
    """Validate a container's Config. Raises InvalidArgument."""
    if settings.working_dir and not settings.working_dir.startswith("/"):
        raise InvalidArgument(
            f"the working directory '{settings.working_dir}' is invalid, it needs to be an absolute path"
        )
    check_variables(settings.env or ())
    for port in settings.exposed_ports or {}:
        container_port(port)
    if settings.healthcheck is not None and (settings.healthcheck.retries or 0) < 0:
        raise InvalidArgument("Retries in Healthcheck cannot be negative")


def check_variables(env: list[str] | tuple[str, ...]) -> None:
    """Require a name for every environment variable. Raises InvalidArgument."""
    for text in env:
        if not text.partition("=")[0]:
            raise InvalidArgument(f"invalid environment variable: {text}")


def check_host(host: HostConfig) -> None:
    """Validate a container's HostConfig. Raises InvalidArgument."""
    for what, mode, known in (
        ("PID mode", host.pid_mode, ("", "host")),
        ("UTS mode", host.uts_mode, ("", "host")),
        ("cgroup namespace mode", host.cgroupns_mode, ("", "private", "host")),
    ):
        of_another = what == "PID mode" and mode.removeprefix("container:") not in ("", mode)
        if mode not in known and not of_another:
            raise InvalidArgument(f"invalid {what}: {mode}")
    for field, names in (("CapAdd", host.cap_add), ("CapDrop", host.cap_drop)):
        for name in names or ():
            if capability(name) is None:
                full = name.upper() if name.upper().startswith("CAP_") else f"CAP_{name.upper()}"
                raise InvalidArgument(f'invalid {field}: unknown capability: "{full}"')
    if not -1000 <= host.oom_score_adj <= 1000:
        raise InvalidArgument(f"Invalid value {host.oom_score_adj}, range for oom score adj is [-1000, 1000]")
    for mount in host.mounts or ():
        check_options_belong(mount)
    for server in host.dns or ():
        if not is_ip(server):
            raise InvalidArgument(f"{server} is not an ip address")
    for entry in host.extra_hosts or ():
        name, _, address = entry.partition(":")
        if not name or not address:
            raise InvalidArgument(f'bad format for add-host: "{entry}"')
        if address != _HOST_GATEWAY and not is_ip(address):
            raise InvalidArgument(f'invalid IP address in add-host: "{address}"')


def check_user_namespace(host: HostConfig, *, remapped: bool) -> None:
    """Refuse options that a user namespace rules out. `remapped`: containers get one by default.

    Raises InvalidArgument.
    """
    if host.userns_mode not in ("", "host"):
        raise InvalidArgument(f"invalid userns mode: {host.userns_mode}")
    if not remapped or host.userns_mode == "host":
        return
    if host.privileged:
        raise InvalidArgument(
            "privileged mode is incompatible with user namespaces.  You must run the container in the host "
            "namespace when running privileged mode"
        )
    if host.network_mode == "host":
        raise InvalidArgument(HOST_NETWORK)
    if host.pid_mode == "host":
        raise InvalidArgument("cannot share the host PID namespace when user namespaces are enabled")


def check_cpus(resources: Resources, available: frozenset[int]) -> None:
    """Validate the cpuset's syntax, and that its CPUs exist. Raises InvalidArgument."""
    for word, text in (("cpus", resources.cpuset_cpus), ("mems", resources.cpuset_mems)):
        if text and not _CPUS.fullmatch(text):
            raise InvalidArgument(f"Invalid value {text} for cpuset {word}: invalid format: {text}")
    asked = resources.cpuset_cpus
    if available and any(int(number) not in available for number in re.findall(r"\d+", asked)):
        there = f"{min(available)}-{max(available)}"
        raise InvalidArgument(f"Requested CPUs are not available - requested {asked}, available: {there}")
