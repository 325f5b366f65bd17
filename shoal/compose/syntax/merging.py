"""Merge several Compose files as `docker stack` does.

Services merge key by key; a later file's network, volume, secret or config replaces an earlier one's.
"""

from collections.abc import Callable
from typing import Any

from shoal.compose.syntax.reading import X_SHOAL, Config

_TEXTS = frozenset({"labels", "sysctls", "options", "ulimits", X_SHOAL})
"""Mappings in which an empty value counts, too."""
_COMMANDS = frozenset({"command", "entrypoint"})
_IDENTITY: dict[str, Callable[[Config], Any]] = {
    "ports": lambda port: port.get("published", 0),
    "volumes": lambda mount: mount.get("target", ""),
    "secrets": lambda reference: reference.get("source", ""),
    "configs": lambda reference: reference.get("source", ""),
}
"""Lists in which a later item takes the place of an earlier one, and what tells them apart."""


def merge(base: Config, over: Config, warn: Callable[[str], None]) -> Config:
    """Merge two files in their long form; top-level extension fields are those of the first.

    `warn` is told what docker's way of merging leaves out of a service's own list.
    """
    merged = dict(base)
    for part, given in over.items():
        if part == "services":
            services = dict(base.get(part, {}))
            for name, service in given.items():
                services[name] = (
                    _service(name, services[name], service, warn) if name in services else service
                )
            merged[part] = services
        elif isinstance(given, dict) and not part.startswith("x-"):
            merged[part] = {**base.get(part, {}), **given}
    return merged


def _service(name: str, base: Config, over: Config, warn: Callable[[str], None]) -> Config:
    merged = _merged(base, over)
    for key, identity in _IDENTITY.items():
        if key in base:
            listed = [*base[key], *over.get(key, ())]
            found = {identity(item): item for item in listed}
            merged[key] = [found[which] for which in sorted(found)]
            for items in (base[key], over.get(key, ())):
                if len({identity(item) for item in items}) < len(items):
                    warn(f"service {name}: of {key} that are alike only the last counts, as with docker")
    if "test" in base.get("healthcheck", {}) and "test" in over.get("healthcheck", {}):
        warn(f"service {name}: healthcheck.test of both files is one command, as with docker")
    return merged


def _merged(base: Config, over: Config) -> Config:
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
            merged[key] = {**_conditions(old), **_conditions(new)}
        elif isinstance(old, dict) and isinstance(new, dict):
            merged[key] = _merged(old, new)
        elif isinstance(old, list) and isinstance(new, list):
            merged[key] = [*old, *new]
        elif _says_something(new):
            merged[key] = new
    return merged


def _says_something(value: Any) -> bool:
    return value is not None and value is not False and value not in ("", "0s")


def _attachment(old: Config | None, new: Config | None) -> Config | None:
    """How a service attaches to a network: later aliases replace earlier ones, also when there are none."""
    if old is None or new is None:
        return old if new is None else new
    kept = {key: value for key, value in old.items() if key != "aliases"}
    return kept | {key: value for key, value in new.items() if key != "driver_opts" or key not in old}


def _conditions(depends_on: list[str] | Config) -> Config:
    return depends_on if isinstance(depends_on, dict) else {name: {} for name in depends_on}
