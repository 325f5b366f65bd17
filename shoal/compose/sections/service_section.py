"""Read a service of a Compose file into the long form that `docker stack config` shows."""

import os
import re
from collections.abc import Callable, Mapping
from contextlib import suppress
from pathlib import Path

from cluster.errors import InvalidArgument
from cluster.extensions.depends_on import CONDITIONS
from cluster.values import env_file
from shoal.compose.sections import (
    container_options,
    deploy_section,
    extensions,
    hooks,
    mounts,
    networks,
    payloads,
    ports,
)
from shoal.compose.syntax import reading
from shoal.compose.syntax.node import ComposeError, Node, Remarks
from shoal.compose.syntax.reading import Config

IGNORED: dict[str, reading.Reader] = {
    "build": lambda node: _build(node),
    "cgroup_parent": reading.text,
    "container_name": reading.text,
    "domainname": reading.text,
    "expose": reading.strings,
    "external_links": reading.strings,
    "links": reading.strings,
    "mac_address": reading.text,
    "network_mode": reading.text,
    "platform": reading.ignored,
    "pull_policy": reading.ignored,
    "security_opt": reading.strings,
    "userns_mode": reading.text,
}
"""What a cluster's services have not, as in docker's stacks: told with a warning."""


def _refused(advice: str) -> reading.Reader:
    def read(node: Node) -> None:
        raise ComposeError(node, f"this is not supported in a stack: {advice}")

    return read


BEFORE_START = (
    "make each step a service of its own, and wait for it in depends_on with the condition "
    "service_completed_successfully"
)
_LIMITS = "write deploy.resources.limits"
_REFUSED = {
    "extends": _refused("name several files with -c"),
    "volumes_from": _refused("name the same volume in both services"),
    "volume_driver": _refused("write the driver under volumes at the top"),
    "cpus": _refused(f"{_LIMITS}.cpus"),
    "cpu_quota": _refused(f"{_LIMITS}.cpus"),
    "cpu_shares": _refused(f"{_LIMITS}.cpus"),
    "cpuset": _refused(f"{_LIMITS}.cpus"),
    "mem_limit": _refused(f"{_LIMITS}.memory"),
    "memswap_limit": _refused(f"{_LIMITS}.memory"),
    "mem_reservation": _refused("write deploy.resources.reservations.memory"),
    "pids_limit": _refused(f"{_LIMITS}.pids"),
    "scale": _refused("write deploy.replicas"),
    "pre_start": _refused(BEFORE_START),
}


def _build(node: Node) -> Config:
    if isinstance(node.value, str):
        return {"context": reading.text(node)}
    known: dict[str, reading.Reader] = {
        "context": reading.text,
        "dockerfile": reading.text,
        "args": reading.pairs,
        "labels": reading.labels,
        "cache_from": reading.one_or_more,
        "extra_hosts": _hosts,
        "network": reading.text,
        "target": reading.text,
    }
    others = dict.fromkeys(reading.mapping(node).keys() - known.keys(), reading.ignored)
    return reading.section(node, {**known, **others})


def _test(node: Node) -> list[str]:
    return reading.strings(node) if isinstance(node.value, list) else ["CMD-SHELL", reading.text(node)]


def _health(node: Node) -> Config:
    return reading.section(node, _HEALTH, ("retries",))


_HEALTH: dict[str, reading.Reader] = {
    "test": _test,
    "interval": reading.duration,
    "timeout": reading.duration,
    "start_period": reading.duration,
    "start_interval": reading.duration,
    "retries": reading.count,
    "disable": reading.truth,
}


def _hosts(node: Node) -> list[str]:
    """`NAME:ADDRESS`, an IPv6 address without brackets."""
    if isinstance(node.value, list):
        return reading.items(node, _host)
    several = reading.entries(node, reading.one_or_more)
    return [f"{name}:{address}" for name in sorted(several) for address in several[name]]


def _host(item: Node) -> str:
    text = reading.text(item)
    name, separator, address = text.partition("=" if "=" in text else ":")
    if not separator or not name or not address:
        raise ComposeError(item, f"{text!r} is no host: write NAME:ADDRESS")
    return f"{name}:{address.removeprefix('[').removesuffix(']')}"


def _ulimit(node: Node) -> int | Config:
    if not isinstance(node.value, dict):
        return reading.integer(node)
    found = reading.section(node, {"soft": reading.integer, "hard": reading.integer}, ("soft", "hard"))
    if len(found) < 2:
        raise ComposeError(node, "a ulimit needs soft and hard, or one number for both")
    return found


def _depends_on(node: Node) -> list[str] | Config:
    """Names, or what is waited for of each."""
    if isinstance(node.value, list):
        return reading.strings(node)
    known: dict[str, reading.Reader] = {
        "condition": reading.choice(*CONDITIONS),
        "restart": reading.truth,
        "required": reading.truth,
    }
    return reading.entries(node, lambda item: reading.section(item, known, ("required",)))


SERVICE: dict[str, reading.Reader] = {
    **IGNORED,
    **_REFUSED,
    "cap_add": reading.strings,
    "cap_drop": reading.strings,
    "cgroup": reading.text,
    "cgroupns_mode": reading.text,
    "command": reading.command,
    "configs": payloads.read_references,
    "credential_spec": lambda node: reading.section(
        node, dict.fromkeys(("config", "file", "registry"), reading.text)
    ),
    "depends_on": _depends_on,
    "deploy": deploy_section.read,
    "devices": container_options.read_devices,
    "dns": reading.one_or_more,
    "dns_opt": reading.one_or_more,
    "dns_search": reading.one_or_more,
    "entrypoint": reading.command,
    "environment": reading.pairs,
    "extra_hosts": _hosts,
    "gpus": container_options.read_gpus,
    "group_add": reading.strings,
    "healthcheck": _health,
    "hostname": reading.text,
    "image": reading.text,
    "init": reading.truth,
    "ipc": reading.text,
    "isolation": reading.text,
    "labels": reading.labels,
    "logging": lambda node: reading.section(node, {"driver": reading.text, "options": reading.labels}),
    "networks": networks.read_attachments,
    "oom_score_adj": reading.integer,
    "pid": reading.text,
    "ports": ports.read,
    **dict.fromkeys(hooks.KEYS, hooks.read_hooks),
    "privileged": reading.truth,
    "profiles": reading.one_or_more,
    "read_only": reading.truth,
    "restart": reading.text,
    "secrets": payloads.read_references,
    "shm_size": reading.word,
    "stdin_open": reading.truth,
    "stop_grace_period": reading.duration,
    "stop_signal": reading.text,
    "sysctls": reading.labels,
    "tmpfs": reading.one_or_more,
    "tty": reading.truth,
    "ulimits": lambda node: reading.entries(node, _ulimit),
    "user": reading.text,
    "working_dir": reading.text,
    reading.X_SHOAL: extensions.read,
}
FIELDS = (*SERVICE, "env_file", "volumes")
KEPT = ("healthcheck", "init", "logging", "stop_grace_period")
"""Keys that mean something also when their value is empty."""


_ODD = re.compile(r"""\A(["']).*\1\Z|[ \t]#|[ \t]\Z""", re.DOTALL)
"""Values of an `env_file` that other programs read otherwise."""
Fallback = Callable[[Path, Mapping[str, str]], tuple[dict[str, str], str]]
"""Reads an `env_file` that docker refuses, and gives a warning with it. Raises InvalidArgument."""


class ServiceReader:
    """This reader reads services. Relative paths start from `folder`; `variables` are the caller's
    environment."""

    def __init__(
        self, folder: Path, variables: Mapping[str, str], remarks: Remarks, *, fallback: Fallback | None
    ) -> None:
        self._fallback = fallback
        self._remarks = remarks
        self._folder = folder
        self._variables = variables
        self._fields: dict[str, reading.Reader] = {
            **SERVICE,
            "env_file": self._env_files,
            "volumes": mounts.reader(folder, variables.get("HOME")),
        }

    def __call__(self, node: Node) -> Config:
        """The service in full. Raises ComposeError for all its mistakes."""
        found = reading.section(node, self._fields, KEPT)
        environment: dict[str, str | None] = {}
        for _, variables in found.get("env_file", ()):
            environment |= self._known(variables)
        environment |= self._known(found.get("environment", {}))
        if environment:
            found["environment"] = environment
        if "env_file" in found:
            found["env_file"] = [name for name, _ in found["env_file"]]
        return found | reading.extensions(node)

    def _known(self, given: Mapping[str, str | None]) -> dict[str, str | None]:
        """Variables; one that is empty or has no value takes that of the caller's environment."""
        return {name: value or self._variables.get(name, value) for name, value in given.items()}

    def _env_files(self, node: Node) -> list[tuple[str, dict[str, str]]]:
        """The files' names and what is in them."""
        given = node.value if isinstance(node.value, list) else [node]
        return [found for found in reading.each(given, self._env_file) if found is not None]

    def _env_file(self, item: Node) -> tuple[str, dict[str, str]] | None:
        """None for a file that need not exist and doesn't."""
        required = True
        if isinstance(item.value, dict):
            given = reading.section(
                item,
                {"path": reading.text, "required": reading.truth, "format": reading.ignored},
                ("required",),
            )
            if "path" not in given:
                raise ComposeError(item, "path is missing")
            name, required = given["path"], given.get("required", True)
        else:
            name = reading.text(item)
        path = self._folder / os.path.expanduser(name)
        if not required and not path.exists():
            return None
        try:
            found = env_file.read(path, self._variables)
        except InvalidArgument as error:
            return name, self._refused_file(item, path, error)
        if odd := [variable for variable, value in found.items() if _ODD.search(value)]:
            words = "quotes, remarks and blanks at its end are part of a value, as with docker"
            self._remarks.warn(item, f"{words}: see {', '.join(odd)} in {name}")
        return name, found

    def _refused_file(self, item: Node, path: Path, refusal: InvalidArgument) -> dict[str, str]:
        """Read an `env_file` that docker refuses by the fallback. Raises ComposeError."""
        if self._fallback is not None:
            with suppress(InvalidArgument):
                variables, warning = self._fallback(path, self._variables)
                self._remarks.warn(item, f"{refusal}; {warning}")
                return variables
        raise ComposeError(item, str(refusal)) from refusal
