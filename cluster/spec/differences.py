"""Finds where two specs differ, by the paths of the Engine's JSON."""

from collections.abc import Iterator
from typing import NamedTuple

import msgspec

from cluster.spec.base import UNKNOWN_FIELDS


class Difference(NamedTuple):
    """A difference has a path, such as `TaskTemplate.ContainerSpec.Image`, and its old and new values."""

    path: str
    old: object
    new: object


def differences(old: object, new: object, path: str = "") -> Iterator[Difference]:
    """Yield the differences between two specs, in the order of the fields."""
    if old == new:
        return
    if not isinstance(old, msgspec.Struct) or type(old) is not type(new):
        yield Difference(path, old, new)
        return
    for field in msgspec.structs.fields(old):
        if field.encode_name != UNKNOWN_FIELDS:
            below = f"{path}.{field.encode_name}" if path else field.encode_name
            yield from differences(getattr(old, field.name), getattr(new, field.name), below)
