"""Compares two swarms field by field, and explains the known differences. It does no I/O."""

import json
from collections.abc import Iterator, Mapping
from dataclasses import dataclass, fields
from fnmatch import fnmatchcase
from typing import Any

from shoal.tools.migrate.swarm import Swarm

MISSING = object()
_KINDS = {
    "settings": "settings",
    "nodes": "node",
    "networks": "network",
    "configs": "config",
    "secrets": "secret",
    "services": "service",
}
_SHOWN = 60
_REASONS = {
    "node *": "labels are written where both clusters have a node of that name",
    "network ingress: *": "each cluster has its own; it can be removed and made anew",
    "settings: EncryptionConfig*": "locking gives a new key to keep: `shoal swarm update --autolock`",
}


@dataclass(frozen=True)
class Difference:
    """A difference has one field's two values, either of which may be MISSING."""

    place: str
    """This names the field, as in `service web: TaskTemplate.ContainerSpec.Image`."""
    old: Any
    new: Any

    @property
    def reason(self) -> str:
        """Return why the difference may be expected, or ""."""
        return next((why for pattern, why in _REASONS.items() if fnmatchcase(self.place, pattern)), "")

    def __str__(self) -> str:
        text = f"{self.place}: {_shown(self.old)} there, {_shown(self.new)} in Shoal"
        return f"{text} ({self.reason})" if self.reason else text


def between(old: Swarm, new: Swarm) -> Iterator[Difference]:
    """Return all differences between two swarms, kind by kind."""
    yield from of_values("settings", old.settings, new.settings)
    for part in fields(Swarm):
        if part.name != "settings":
            before, after = getattr(old, part.name), getattr(new, part.name)
            names = {*before, *after}
            if part.name == "nodes":  # only their labels move
                names = {name for name, spec in before.items() if spec.get("Labels")}
            for name in sorted(names):
                there, here = before.get(name, MISSING), after.get(name, MISSING)
                yield from of_values(f"{_KINDS[part.name]} {name}", there, here)


def of_values(place: str, old: Any, new: Any, path: str = "") -> Iterator[Difference]:
    """Return the differences within one object, which `place` names."""
    if isinstance(old, Mapping) and isinstance(new, Mapping):
        for key in sorted({*old, *new}):
            inner = f"{path}.{key}" if path else str(key)
            yield from of_values(place, old.get(key, MISSING), new.get(key, MISSING), inner)
    elif isinstance(old, list) and isinstance(new, list) and len(old) == len(new):
        for index, (there, here) in enumerate(zip(old, new, strict=True)):
            yield from of_values(place, there, here, f"{path}[{index}]")
    elif old != new:
        yield Difference(f"{place}: {path}" if path else place, old, new)


def fields_of(value: Any) -> int:
    """Count the single values that a comparison looks at."""
    if isinstance(value, Mapping):
        return sum(fields_of(item) for item in value.values()) or 1
    if isinstance(value, list):
        return sum(fields_of(item) for item in value) or 1
    return 1


def _shown(value: Any) -> str:
    if value is MISSING:
        return "missing"
    text = "present" if isinstance(value, Mapping) else json.dumps(value, ensure_ascii=False)
    return text if len(text) <= _SHOWN else f"{text[: _SHOWN - 1]}…"
