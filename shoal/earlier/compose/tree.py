"""Rewrite Compose files as one tree, in which today's readers find what the first release read."""

import os
import shlex
from collections.abc import Mapping
from functools import partial, reduce
from pathlib import Path

from cluster.errors import InvalidArgument
from cluster.validation.mounts import PROPAGATIONS
from cluster.values import text_file
from shoal.compose.compose_file import Source
from shoal.compose.syntax import environment, reading
from shoal.compose.syntax.document import parse
from shoal.compose.syntax.interpolation import Filled
from shoal.compose.syntax.node import ComposeError, Node, Remarks, Value
from shoal.compose.syntax.reading import X_SHOAL, plain
from shoal.earlier.compose import texts

_OWN_KEYS = ("x-shoal", "x-cluster-spec")
"""Nobody wrote these for the first release, so they stay as they are."""
_MOUNT_OPTIONS = ("ro", "rw", "nocopy", "z", "Z", "consistent", "cached", "delegated", "default")
_PAIRS = frozenset({"environment", "labels", "sysctls", "extra_hosts", "driver_opts", "options"})
_NAMES = frozenset({"networks", "depends_on"})
_ONE_OR_MORE = frozenset({"dns", "dns_search", "dns_opt", "tmpfs", "env_file"})
_REPLACED = frozenset({"command", "entrypoint", "test"})


def earlier_tree(source: Source) -> Node | None:
    """Return the files' tree, or None if the first release refused them.

    Keys that it ignored, such as `privileged`, are kept.
    """
    try:
        variables = earlier_variables(source)
        remarks = Remarks()
        fill = partial(texts.fill, variables)
        roots = [parse(text, name, remarks, fill, texts.scalar) for name, text in source.texts]
        remarks.check()
        root = _without_extensions(reduce(merge, roots))
        if "services" not in root.items:
            return root
        services = root.items["services"]
        made = {name: _service(each, source.folder, variables) for name, each in services.items.items()}
    except InvalidArgument:
        return None
    return root.of({**root.items, "services": services.of(made)})


def earlier_variables(source: Source) -> Mapping[str, str]:
    """Return the variables of the environment and of `.env`. Raises InvalidArgument."""
    given = source.variables
    if not isinstance(given, environment.Variables) or not given.path.is_file():
        return given
    values = texts.variables(text_file.read(given.path))
    return {name: value for name, value in values.items() if value is not None} | dict(given.environment)


def _without_extensions(node: Node) -> Node:
    """Drop every key that begins with `x-`, also among the names of services, labels and variables."""
    if not isinstance(node.value, dict):
        return node
    return node.of(
        {
            key: _without_extensions(item)
            for key, item in node.value.items()
            if not key.startswith("x-") or key.startswith(_OWN_KEYS)
        }
    )


def _service(node: Node, folder: Path, variables: Mapping[str, str]) -> Node:
    keys = dict(reading.mapping(node))
    for key in keys.keys() & {"command", "entrypoint"}:
        keys[key] = _words(keys[key])
    for key in keys.keys() & {"volumes", "secrets", "configs"}:
        rewrite = _mount if key == "volumes" else _decimal_mode
        keys[key] = keys[key].of(reading.items(keys[key], rewrite))
    files, written = keys.pop("env_file", None), keys.get("environment")
    if place := written or files:
        given = (_env_files(files, folder) if files else {}) | (reading.pairs(written) if written else {})
        keys["environment"] = place.of(
            {name: place.of(_own(name, variables) if text is None else text) for name, text in given.items()}
        )
    return node.of(keys)


def _own(name: str, variables: Mapping[str, str]) -> str | None:
    return Filled(variables[name]) if name in variables else None


def _words(command: Node) -> Node:
    if not isinstance(command.value, str):
        return command
    try:
        return command.of([command.of(word) for word in shlex.split(command.value)])
    except ValueError as error:
        raise ComposeError(command, str(error)) from error


def _env_files(node: Node, folder: Path) -> dict[str, str | None]:
    values: dict[str, str | None] = {}
    for item in node.value if isinstance(node.value, list) else [node] if node.value else ():
        path = folder / os.path.expanduser(reading.text(item.items.get("path", item)))
        if reading.truth(item.items.get("required", item.of(True))) or path.exists():
            values |= texts.variables(text_file.read(path))
    return values


def _decimal_mode(node: Node) -> Node:
    """A mode in quotes was a decimal number, as one from a variable still is."""
    mode = node.items.get("mode")
    if mode is None or not isinstance(mode.value, str):
        return node
    return node.of({**node.items, "mode": mode.of(Filled(mode.value))})


def _mount(item: Node) -> Node:
    """Write a mount in its long form. One letter before a colon was a volume's name, and `ro` beat `rw`."""
    if "tmpfs" in item.items:
        return item.of({**item.items, "tmpfs": _decimal_mode(item.items["tmpfs"])})
    parts = item.value.split(":") if isinstance(item.value, str) else []
    if len(parts) not in (2, 3) or not all(parts):
        return item
    kind = "bind" if parts[0][0] in "/.~" else "volume"
    long: dict[str, Value] = {"type": kind, "source": parts[0], "target": parts[1]}
    for option in parts[2].split(",") if parts[2:] else ():
        if option == "ro":
            long["read_only"] = True
        elif option == "nocopy":
            long["volume"] = {"nocopy": item.of(True)}
        elif option and option in PROPAGATIONS:
            long["bind"] = {"propagation": item.of(option)}
        elif option not in _MOUNT_OPTIONS:
            return item
    return item.of({key: item.of(value) for key, value in long.items()})


def merge(base: Node, over: Node, path: tuple[str, ...] = ()) -> Node:
    """Merge two trees as the first release did: key by key, and every later value wins.

    Raises ComposeError where one has a list or mapping and the other has not.
    """
    key = path[-1] if path else ""
    in_service = len(path) > 2 and path[0] == "services"
    if over.value is None:
        return over if X_SHOAL in path[:-1] else base
    if base.value is None or (in_service and key in _REPLACED):
        return over
    if key in _PAIRS or (in_service and key in _NAMES):
        base, over = _as_mapping(base, key), _as_mapping(over, key)
    if in_service and key in _ONE_OR_MORE:
        base, over = (each.of([each]) if isinstance(each.value, str) else each for each in (base, over))
    if isinstance(base.value, dict) and isinstance(over.value, dict):
        if key == "logging" and _driver(base) != _driver(over):
            return over
        merged = dict(base.value)
        for name, item in over.value.items():
            merged[name] = merge(merged[name], item, (*path, name)) if name in merged else item
        return over.of(merged)
    if isinstance(base.value, list) and isinstance(over.value, list):
        return over.of(list({_identity(item, key): item for item in (*base.value, *over.value)}.values()))
    if isinstance(base.value, list | dict) or isinstance(over.value, list | dict):
        raise ComposeError(over, f"this is {over.kind}, but {base.file}:{base.line} has {base.kind} here")
    return over


def _as_mapping(node: Node, key: str) -> Node:
    if not isinstance(node.value, list):
        return node
    pairs = {}
    for item in node.value:
        if not isinstance(item.value, str):
            raise ComposeError(item, f"this is {item.kind}, but it must be a text")
        sign = ":" if key == "extra_hosts" and "=" not in item.value else "="
        name, equals, value = item.value.partition(sign)
        pairs[name] = item.of(type(item.value)(value) if equals else None)
    return node.of(pairs)


def _driver(logging: Node) -> object:
    return logging.items["driver"].value if "driver" in logging.items else "json-file"


def _identity(item: Node, key: str) -> str:
    """Return what a later item of a list must share with this one to take its place."""
    if key not in ("volumes", "secrets", "configs"):
        return repr(plain(item))
    if isinstance(item.value, str):
        return item.value.split(":")[:2][-1]
    return str(plain(item.items.get("target") or item.items.get("source") or item))
