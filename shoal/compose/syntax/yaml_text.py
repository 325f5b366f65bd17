"""Write plain values as YAML, many times faster than a general library: a stack may have thousands of
services. Other programs' parsers, also those of YAML 1.1, read the same texts in it."""

import json
import re
from collections.abc import Iterator, Mapping

import yaml

from cluster.errors import InvalidArgument

_LOADER = getattr(yaml, "CBaseLoader", yaml.BaseLoader)
_PLAIN = re.compile(r"[a-z_/](?:[\w/.@+=~()-]|:(?=[\w/])| (?=[\w/]))*", re.ASCII | re.IGNORECASE)
_NO_TEXTS = frozenset(["y", "n", "yes", "no", "on", "off", "true", "false", "null"])


def yaml_text(value: Mapping[str, object]) -> str:
    """Return a YAML document with the mapping, its keys in order."""
    return "".join(_lines(value, ""))


def with_first_key(text: str, key: str, value: str) -> str:
    """Return a document with a new first key, and all else as it was written. Raises InvalidArgument."""
    line_end = found[0] if (found := re.search(r"\r\n?|\n", text)) else "\n"
    quoted = json.dumps(value)  # it may be 2024 or true
    root = next((event for event in _events(text) if isinstance(event, yaml.MappingStartEvent)), None)
    if root is None or root.end_mark is None:
        position, addition = 0, f"{key}: {quoted}{line_end}"
    elif root.flow_style:
        position, addition = root.end_mark.index, f'"{key}": {quoted}, '
    else:
        position, addition = root.end_mark.index, f"{key}: {quoted}{line_end}{' ' * root.end_mark.column}"
    changed = text[:position] + addition + text[position:]
    if _words(changed) != [key, value, *_words(text)]:
        raise InvalidArgument("that would change what else the file says")
    return changed


def _events(text: str) -> Iterator[yaml.Event]:
    try:
        yield from yaml.parse(text, _LOADER)
    except yaml.YAMLError as error:
        raise InvalidArgument(str(error)) from error


def _words(text: str) -> list[str]:
    return [event.value for event in _events(text) if isinstance(event, yaml.ScalarEvent) and event.value]


def _lines(value: Mapping[str, object] | list[object], indent: str) -> Iterator[str]:
    if not isinstance(value, list):
        for key in sorted(value):
            yield from _item(f"{indent}{_scalar(key)}:", value[key], f"{indent}  ")
    else:
        for item in value:
            lines = _item(f"{indent}-", item, f"{indent}  ")
            first = next(lines)
            if isinstance(item, dict) and item:
                first = f"{indent}- {next(lines).lstrip(' ')}"
            yield first
            yield from lines


def _item(head: str, value: object, indent: str) -> Iterator[str]:
    if isinstance(value, dict | list) and value:
        yield f"{head}\n"
        yield from _lines(value, indent)
    else:
        yield f"{head} {_scalar(value)}\n"


def _scalar(value: object) -> str:
    if not isinstance(value, str) or (value.isascii() and value.isprintable()):
        plain = isinstance(value, str) and _PLAIN.fullmatch(value) and value.lower() not in _NO_TEXTS
        return str(value) if plain else json.dumps(value)
    text = "".join(value)  # no subclass
    written: str = yaml.safe_dump(text, allow_unicode=True, default_style='"', width=1 << 30)
    return written.rstrip("\n")
