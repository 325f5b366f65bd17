"""A spec is listed under the keys of a Compose file, with texts that hold nothing confidential. Pure.

Every field is listed. One that has no key in these tables goes by its own name, and its value is not shown.
"""

import functools
from collections.abc import Callable, Iterator, Mapping
from typing import Any, NamedTuple

import msgspec
from msgspec.structs import replace

from cluster.extensions.options import NAMESPACE
from cluster.extensions.registry import option_of
from cluster.spec import (
    ConfigReference,
    IPAMConfig,
    Mount,
    NetworkAttachmentConfig,
    PortConfig,
    SecretReference,
    ServiceSpec,
)
from cluster.spec.base import Spec
from cluster.validation.specs import mode_word
from cluster.values.cluster_images import is_cluster_image
from cluster.values.quantities import amount, duration_text
from cluster.values.stack_label import DEFAULTS, EXPOSE
from cluster.volumes.local_options import with_mark

RESTARTS = "restarts"
"""This key counts how often a service's tasks were replaced on request."""
DEFAULTS_KEY = "x-shoal.defaults"

_KEYS = {
    "task_template": "",
    "container_spec": "",
    "container_spec.labels": "labels",
    "command": "entrypoint",
    "args": "command",
    "env": "environment",
    "dir": "working_dir",
    "groups": "group_add",
    "privileges": "security_opt",
    "open_stdin": "stdin_open",
    "mounts": "volumes",
    "hosts": "extra_hosts",
    "dns_config": "",
    "dns_config.nameservers": "dns",
    "dns_config.search": "dns_search",
    "dns_config.options": "dns_opt",
    "capability_add": "cap_add",
    "capability_drop": "cap_drop",
    "resources": "deploy.resources",
    "nano_cpus": "cpus",
    "memory_bytes": "memory",
    "restart_policy": "deploy.restart_policy",
    "placement": "deploy.placement",
    "max_replicas": "max_replicas_per_node",
    "force_update": RESTARTS,
    "log_driver": "logging",
    "log_driver.name": "driver",
    ".mode": "deploy",
    "replicated": "",
    "replicated_job": "",
    "update_config": "deploy.update_config",
    "rollback_config": "deploy.rollback_config",
    "endpoint_spec": "",
    "endpoint_spec.mode": "deploy.endpoint_mode",
    ".options": "driver_opts",
    ".data": "content",
    "templating": "",
    "templating.name": "template_driver",
    "templating.options": "template_driver_opts",
    "volume_options": "",
    "driver_config": "",
    "driver_config.name": "driver",
    "driver_config.options": "driver_opts",
    "cluster_volume_spec": "x-cluster-spec",
}
"""The key of a field, or of `PARENT.FIELD`, where it is not the field's name."""
_LABEL_KEYS = {
    DEFAULTS: DEFAULTS_KEY,
    EXPOSE: "expose",
    "shoal.depends-on": "depends_on",
    "shoal.container.device": "devices",
    "shoal.container.cgroupns": "cgroup",
    **{
        f"shoal.container.{each}": each.replace("-", "_")
        for each in ("privileged", "ipc", "pid", "shm-size", "gpus", "post-start", "pre-stop")
    },
}
_PLAIN = (
    "name hostname dir user stop_signal isolation condition failure_action order mode runtime driver scope "
    "sharing availability group fs_type groups nameservers search capability_add capability_drop constraints "
    "retries pids max_attempts max_replicas replicas max_concurrent total_completions parallelism "
    "max_failure_ratio oom_score_adj memory_swappiness"
)
_DURATIONS = "stop_grace_period interval timeout start_period start_interval delay window monitor"


def _image(reference: str) -> str:
    name, _, digest = reference.partition("@sha256:")
    if is_cluster_image(reference):
        return f"build {digest[:12]}"
    return f"{name}@{digest[:12]}" if digest else name


_TEXTS: dict[str, Callable[[Any], str]] = {
    **dict.fromkeys(_PLAIN.split(), str),
    **dict.fromkeys(_DURATIONS.split(), duration_text),
    **dict.fromkeys(("memory_bytes", "swap_bytes", "required_bytes", "limit_bytes"), amount),
    "nano_cpus": lambda nanos: f"{nanos / 1e9:g}",
    "image": _image,
}
"""Only the values of these fields are shown."""


class Entry(NamedTuple):
    """An entry is compared by its `value`, and by the `id` of the object that it names."""

    value: object
    text: str = ""
    id: str = ""


Listing = dict[str, dict[str, Entry]]
"""The entries by key and name. The one entry of a key that has no list or mapping has the name ""."""


def listing(spec: Spec, networks: Mapping[str, str] | None = None) -> Listing:
    """Return all that a spec says. `networks` has the names for their ids."""
    listed: Listing = {}
    if isinstance(spec, ServiceSpec):
        listed["deploy.mode"] = {"": Entry(mode_word(spec), mode_word(spec))}
        for label, value in sorted((spec.labels or {}).items()):
            key, name = label_key(label)
            option = option_of(label)
            shown = label in (DEFAULTS, EXPOSE) or (option is not None and not option.sensitive)
            listed.setdefault(key, {})[name] = Entry(value, value if shown else "")
        mode = replace(spec.mode, global_=None, global_job=None)
        spec = replace(spec, labels=None, mode=mode)
    for key, name, entry in _entries(spec, "", "", networks or {}):
        entries = listed.setdefault(key, {})
        if name in entries and key != "environment":  # of a variable, only the last value counts
            entry = Entry((entries[name].value, entry.value), entry.text, entries[name].id + entry.id)
        entries[name] = entry
    return dict(sorted(listed.items(), key=lambda each: each[0] != "image"))


def label_key(label: str) -> tuple[str, str]:
    """Return the key and the name under which a service's label is listed."""
    if label in _LABEL_KEYS:
        return _LABEL_KEYS[label], ""
    option = option_of(label)
    if option is None:
        return "deploy.labels", label
    if not f"{label}.".startswith(f"{option.label}."):  # a name is in its middle: shoal.http.NAME.host
        return f"x-shoal.{label.removeprefix(NAMESPACE)}", ""
    return f"x-shoal.{option.compose_key}{label.removeprefix(option.label)}", ""


@functools.cache
def _fields(kind: type[Spec]) -> list[msgspec.structs.FieldInfo]:
    return [each for each in msgspec.structs.fields(kind) if each.name != "unknown_fields"]


def _entries(
    spec: Spec, parent: str, above: str, networks: Mapping[str, str]
) -> Iterator[tuple[str, str, Entry]]:
    for field in _fields(type(spec)):
        name, value = field.name, getattr(spec, field.name)
        if value == field.default and not isinstance(value, Spec) and name != "parallelism":  # 0 means all
            continue
        key = ".".join(filter(None, (above, _KEYS.get(f"{parent}.{name}", _KEYS.get(name, name)))))
        if isinstance(value, Spec) and _fields(type(value)):
            yield from _entries(value, name, key, networks)
        elif isinstance(value, dict):
            yield from ((key, each, Entry(value[each])) for each in sorted(value))
        elif isinstance(value, list):
            yield from ((key, *_item(name, each, networks)) for each in value)
        elif isinstance(value, bool):
            yield key, "", Entry(value, str(value).lower())
        else:
            yield key, "", Entry(value, _TEXTS[name](value) if name in _TEXTS else "")


def _item(field: str, item: Any, networks: Mapping[str, str]) -> tuple[str, Entry]:
    """Return the name and the entry of a list's item. Items without a name are compared as one."""
    match item:
        case str() if field == "env":
            name, _, value = item.partition("=")
            return name, Entry(value, id="=" * ("=" in item))
        case str() if field in _TEXTS:
            return item, Entry(item)
        case Mount():
            text = (item.source or item.type) + " (read-only)" * item.read_only
            return item.target, Entry(with_mark(item, marked=False), text)
        case PortConfig():
            published = f"{item.published_port}:" if item.published_port else ""
            return f"{published}{item.target_port}/{item.protocol}".removesuffix("/tcp"), Entry(item)
        case SecretReference():
            return item.secret_name, Entry(replace(item, secret_id=""), id=item.secret_id)
        case ConfigReference():
            return item.config_name, Entry(replace(item, config_id=""), id=item.config_id)
        case NetworkAttachmentConfig():
            return networks.get(item.target, item.target), Entry(replace(item, target=""), id=item.target)
        case IPAMConfig():
            return item.subnet, Entry(item)
    return getattr(item, "name", ""), Entry(item)
