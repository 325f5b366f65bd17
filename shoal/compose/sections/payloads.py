"""Read the secrets and configs of a Compose file, and the references of services to them."""

import base64
import os
from collections.abc import Mapping
from dataclasses import dataclass
from pathlib import Path
from typing import Final

from cluster.defaults import MAX_CONFIG_SIZE, MAX_SECRET_SIZE
from cluster.errors import InvalidArgument
from cluster.spec import ConfigSpec, DriverConfig, FileTarget, SecretSpec
from cluster.values import text_file
from shoal.client.stacks.namespace import Namespace
from shoal.compose.sections.outside import external, named
from shoal.compose.syntax import reading
from shoal.compose.syntax.long_form import LongCommand, LongPayload, LongReference
from shoal.compose.syntax.node import ComposeError, Node
from shoal.compose.syntax.reading import X_SHOAL

SecretCommand = str | tuple[str, ...]
"""A text is run by the shell, a list as it is."""
_MODE = 0o444
_SOURCES: Final = ("file", "content", "environment")


@dataclass(frozen=True)
class Payload:
    """A payload is a secret or config of the stack. `spec` is None when it is external. With a `command`
    it has no data yet: see `shoal.stack.secret_commands`."""

    name: str
    node: Node
    spec: SecretSpec | ConfigSpec | None
    command: SecretCommand = ""
    command_node: Node | None = None
    """The command is written here, which may be another file than that of `node`."""


def read(key: str, node: Node, folder: Path, *, secret: bool = False) -> LongPayload:
    """Read a secret or config of the file; its file's path starts from `folder`."""
    fields: dict[str, reading.Reader] = {
        "file": lambda item: _path(reading.text(item), folder),
        "external": external,
    }
    if secret:
        fields[X_SHOAL] = lambda item: reading.record(item, LongCommand, {"command": _command})
    return reading.with_extensions(named(key, node, reading.record(node, LongPayload, fields)), node)


def _command(node: Node) -> str | list[str]:
    command = reading.strings(node) if isinstance(node.value, list) else reading.text(node).strip()
    if not command:
        raise ComposeError(node, "the command is empty: write for example `pass show db`")
    return command


def other_source(payload: LongPayload) -> str:
    """Return the key that gives a secret its content in place of a command; "" if there is none."""
    return next((key for key in (*_SOURCES, "external", "driver") if key in payload), "")


def ignored_command(payload: LongPayload) -> str:
    """Say why a secret's command is not run; "" if it is, or if there is none."""
    source = other_source(payload) if X_SHOAL in payload else ""
    return source and f"the command is not run, as {source} gives the secret its content"


def command_of(payload: LongPayload) -> SecretCommand:
    """Return the command that gives a secret its value, or "". Beside another source it has no effect."""
    command = "" if other_source(payload) else payload.get(X_SHOAL, {}).get("command", "")
    return command if isinstance(command, str) else tuple(command)


def _path(text: str, folder: Path) -> str:
    path = os.path.expanduser(text)
    return path if os.path.isabs(path) else os.path.normpath(os.path.join(folder, path))


def read_references(node: Node) -> list[LongReference]:
    """Read a service's references to secrets or configs."""
    return reading.items(node, _reference)


def _reference(item: Node) -> LongReference:
    if isinstance(item.value, dict):
        return reading.record(item, LongReference)
    return {"source": reading.text(item)}


def spec(
    kind: type[SecretSpec] | type[ConfigSpec],
    key: str,
    payload: LongPayload,
    namespace: Namespace,
    variables: Mapping[str, str],
) -> SecretSpec | ConfigSpec:
    """Return the spec of a secret or config, with its content. Raises InvalidArgument."""
    name = payload.get("name") or namespace.scope(key)
    labels = namespace.labels(payload.get("labels"))
    template = payload.get("template_driver")
    templating = DriverConfig(name=template) if template else None
    if kind is SecretSpec and "driver" in payload:
        driver = DriverConfig(name=payload["driver"], options=payload.get("driver_opts"))
        return SecretSpec(name=name, labels=labels, templating=templating, driver=driver)
    if command_of(payload):
        return kind(name=name, labels=labels, templating=templating)
    encoded = base64.b64encode(data(payload, variables)).decode()
    return kind(name=name, labels=labels, templating=templating, data=encoded)


def data(payload: LongPayload, variables: Mapping[str, str]) -> bytes:
    """Return the content of a secret or config. Raises InvalidArgument."""
    if sum(source in payload for source in _SOURCES) != 1:
        raise InvalidArgument("write one of file, content, environment or external")
    if "content" in payload:
        return payload["content"].encode(errors="surrogateescape")
    if "environment" in payload:
        if payload["environment"] not in variables:
            raise InvalidArgument(f"the variable {payload['environment']} is not set")
        return variables[payload["environment"]].encode(errors="surrogateescape")
    try:
        content = text_file.head(payload["file"], MAX_CONFIG_SIZE + 1)
    except OSError as error:
        raise InvalidArgument(f"can't read {payload['file']}: {error.strerror}") from error
    if len(content) > MAX_CONFIG_SIZE:
        limits = f"a secret takes {MAX_SECRET_SIZE >> 10} KiB, and a config {MAX_CONFIG_SIZE >> 10} KiB"
        raise InvalidArgument(f"{payload['file']} is too large: {limits}")
    return content


def references(
    wanted: list[LongReference], payloads: Mapping[str, LongPayload], namespace: Namespace, kind: str
) -> list[tuple[str, FileTarget]]:
    """Return the real name and the file of each secret or config that a service uses. Raises
    InvalidArgument."""
    files = []
    for given in wanted:
        key = given.get("source", "")
        if key not in payloads:
            raise InvalidArgument(f"undefined {kind} {key!r}: define it under {kind}s at the top")
        name = payloads[key].get("name") or namespace.scope(key)
        file = FileTarget(
            name=given.get("target") or key,
            uid=given.get("uid", "0"),
            gid=given.get("gid", "0"),
            mode=given.get("mode", _MODE),
        )
        files.append((name, file))
    return sorted(files, key=lambda reference: reference[0])
