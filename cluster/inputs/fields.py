"""Find what a spec has under the key of a Compose file, for the fields that are no free text."""

from collections.abc import Callable, Sequence
from typing import Any

from msgspec import Struct
from msgspec.structs import replace

from cluster.errors import InvalidArgument
from cluster.extensions.registry import OPTIONS
from cluster.inputs.specs import files_of, object_of
from cluster.spec import ConfigReference, Mount, PortConfig, SecretReference, ServiceMode, ServiceSpec
from cluster.values.quantities import duration, nano_cpus, size

_CONTAINER = "task_template.container_spec"
_CONTAINER_OPTION = "labels.shoal.container"
_SECTIONS = {
    "deploy.resources.reservations.devices": f"{_CONTAINER_OPTION}.device",
    "deploy.resources": "task_template.resources",
    "deploy.restart_policy": "task_template.restart_policy",
    "deploy.placement": "task_template.placement",
    "deploy.endpoint_mode": "endpoint_spec.mode",
    "deploy": "",
    "logging": "task_template.log_driver",
    "networks": "task_template.networks",
    "ports": "endpoint_spec.ports",
    "restart": "task_template.restart_policy.condition",
    "credential_spec": f"{_CONTAINER}.privileges.credential_spec",
    "depends_on": "labels.shoal.depends-on",
    "devices": f"{_CONTAINER_OPTION}.device",
    "shm_size": f"{_CONTAINER_OPTION}.shm-size",
    "post_start": f"{_CONTAINER_OPTION}.post-start",
    "pre_stop": f"{_CONTAINER_OPTION}.pre-stop",
    **dict.fromkeys(("cgroup", "cgroupns_mode"), f"{_CONTAINER_OPTION}.cgroupns"),
    **{key: f"{_CONTAINER_OPTION}.{key}" for key in ("gpus", "ipc", "pid", "privileged")},
    **{f"x-shoal.{each.key}": f"labels.{each.label}" for each in OPTIONS.values() if each.key},
    "x-shoal": "labels.shoal",
    "x-shoal-ready": "labels.shoal.ready",
}
"""Every other key is the container's."""
_ATTRIBUTES = {
    "cap_add": "capability_add",
    "cap_drop": "capability_drop",
    "cpus": "nano_cpus",
    "dns": "dns_config.nameservers",
    "dns_opt": "dns_config.options",
    "dns_search": "dns_config.search",
    "disable": "test",
    "driver": "name",
    "extra_hosts": "hosts",
    "group_add": "groups",
    "max_replicas_per_node": "max_replicas",
    "memory": "memory_bytes",
    "security_opt": "privileges",
    "stdin_open": "open_stdin",
    "tmpfs": "mounts",
    "volumes": "mounts",
    "working_dir": "dir",
}
"""A spec has these parts of a key under other names."""
_NUMBERS: dict[str, Callable[[str], float]] = {"cpus": nano_cpus, "memory": size}


def _path(key: str) -> list[str]:
    if key.startswith("depends_on."):  # one label has all conditions
        key = "depends_on"
    section = next((each for each in _SECTIONS if f"{key}.".startswith(f"{each}.")), "")
    path = f"{_SECTIONS.get(section, _CONTAINER)}.{key.removeprefix(section)}"
    return [part for part in path.split(".") if part]


def _step(path: Sequence[str]) -> list[str]:
    """Return a path that begins with the name of an attribute."""
    return [*_ATTRIBUTES.get(path[0], path[0]).split("."), *path[1:]]


def value_at(spec: ServiceSpec, key: str) -> object:
    """Return a key's value, or the list that the key leads into; None if the spec has neither."""
    value: object = spec
    path = _path(key)
    while path and isinstance(value, Struct):
        name, *path = _step(path)
        value = getattr(value, name) if name in value.__struct_fields__ else None
    if not path or isinstance(value, list):
        return value
    return value.get(".".join(path)) if isinstance(value, dict) else None


def with_value(spec: ServiceSpec, key: str, value: object) -> ServiceSpec:
    """Return a spec that has a single value under this key with another one."""

    def written(holder: Any, path: Sequence[str]) -> Any:
        if isinstance(holder, dict):
            return holder | {".".join(path): value}
        name, *rest = _step(path)
        return replace(holder, **{name: written(getattr(holder, name), rest) if rest else value})

    changed: ServiceSpec = written(spec, _path(key))
    return changed


def reads_as(spec: ServiceSpec, key: str, text: str) -> bool:
    """Return whether a spec has the single value that a file gives with this text under the key."""
    value = value_at(spec, key)
    if isinstance(value, bool):
        return text.lower() == str(value).lower()
    if not isinstance(value, int | float):
        return value == text
    parse = _NUMBERS.get(key.rpartition(".")[2], duration if text[-1:].isalpha() else float)
    try:
        return parse(text) == value
    except (InvalidArgument, ValueError):
        return False


def items_at(spec: ServiceSpec, key: str) -> list[str]:
    """Return a key's items in a form that is the same whichever client has read the file."""
    if key.startswith(("secret:", "config:")):  # a variable may be part of the object's name
        return [path for path, reference in files_of(spec).items() if object_of(reference) == key]
    value = value_at(spec, key)
    items = value if isinstance(value, list) else [] if value is None else [value]
    return [repr(_as_written(item)) for item in items]


def _as_written(item: object) -> object:
    match item:
        case Mount():
            subpath = item.volume_options.subpath if item.volume_options else ""
            return item.source, item.target, item.read_only, subpath
        case PortConfig():
            return (
                item.published_port,
                item.target_port,
                item.protocol or "tcp",
                item.publish_mode or "ingress",
            )
        case ServiceMode():
            return [name for name in item.__struct_fields__ if getattr(item, name) is not None]
        case SecretReference():
            return item.secret_name, item.file
        case ConfigReference():
            return item.config_name, item.file
    return item
