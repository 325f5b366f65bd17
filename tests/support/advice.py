"""Tests take the commands and the YAML out of printed advice, to follow it literally."""

import re
from pathlib import Path
from typing import Any

import yaml

_COMMAND = re.compile(r"`((?:shoal|docker) [^`]+)`")
_YAML = re.compile(r"`([^`]+: [^`]+)` (?:under `([^`]+)`|at the top of the file)")


def advised_commands(printed: str) -> list[str]:
    """Return the commands in a text, in their order."""
    return _COMMAND.findall(printed)


def advised_command(printed: str, words: str = "") -> str:
    """Return the first command that has these words; without any, the last command."""
    commands = [each for each in advised_commands(printed) if words in each]
    assert commands, f"no command with {words!r} is advised in: {printed}"
    return commands[0 if words else -1]


def write_advised_yaml(printed: str, file: Path, words: str = "") -> None:
    """Merge each piece of YAML that has these words into the file, at the place that the advice names."""
    printed = re.sub(r"in the Compose file, directly under service ([\w-]+)", r"under `services.\1`", printed)
    document = yaml.safe_load(file.read_text())

    def volume_at(match: re.Match[str]) -> str:
        mounts = (each.split(":") for each in document["services"][match[1]]["volumes"])
        return next(f"`volumes.{parts[0]}`" for parts in mounts if parts[1:2] == [match[2]])

    printed = re.sub(
        r"the top-level volume that `services\.([\w-]+)` mounts at ([^\s)]+)", volume_at, printed
    )
    pieces = [(text, place) for text, place in dict.fromkeys(_YAML.findall(printed)) if words in text]
    assert pieces, f"no YAML with its place is advised in: {printed}"
    for text, place in pieces:
        addition = yaml.safe_load(text)
        for key in reversed(place.split(".") if place else []):
            addition = {key: addition}
        document = _merged(document, addition)
    file.write_text(yaml.safe_dump(document))


def _merged(old: Any, new: Any) -> Any:
    if isinstance(old, dict) and isinstance(new, dict):
        return old | {key: _merged(old.get(key), value) for key, value in new.items()}
    return old + new if isinstance(old, list) and isinstance(new, list) else new
