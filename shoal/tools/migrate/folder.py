"""Stores a swarm as a folder that people can edit and keep in Git: `swarm.yml`, and the configs' content."""

import base64
import re
from collections.abc import Mapping
from dataclasses import fields, replace
from pathlib import Path

import msgspec

from cluster.defaults import MAX_CONFIG_SIZE
from cluster.errors import InvalidArgument, Unavailable
from cluster.spec import ClusterSpec, ConfigSpec, NetworkSpec, NodeSpec, SecretSpec, ServiceSpec
from cluster.values import text_file
from shoal.client.engine.requests import Json
from shoal.compose.syntax import reading
from shoal.compose.syntax.document import parse
from shoal.compose.syntax.node import Node, Remarks
from shoal.compose.syntax.yaml_text import yaml_text
from shoal.tools.migrate.fields import at_keys, mistakes, unknown
from shoal.tools.migrate.swarm import Swarm

FILE = "swarm.yml"
CONFIGS = "configs"
_HEAD = """\
# A Docker swarm, as `shoal migrate write` makes it again. Fields are the Engine API's, durations nanoseconds.
# The content of configs is in the folder configs. The values of secrets are nowhere here.
"""
_FILE_NAME = re.compile(r"[a-zA-Z0-9][a-zA-Z0-9_.-]{0,63}")
"""What swarms take as a config's name."""


def save(swarm: Swarm, folder: Path, *, force: bool = False) -> None:
    """Write a swarm to a folder.

    Raises:
        InvalidArgument: another swarm.yml is there, and not `force`; or a config's name is no file's.
        Unavailable: the disk does not take it.
    """
    contents = {
        _file_name(name): base64.b64decode(spec.get("Data", "")) for name, spec in swarm.configs.items()
    }
    configs = {name: {k: v for k, v in spec.items() if k != "Data"} for name, spec in swarm.configs.items()}
    text = _HEAD + yaml_text(
        {part.name: getattr(replace(swarm, configs=configs), part.name) for part in _PARTS}
    )
    target = folder / FILE
    try:
        if not force and target.exists() and target.read_text(errors="replace") != text:
            raise InvalidArgument(f"{target} is there and differs: --force replaces it")
        (folder / CONFIGS).mkdir(parents=True, exist_ok=True)
        for name, content in contents.items():
            (folder / CONFIGS / name).write_bytes(content)
        target.write_text(text)
    except OSError as error:
        raise Unavailable(f"can't write {folder}: {error.strerror or error}") from error


def save_secrets(values: Mapping[str, bytes], folder: Path) -> None:
    """Write a file for each secret, which only the user can read. Raises InvalidArgument, Unavailable."""
    try:
        folder.mkdir(mode=0o700, parents=True, exist_ok=True)
        for name, value in values.items():
            path = folder / _file_name(name)
            path.touch(0o600)
            path.chmod(0o600)
            path.write_bytes(value)
    except OSError as error:
        raise Unavailable(f"can't write {folder}: {error.strerror or error}") from error


def load(folder: Path) -> Swarm:
    """Read a swarm from a folder. Raises InvalidArgument with the file, and the line where there is one."""
    file = folder / FILE
    remarks = Remarks()
    text = text_file.read(file)
    root = at_keys(parse(text, str(file), remarks), text.split("\n"))
    remarks.check()
    for key, node in reading.mapping(root).items():
        if key in _SHAPES:
            for entry in reading.mapping(node).values():
                remarks.mistakes += mistakes(entry, _SHAPES[key]) if entry.value is not None else ()
        elif key != "settings":
            remarks.mistakes.append(unknown(key, node, [part.name for part in _PARTS]))
        elif node.value is not None:
            remarks.mistakes += mistakes(node, ClusterSpec)
    remarks.check()
    settings = root.items.get("settings")
    swarm = Swarm(
        settings=_mapping(settings) if settings else {},
        **{key: _specs(node) for key, node in root.items.items() if key != "settings"},
    )
    for kind, shape in _SHAPES.items():
        for name, spec in getattr(swarm, kind).items():
            _check(spec, shape, root.items[kind].items[name])
    if settings:
        _check(swarm.settings, ClusterSpec, settings)
    return replace(
        swarm, configs={name: {**spec, **_content(folder, name)} for name, spec in swarm.configs.items()}
    )


_PARTS = fields(Swarm)
_SHAPES: dict[str, type[msgspec.Struct]] = {
    "nodes": NodeSpec,
    "networks": NetworkSpec,
    "configs": ConfigSpec,
    "secrets": SecretSpec,
    "services": ServiceSpec,
}


def _check(spec: Json, shape: type[msgspec.Struct], node: Node) -> None:
    """Raise InvalidArgument for what is missing or out of range."""
    try:
        msgspec.convert(spec, shape)
    except msgspec.ValidationError as error:
        raise InvalidArgument(f"{node.place}{error}") from error
    if shape is ServiceSpec and "TaskTemplate" not in spec:
        raise InvalidArgument(f"{node.place}a service needs a TaskTemplate")


def _file_name(name: str) -> str:
    if not _FILE_NAME.fullmatch(name):
        raise InvalidArgument(f"{name!r} is no name of a config or secret")
    return name


def _content(folder: Path, name: str) -> Json:
    path = folder / CONFIGS / _file_name(name)
    try:
        with path.open("rb") as file:
            data = file.read(MAX_CONFIG_SIZE + 1)
    except OSError as error:
        raise InvalidArgument(f"{path}: can't be read: {error.strerror}") from error
    if len(data) > MAX_CONFIG_SIZE:
        raise InvalidArgument(f"{path}: a config has at most {MAX_CONFIG_SIZE} bytes")
    return {"Data": base64.b64encode(data).decode()} if data else {}


def _specs(node: Node) -> dict[str, Json]:
    return {name: _mapping(item) for name, item in reading.mapping(node).items()}


def _mapping(node: Node) -> Json:
    reading.mapping(node)
    value = reading.plain(node)
    return dict(value) if value else {}
