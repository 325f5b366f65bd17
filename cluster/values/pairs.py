"""Parses KEY=VALUE: labels, options, variables, and the fields of flags such as `--mount`.

What is a label follows ValidateLabel of docker/cli's opts; fields are CSV, as encoding/csv of Go reads it.
"""

import re
from collections.abc import Iterable

from cluster.errors import InvalidArgument

_FIELD = re.compile(r'(?:"((?:[^"]|"")*)"|([^",]*))(,|\Z)')


def pair(text: str, what: str) -> tuple[str, str | None]:
    """Split KEY=VALUE; the value is None without `=`. Raises InvalidArgument when the key is empty.

    Args:
        what: the flag or key it was given with, for the message.
    """
    key, equals, value = text.partition("=")
    if not key:
        raise InvalidArgument(f"{what} {text!r} has no name: write {what} NAME=VALUE")
    return key, value if equals else None


def pairs(items: Iterable[str], what: str) -> dict[str, str]:
    """Parse KEY=VALUE options; a key alone has an empty value, and the last of a repeated key counts."""
    return {key: value or "" for key, value in (pair(item, what) for item in items)}


def labels(items: Iterable[str], what: str) -> dict[str, str]:
    """Parse labels as `pairs` does, and refuse blanks in a key."""
    parsed = pairs(items, what)
    for key in parsed:
        if not key.strip(" \t"):
            raise InvalidArgument(f"{what} {key + '=' + parsed[key]!r} has no name: write {what} NAME=VALUE")
        if " " in key.lstrip(" \t") or "\t" in key.lstrip(" \t"):
            raise InvalidArgument(f"{what}: the name {key!r} can't hold blanks")
    return parsed


def fields(text: str, what: str) -> list[tuple[str, str | None]]:
    """Parse comma-separated fields, with keys in lower case; a field in quotes may hold commas.

    Raises:
        InvalidArgument: there are none, quotes are not around a whole field, or a key is empty.
    """
    values, end = [], 0
    while field := _FIELD.match(text, end):
        values.append(field[2] if field[1] is None else field[1].replace('""', '"'))
        end = field.end()
        if not field[3]:
            break
    if not text or end < len(text):
        raise InvalidArgument(
            f'{what} {text}: write KEY=VALUE,KEY=VALUE, and a field that holds a comma as "KEY=A,B"'
        )
    given = (pair(item, what) for item in values)
    return [(key.strip().lower(), value) for key, value in given]
