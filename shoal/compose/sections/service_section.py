"""Read a service of a Compose file into the long form that `docker stack config` shows."""

import os
import re
from collections.abc import Mapping
from pathlib import Path
from typing import Annotated, TypedDict

from cluster.errors import InvalidArgument
from cluster.values import env_file
from shoal.compose.sections import (
    container_options,
    extensions,
    hooks,
    mounts,
    networks,
    payloads,
    ports,
)
from shoal.compose.syntax import reading
from shoal.compose.syntax.long_form import IgnoredKeys, Kept, LongDependency, LongService
from shoal.compose.syntax.node import ComposeError, Node, Remarks

IGNORED: dict[str, reading.Reader] = {"build": lambda node: _build(node), **reading.readers(IgnoredKeys)}
"""What a cluster's services have not, as in docker's stacks: told with a warning."""


def _refused(advice: str) -> reading.Reader:
    def read(node: Node) -> None:
        raise ComposeError(node, f"this is not supported in a stack: {advice}")

    return read


BEFORE_START = (
    "make each command a service of its own, and wait for it in depends_on with the condition "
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


def _build(node: Node) -> Mapping[str, object]:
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


def _ulimit(node: Node) -> int | dict[str, int]:
    if not isinstance(node.value, dict):
        return reading.integer(node)
    limit = reading.section(node, {"soft": reading.integer, "hard": reading.integer}, ("soft", "hard"))
    if len(limit) < 2:
        raise ComposeError(node, "a ulimit needs soft and hard, or one number for both")
    return limit


def _depends_on(node: Node) -> list[str] | dict[str, LongDependency]:
    """Names, or what is waited for of each."""
    if isinstance(node.value, list):
        return reading.strings(node)
    return reading.entries(node, lambda item: reading.record(item, LongDependency))


SERVICE: dict[str, reading.Reader] = {
    **IGNORED,
    **reading.readers(LongService),
    **_REFUSED,
    **dict.fromkeys(("configs", "secrets"), payloads.read_references),
    **dict.fromkeys(hooks.KEYS, hooks.read_hooks),
    "depends_on": _depends_on,
    "devices": container_options.read_devices,
    "extra_hosts": _hosts,
    "gpus": container_options.read_gpus,
    "networks": networks.read_attachments,
    "ports": ports.read,
    "ulimits": lambda node: reading.entries(node, _ulimit),
    reading.X_SHOAL: extensions.read,
}
_ODD = re.compile(r"""\A(["']).*\1\Z|[ \t]#|[ \t]\Z""", re.DOTALL)
"""Values of an `env_file` that other programs read otherwise."""


class EnvFile(TypedDict, total=False):
    """An item of `env_file` that is a mapping."""

    path: str
    required: Kept[bool]
    format: Annotated[str, reading.ignored]


def read_env_file(item: Node, own: Mapping[str, reading.Reader] | None = None) -> EnvFile:
    """Read an item of `env_file` into its long form."""
    given = (
        reading.record(item, EnvFile, own)
        if isinstance(item.value, dict)
        else EnvFile(path=reading.text(item))
    )
    if "path" not in given:
        raise ComposeError(item, "path is missing")
    return given


class ServiceReader:
    """This reader reads services. Relative paths start from `folder`; `variables` are the caller's
    environment."""

    def __init__(self, folder: Path, variables: Mapping[str, str], remarks: Remarks) -> None:
        self._remarks = remarks
        self._folder = folder
        self._variables = variables
        self._fields = {**SERVICE, "volumes": mounts.reader(folder, variables.get("HOME"))}
        self._fields[reading.X_SHOAL] = lambda node: extensions.read(
            node, lambda item: (folder / reading.text(item)).absolute()
        )

    def __call__(self, node: Node) -> LongService:
        """The service in full. Raises ComposeError for all its mistakes."""
        environment: dict[str, str | None] = {}

        def env_files(files: Node) -> list[str]:
            read = list(filter(None, reading.each(files.listed, self._env_file)))
            for _, variables in read:
                environment.update(self._known(variables))
            return [name for name, _ in read]

        service = reading.record(node, LongService, {**self._fields, "env_file": env_files})
        environment |= self._known(service.get("environment", {}))
        if environment:
            service["environment"] = environment
        return reading.with_extensions(service, node)

    def _known(self, given: Mapping[str, str | None]) -> dict[str, str | None]:
        """Variables; one that is empty or has no value takes that of the caller's environment."""
        return {name: value or self._variables.get(name, value) for name, value in given.items()}

    def _env_file(self, item: Node) -> tuple[str, dict[str, str]] | None:
        """None for a file that need not exist and doesn't."""
        given = read_env_file(item)
        name = given["path"]
        path = self._folder / os.path.expanduser(name)
        if not given.get("required", True) and not path.exists():
            return None
        try:
            variables = env_file.read(path, self._variables)
        except InvalidArgument as error:
            raise ComposeError(item, str(error)) from error
        if odd := [variable for variable, value in variables.items() if _ODD.search(value)]:
            rule = "quotes, remarks and blanks at its end are part of a value, as with docker"
            self._remarks.warn(item, f"{rule}: see {', '.join(odd)} in {name}")
        return name, variables
