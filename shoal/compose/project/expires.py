"""`x-shoal.expires` at the top of a file is `7d`, or `{after: 7d, volumes: true}`."""

from typing import Annotated, NamedTuple, TypedDict

from cluster.values.quantities import lifetime
from shoal.compose.syntax import reading
from shoal.compose.syntax.node import ComposeError, Node


class Expires(NamedTuple):
    """The stack is removed so many ns `after` its last deployment."""

    after: int
    volumes: bool = False


def _after(node: Node) -> int:
    return reading.located(node, lifetime)


class _Written(TypedDict, total=False):
    after: Annotated[int, _after]
    volumes: Annotated[bool, reading.truth]


def read_expires(node: Node) -> Expires:
    """Read the key's value. Raises ComposeError."""
    if not node.items:
        return Expires(_after(node))
    given = reading.record(node, _Written)
    if "after" not in given:
        raise ComposeError(node, "specify when the stack expires, for example `after: 7d`")
    return Expires(given["after"], given.get("volumes", False))
