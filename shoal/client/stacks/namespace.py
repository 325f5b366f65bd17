"""A stack's objects have the same names and labels as with docker, so that both commands can be mixed."""

import re
from collections.abc import Mapping

from cluster.errors import InvalidArgument
from cluster.values import stack_label

NAMESPACE = stack_label.STACK
IMAGE = stack_label.IMAGE

_STACK_NAME = re.compile(r"[a-zA-Z0-9](?:[a-zA-Z0-9_.-]*[a-zA-Z0-9])?")


class Namespace:
    """A namespace is a stack's name. Raises InvalidArgument when it can't begin the name of a service."""

    def __init__(self, name: str) -> None:
        if len(name) > 50 or not _STACK_NAME.fullmatch(name):
            raise InvalidArgument(
                f"invalid stack name {name!r}: at most 50 letters, digits, - _ and ., "
                "the first and the last a letter or digit"
            )
        self.name = name

    def scope(self, name: str) -> str:
        """Return the full name of an object of the stack."""
        return f"{self.name}_{name}"

    def descope(self, name: str) -> str:
        """Return an object's name without the stack's."""
        return name.removeprefix(f"{self.name}_")

    def labels(self, given: Mapping[str, str] | None = None) -> dict[str, str]:
        """Return labels with the stack's label added."""
        return {**(given or {}), NAMESPACE: self.name}

    @property
    def filter(self) -> dict[str, list[str]]:
        """This filter lists the objects of the stack."""
        return {"label": [f"{NAMESPACE}={self.name}"]}
