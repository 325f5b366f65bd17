"""Merge several Compose files as `docker stack` does.

Services merge key by key; a later file's network, volume, secret or config replaces an earlier one's.
"""

from collections.abc import Callable, Mapping
from typing import Any, Final, TypeVar, cast

from shoal.compose.syntax.long_form import LongAttachment, LongDependency, LongFile, LongService
from shoal.compose.syntax.reading import X_SHOAL

PARTS: Final = ("services", "networks", "volumes", "secrets", "configs")
_TEXTS = frozenset({"labels", "sysctls", "options", "ulimits", X_SHOAL})
"""Mappings in which an empty value counts, too."""
_COMMANDS = frozenset({"command", "entrypoint"})
_Part = TypeVar("_Part", bound=Mapping[str, object])


def merge(base: LongFile, over: LongFile, warn: Callable[[str], None]) -> LongFile:
    """Merge two files in their long form; top-level extension fields are those of the first.

    `warn` is told what docker's way of merging leaves out of a service's own list.
    """
    parts = {part: {**base.get(part, {}), **over[part]} for part in PARTS if part in over}
    merged = cast("LongFile", {**base, **parts})
    for name, service in over.get("services", {}).items():
        if name in base.get("services", {}):
            merged["services"][name] = _service(name, base["services"][name], service, warn)
    return merged


def _service(name: str, base: LongService, over: LongService, warn: Callable[[str], None]) -> LongService:
    def unique(key: str, old: list[_Part], new: list[_Part], identity: Callable[[_Part], Any]) -> list[_Part]:
        """In these lists a later item takes the place of an earlier one with the same identity."""
        for items in (old, new):
            if len(set(map(identity, items))) < len(items):
                warn(f"service {name}: of {key} that are alike only the last counts, as with docker")
        return sorted({identity(item): item for item in (*old, *new)}.values(), key=identity)

    merged = cast("LongService", _merged(base, over))
    ports, mounts = over.get("ports", []), over.get("volumes", [])
    if "ports" in base:
        merged["ports"] = unique("ports", base["ports"], ports, lambda each: each.get("published", 0))
    if "volumes" in base:
        merged["volumes"] = unique("volumes", base["volumes"], mounts, lambda each: each.get("target", ""))
    for key in ("secrets", "configs"):
        if key in base:
            merged[key] = unique(key, base[key], over.get(key, []), lambda each: each.get("source", ""))
    if "test" in base.get("healthcheck", {}) and "test" in over.get("healthcheck", {}):
        warn(f"service {name}: healthcheck.test of both files is one command, as with docker")
    return merged


def _merged(base: Mapping[str, Any], over: Mapping[str, Any]) -> dict[str, object]:
    """A mapping over another. What is empty, false or no time takes no earlier value's place."""
    merged = dict(base)
    for key, new in over.items():
        old = base.get(key)
        if old is None or key in _COMMANDS:
            merged[key] = new
        elif type(old) not in (dict, list):  # also a variable that has the name of a service's key
            merged[key] = new if _says_something(new) else old
        elif key in _TEXTS:
            merged[key] = {**old, **new}
        elif key == "networks":
            merged[key] = {**old, **{name: _attachment(old.get(name), new[name]) for name in new}}
        elif key == "logging" and old.get("driver", new.get("driver")) != new.get(
            "driver", old.get("driver")
        ):
            merged[key] = new
        elif key == "depends_on" and type(old) is not type(new):
            merged[key] = {**conditions(old), **conditions(new)}
        elif isinstance(old, dict) and isinstance(new, dict):
            merged[key] = _merged(old, new)
        elif isinstance(old, list) and isinstance(new, list):
            merged[key] = [*old, *new]
        elif _says_something(new):
            merged[key] = new
    return merged


def _says_something(value: object) -> bool:
    return value is not None and value is not False and value not in ("", "0s")


def _attachment(old: LongAttachment | None, new: LongAttachment | None) -> LongAttachment | None:
    """How a service attaches to a network: later aliases replace earlier ones, also when there are none."""
    if old is None or new is None:
        return old if new is None else new
    kept = old.copy()
    kept.pop("aliases", None)
    return {**kept, **new, "driver_opts": old["driver_opts"]} if "driver_opts" in old else kept | new


def conditions(depends_on: list[str] | dict[str, LongDependency]) -> dict[str, LongDependency]:
    """Return `depends_on` as a mapping."""
    return depends_on if isinstance(depends_on, dict) else {name: {} for name in depends_on}
