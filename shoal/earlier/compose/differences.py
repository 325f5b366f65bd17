"""Warn of each place where the first release read the same files otherwise."""

import json
from collections.abc import Iterator
from typing import Any

from cluster.extensions import container
from shoal.compose.compose_file import ComposeFiles, Source
from shoal.compose.sections import container_options, networks, services
from shoal.compose.sections.service_section import IGNORED
from shoal.compose.syntax.interpolation import Filled
from shoal.compose.syntax.long_form import LongService
from shoal.compose.syntax.merging import PARTS
from shoal.compose.syntax.node import Node, Remarks
from shoal.earlier.compose.refused import Key
from shoal.earlier.compose.tree import earlier_variables

EARLIER = "an older version of Shoal"
IGNORED_BY_FIRST = f"{EARLIER} (the first) ignored this key"
ONCE_IGNORED = ("privileged", "pid", "ipc", "devices", "cgroupns_mode", "shm_size")
_FIRST_SHM_SIZE = 64 << 20
_IN_ORDER = ("command", "entrypoint", "test")
"""In other lists, neither the order nor a repeated item means anything."""
_HIDDEN = f"{EARLIER} read another value (not shown, as it may be secret)"


def warn_of_differences(files: ComposeFiles, earlier: ComposeFiles, remarks: Remarks) -> None:
    """Add a warning for every value that differs between the two readings."""
    for name, service in files.config["services"].items():
        for key in applied(service):
            if key != "shm_size" or _less_shared_memory(service):  # more of it harms nobody
                remarks.warn(
                    files.at("services", name, key), f"{IGNORED_BY_FIRST}, and later versions apply it"
                )
        for option in _ignored_options(files.at("services", name, "volumes")) if "volumes" in service else ():
            remarks.warn(
                option, f"{EARLIER} created the folder, and this one ignores the key, as docker does"
            )
    for part in PARTS:
        now, before = files.config.get(part, {}), earlier.config.get(part, {})
        for name in (name for name in now if now[name] != before.get(name) and _used(files, part, name)):
            if name in before:
                was, new = _comparable(part, before[name]), _comparable(part, now[name])
                for path, one, other in _differences(was, new, (part, name)):
                    remarks.warn(*_warning(files, earlier, path, one, other))
            elif name.startswith("x-"):
                remarks.warn(files.at(part, name), f"{EARLIER} ignored names that begin with x-")


def warn_of_contents(files: ComposeFiles, source: Source, remarks: Remarks) -> None:
    """Add a warning for every secret and config whose variable in `.env` had another value."""
    for part in ("secrets", "configs"):
        for name, entry in files.config.get(part, {}).items():
            variable = entry.get("environment")
            if variable and earlier_variables(source).get(variable) != source.variables.get(variable):
                remarks.warn(files.at(part, name, "environment"), f"{_HIDDEN}: it took `.env` as typed")


def applied(service: LongService) -> list[str]:
    """Return the keys of a service that the first release ignored, and that have an effect now."""
    return [key for key in ONCE_IGNORED if key in service and key not in container_options.ignored(service)]


def _less_shared_memory(service: LongService) -> bool:
    """Return whether a service asks for a smaller /dev/shm than the first release gave it."""
    labels = container_options.labels({"shm_size": service["shm_size"]})
    return 0 < container.container_options(labels).shm_size < _FIRST_SHM_SIZE


def _ignored_options(mounts: Node) -> Iterator[Node]:
    for node in mounts.within():
        if (option := node.items.get("create_host_path")) and str(option.value).lower() == "true":
            yield option


def _used(files: ComposeFiles, part: str, name: str) -> bool:
    everyone = files.config["services"].values()
    if part == "volumes":
        return any(mount.get("source") == name for each in everyone for mount in each.get("volumes", ()))
    return part != "networks" or name in networks.used(everyone)


def _comparable(part: str, entry: Any) -> dict[str, object]:
    """Return what has an effect of a service, network, volume, secret or config, in one spelling."""
    keys = {key: value for key, value in entry.items() if not key.startswith("x-")}
    if part != "services":
        return keys
    keys["depends_on"] = list(map(str, services.depends_on(entry).values()))
    keys["networks"] = {name: given or {} for name, given in entry.get("networks", {}).items()}
    keys["ports"] = [{"protocol": "tcp", "mode": "ingress"} | port for port in entry.get("ports", ())]
    return {key: value for key, value in keys.items() if key not in (*IGNORED, *ONCE_IGNORED, "env_file")}


def _differences(was: Any, now: Any, key: Key) -> Iterator[tuple[Key, Any, Any]]:
    if was == now:
        return
    if isinstance(was, dict | None) and isinstance(now, dict | None) and (was or now):
        was, now = was or {}, now or {}
        for name in {**now, **was}:
            yield from _differences(was.get(name), now.get(name), (*key, name))
    elif isinstance(was, list) and isinstance(now, list) and key[-1] not in _IN_ORDER:
        lost, gained = [each for each in was if each not in now], [each for each in now if each not in was]
        if lost or gained:
            yield key, lost or None, gained or None
    else:
        yield key, was, now


def _warning(files: ComposeFiles, earlier: ComposeFiles, key: Key, was: Any, now: Any) -> tuple[Node, str]:
    node = files.at(*key)
    warning = f"{EARLIER} read {_shown(was)}, and this version reads {_shown(now)}"
    if key[2:3] == ("environment",) and len(key) == 4:
        name, written = key[3], _variable(files, key[1], key[3])
        if written is None or (written.value and was and _in_env_file(files, key[1], written)):
            rule = "it dropped quotes and remarks in an env_file, and let `environment` win"
            return files.at(*key[:2], "env_file"), f"{name}: {_HIDDEN}: {rule}"
        if was == "":
            return written, f"{EARLIER} read an empty {name}; this one takes an earlier file's, or your own"
        node = written
    if any(isinstance(each.value, Filled) for each in (*node.within(), *earlier.at(*key).within())):
        rule = "it filled in variables within defaults, ended $NAME at a dash, and took `.env` as typed"
        secret = key[2] in ("environment", "content", "command", "entrypoint", "healthcheck", "driver_opts")
        return node, f"{_HIDDEN}: {rule}" if secret else warning
    return node, warning


def _in_env_file(files: ComposeFiles, service: str, written: Node) -> bool:
    """Return whether a later file has an `env_file`, which may override what is written here."""
    names = [root.file for root in files.roots]
    env_file = files.at("services", service, "env_file")
    given = "env_file" in files.config["services"][service]
    return given and names.index(env_file.file) > names.index(written.file)


def _variable(files: ComposeFiles, service: str, name: str) -> Node | None:
    """Return where a service's `environment`, a mapping or a list, last names a variable."""
    for root in reversed(files.roots):
        node = ComposeFiles(files.config, [root]).at("services", service).items.get("environment")
        if node is not None and name in node.items:
            return node.items[name]
        for item in reversed(node.value) if node and isinstance(node.value, list) else ():
            if str(item.value).partition("=")[0] == name:
                return item
    return None


def _shown(value: Any) -> str:
    return "nothing" if value is None else json.dumps(value, ensure_ascii=False)
