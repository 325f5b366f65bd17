"""Rebuilds the lines of shoald's log, in either format, from the fields that a bundle may have."""

import json
import os
import re
import sys
from collections.abc import Collection, Iterable, Iterator
from functools import cache

from cluster.telemetry.logs import logfmt
from shoal.tools.support.phrases import OMITTED, ROOT, own_words

_NAMES = frozenset(
    {
        *("node", "peer", "leader", "service", "services", "stack", "task", "container", "volume"),
        *("volumes", "network", "channel"),
    }
)
_PLAIN = _NAMES | {
    *("time", "level", "logger", "version", "python", "kernel", "pid", "id", "cluster", "role", "session"),
    *("address", "manager", "port", "from", "to", "was", "is", "term", "index", "generation", "controller"),
    *("kind", "status", "health", "method", "release", "restores", "backup", "outcome", "data_root"),
    *("count", "tasks", "bytes", "seconds", "milliseconds", "after_seconds", "silent_seconds", "delay_ms"),
    *("connections", "offset", "steps_left", "exit_code", "clone"),
}
"""These fields are kept if they are one word, an address or a time."""
_TEXTS = _PLAIN | {"msg", "error", "reason", "why", "subject", "step", "contents"}
"""These are reduced to Shoal's own words. Of any other field, only the name is kept."""
_WORD = re.compile(r"[\w.,/+-]{0,2000}(:\d+)?|[\da-fT.:+\[\]-]{1,50}")
_FIELD = re.compile(r'(\w+)=("(?:[^"\\]|\\.)*"|[^ "]*)(?: |$)')
_FRAME = re.compile(r'[ |]*File "([^"]+\.py)", (line \d+,? in [\w<>]+)')
_EXCEPTION = re.compile(r"[ |]*((?:\w+\.)*[A-Z][A-Za-z]+)(?:: (.*))?")


class SystemdLine(str):
    """systemd wrote this line about the unit, such as its exit status. It is kept whole."""


def shareable(lines: Iterable[str], names: Collection[str] = ()) -> Iterator[str]:
    """Yield a log as text. `names` may be shown, besides those of the objects that the log is about."""
    parsed = [(line, _fields(line)) for line in lines]
    listed = (fields[key] for _, fields in parsed for key in _NAMES & fields.keys())
    known = {*names, *",".join(listed).split(",")}
    stray: list[str] = []
    for line, fields in parsed:
        if not fields and not isinstance(line, SystemdLine):
            stray.append(line)
            continue
        yield from _traceback(stray, known)
        stray.clear()
        kept = {key: _value(key, value, known) for key, value in fields.items()}
        yield logfmt(kept).replace("\\u2026", "…") if fields else line
    yield from _traceback(stray, known)


def _fields(line: str) -> dict[str, str]:
    """Return a record's fields, up to where it is torn; none if the line is no record."""
    fields, at = {}, 0
    try:
        if line.startswith("{"):
            fields = {key: str(value) for key, value in json.loads(line).items()}
        while found := _FIELD.match(line, at):
            fields[found[1]] = json.loads(found[2]) if found[2].startswith('"') else found[2]
            at = found.end()
    except (ValueError, RecursionError):
        return {}
    return fields if list(fields)[:4] == ["time", "level", "logger", "msg"] else {}


def _value(key: str, value: str, names: Collection[str]) -> str:
    if key in _PLAIN and _WORD.fullmatch(value):
        return value
    if key not in _TEXTS:
        return OMITTED
    lines = value.split("\n")
    return "\n".join(_traceback(lines, names)) if any(map(_frame, lines)) else own_words(value, names)


def _traceback(lines: Iterable[str], names: Collection[str]) -> Iterator[str]:
    """Keep the frames and the exceptions' types, and of other lines Shoal's own words."""
    depth = 0  # the indentation of the frame before
    for line in lines:
        indentation = len(line) - len(line.lstrip(" |"))
        if frame := _frame(line):
            depth = indentation
            yield frame
        elif not depth or indentation <= depth:  # what is deeper is the frame's source
            if depth and (raised := _EXCEPTION.fullmatch(line)):
                yield f"{raised[1]}: {own_words(raised[2] or '', names)}"
            elif line.strip():
                yield own_words(line, names)
            depth = 0


def _frame(line: str) -> str:
    found = _FRAME.fullmatch(line)
    return f"  {module}, {found[2]}" if found and (module := _installed(found[1])) else ""


@cache
def _installed(path: str) -> str:
    """Return the end of a path that names a module of this installation, or ""."""
    parts = path.strip("/").split("/")
    ends = ("/".join(parts[at:]) for at in range(len(parts)))
    roots = [str(ROOT), *filter(None, sys.path)]
    return next((end for end in ends if any(os.path.isfile(f"{root}/{end}") for root in roots)), "")
