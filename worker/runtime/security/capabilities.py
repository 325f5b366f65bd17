"""A container's capabilities are Docker's default set, plus those added, minus those dropped."""

from collections.abc import Sequence
from functools import cache
from pathlib import Path

from cluster.errors import InvalidArgument
from cluster.values.linux import CAPABILITIES, DEFAULT_CAPABILITIES, capability

DEFAULT = list(DEFAULT_CAPABILITIES)

ALL = CAPABILITIES


@cache
def own() -> frozenset[str]:
    """Return the capabilities of this process; a container can't have more."""
    for line in Path("/proc/self/status").read_text().splitlines():
        if line.startswith("CapEff:"):
            mask = int(line.split()[1], 16)
            return frozenset(name for bit, name in enumerate(ALL) if mask >> bit & 1)
    return frozenset(ALL)


def _normal(name: str) -> str:
    normal = capability(name)
    if normal is None:
        raise InvalidArgument(f"invalid capability: {name!r}")
    return normal


def effective(add: Sequence[str], drop: Sequence[str], available: frozenset[str]) -> list[str]:
    """Return the container's capabilities, in a fixed order. `ALL` may be added or dropped."""
    added, dropped = {_normal(name) for name in add}, {_normal(name) for name in drop}
    if "ALL" in added:
        kept = set(ALL) - dropped
    elif "ALL" in dropped:
        kept = added
    else:
        kept = (set(DEFAULT) | added) - dropped
    return [name for name in ALL if name in kept and name in available]
