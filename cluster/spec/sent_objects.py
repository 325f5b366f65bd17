"""A service's empty objects, such as `"Limits": {}`, are shown as they were sent: Go clients rely on them.

A stored template has none, so that they never look like a change. The service stores beside it the paths of
the objects that its template was sent with, and they are put back for display.
"""

from collections.abc import Collection, Iterator
from functools import cache
from typing import Any, get_args

import msgspec

from cluster.spec import ContainerSpec, Mount, TaskSpec


def sent_objects(template: TaskSpec) -> tuple[str, ...]:
    """Return the paths of a template's optional objects, empty or not: `resources.limits`."""
    return tuple(_paths(template, ""))


def with_objects(template: TaskSpec, paths: Collection[str]) -> TaskSpec:
    """Return the template with an empty object at each of the paths at which it has none."""
    shown: TaskSpec = _restored(template, "", paths) if paths else template
    return shown


@cache
def _optional(kind: type[msgspec.Struct]) -> tuple[tuple[str, type[msgspec.Struct]], ...]:
    return tuple(
        (field.name, each)
        for field in msgspec.structs.fields(kind)
        for each in get_args(field.type)
        if field.default is None and isinstance(each, type) and issubclass(each, msgspec.Struct)
    )


def _of_mount(mount: Mount) -> str:
    """Return the prefix of a mount's paths. It has the target, because the order of mounts is not kept."""
    return f"{mount.target}:"


def _paths(value: Any, prefix: str) -> Iterator[str]:
    kind: type[msgspec.Struct] = type(value)
    for name, _ in _optional(kind):
        if (held := getattr(value, name)) is not None:
            yield f"{prefix}{name}"
            yield from _paths(held, f"{prefix}{name}.")
    for mount in value.mounts or () if isinstance(value, ContainerSpec) else ():
        yield from _paths(mount, _of_mount(mount))


def _restored(value: Any, prefix: str, paths: Collection[str]) -> Any:
    changes = {}
    kind: type[msgspec.Struct] = type(value)
    for name, empty in _optional(kind):
        if (path := f"{prefix}{name}") in paths:
            changes[name] = _restored(getattr(value, name) or empty(), f"{path}.", paths)
    if isinstance(value, ContainerSpec) and value.mounts:
        changes["mounts"] = [_restored(mount, _of_mount(mount), paths) for mount in value.mounts]
    return msgspec.structs.replace(value, **changes) if changes else value
