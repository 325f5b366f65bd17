"""The JSON of all cluster objects shares these types and fields."""

from collections.abc import Callable
from typing import Any

from cluster.objects import Network, StoreObject
from cluster.values.timestamps import rfc3339

Json = dict[str, Any]
NetworkOf = Callable[[str], Network | None]
"""A function of this type looks up a network by its id."""


def meta(value: StoreObject) -> Json:
    """Return the fields that every object's JSON has: id, version and timestamps."""
    return {
        "ID": value.id,
        "Version": {"Index": value.version},
        "CreatedAt": rfc3339(value.created_at),
        "UpdatedAt": rfc3339(value.updated_at),
    }


def omitempty(**fields: object) -> Json:
    """Return the fields that are not empty, zero or false, as Go's tag of this name does."""
    return {key: value for key, value in fields.items() if value}
