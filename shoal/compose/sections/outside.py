"""Read `external`, which marks an object that a Compose file names and does not create."""

from typing import TypeVar

from shoal.compose.syntax import reading
from shoal.compose.syntax.long_form import LongNetwork, LongPayload, LongVolume
from shoal.compose.syntax.node import ComposeError, Node

_Resource = TypeVar("_Resource", LongNetwork, LongVolume, LongPayload)


def external(node: Node) -> bool | dict[str, str]:
    """Read `external`: true or false, or in the old form a mapping with the name."""
    if isinstance(node.value, dict):
        return {"name": "", **reading.section(node, {"name": reading.text})}
    return reading.truth(node)


def named(key: str, node: Node, resource: _Resource) -> _Resource:
    """Return what was read of a network, volume, secret or config, with its real name if it is external."""
    outside = resource.get("external")
    if not outside:
        return resource
    old_name = outside["name"] if isinstance(outside, dict) else ""
    if old_name and "name" in resource:
        raise ComposeError(node, "external.name and name conflict: write name alone")
    name = old_name or resource.get("name") or key
    return reading.with_extensions(resource | {"external": True, "name": name}, node)
