"""Parses placement constraints as SwarmKit does: `node.labels.disk==ssd`, `node.role!=manager`.

Key names compare without regard to case, except the label's own name; values compare without regard to
case. A node without the label has the value "". `node.ip` takes an address or a CIDR, `node.platform.arch`
both the kernel's words (x86_64) and images' (amd64).
"""

import ipaddress
import re
from collections.abc import Iterable
from dataclasses import dataclass
from functools import lru_cache

from cluster.errors import InvalidArgument
from cluster.objects import Node

_GO_NAMES = {"x86_64": "amd64", "aarch64": "arm64", "armv7l": "arm", "armv8l": "arm", "i686": "386"}
NODE_LABELS = "node.labels."
ENGINE_LABELS = "engine.labels."
_OPERATORS = ("==", "!=")
_KEY = re.compile(r"[a-z_][a-z0-9\-_.]+", re.IGNORECASE)
_VALUE = re.compile(r"[a-z0-9:\-_\s.*()?+\[\]\\^$|/]+", re.IGNORECASE)


@dataclass(frozen=True, slots=True)
class Constraint:
    """A constraint requires that a node's attribute `key` equals `value`, or does not."""

    key: str
    equal: bool
    value: str

    def __str__(self) -> str:
        return f"{self.key}{'==' if self.equal else '!='}{self.value}"

    def matches(self, node: Node) -> bool:
        """Return whether the node satisfies the constraint. An unknown key is satisfied by no node."""
        if self.by_address:
            return self.matches_address(node.status.address)
        actual = attribute(node, self.key)
        return actual is not None and (comparable(self.key, actual) == self.compared) is self.equal

    @property
    def by_address(self) -> bool:
        """Return whether the constraint is on the node's address, for which it may name a range."""
        return self.key.lower() == "node.ip"

    @property
    def compared(self) -> str:
        """Return the value in the form in which nodes' are compared with it."""
        return comparable(self.key, self.value)

    def matches_address(self, address: str) -> bool:
        """Return whether an address is, or is in, what the value names."""
        try:
            inside = ipaddress.ip_address(address) in ipaddress.ip_network(self.value, strict=False)
        except ValueError:
            return False
        return inside is self.equal


def comparable(key: str, value: str) -> str:
    """Return the form of a value of this key that is the same for values that are taken to be equal."""
    folded = value.casefold()
    return architecture(folded) if key.lower() == "node.platform.arch" else folded


def architecture(name: str) -> str:
    """Return an architecture in Go's words (amd64), which images are named by; nodes use the kernel's
    (x86_64)."""
    return _GO_NAMES.get(name.lower(), name.lower())


def attribute(node: Node, key: str) -> str | None:
    """Return the node's value of a constraint key other than `node.ip`; None when there is no such key."""
    lowered = key.lower()
    if lowered.startswith(NODE_LABELS):
        return (node.spec.labels or {}).get(key[len(NODE_LABELS) :], "")
    if lowered.startswith(ENGINE_LABELS):
        return node.description.engine.labels.get(key[len(ENGINE_LABELS) :], "")
    match lowered:
        case "node.id":
            return node.id
        case "node.hostname":
            return node.description.hostname
        case "node.role":
            return node.role.value
        case "node.platform.os":
            return node.description.platform.os
        case "node.platform.arch":
            return node.description.platform.architecture
    return None


def parse(expressions: Iterable[str]) -> tuple[Constraint, ...]:
    """Parse constraints as the user wrote them. Raises InvalidArgument, naming the one that is wrong."""
    return tuple(_parse(expression) for expression in expressions)


@lru_cache(maxsize=1024)
def _parse(expression: str) -> Constraint:
    for operator in _OPERATORS:
        key, separator, value = expression.partition(operator)
        if not separator:
            continue
        key, value = key.strip(), value.strip()
        if not _KEY.fullmatch(key):
            raise InvalidArgument(f"invalid constraint {expression!r}: key '{key}' is invalid")
        if not _VALUE.fullmatch(value):
            raise InvalidArgument(f"invalid constraint {expression!r}: value '{value}' is invalid")
        return Constraint(key, operator == "==", value)
    raise InvalidArgument(f"invalid constraint {expression!r}: expected one operator from ==, !=")


def matches(constraints: Iterable[Constraint], node: Node) -> bool:
    """Return whether the node satisfies all constraints."""
    return all(constraint.matches(node) for constraint in constraints)
