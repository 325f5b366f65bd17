"""The tasks of the services in one affinity group run on one node, so that they can share its volumes."""

import re

from cluster.errors import InvalidArgument
from cluster.extensions.options import Extension, Form, Labels, Option, Who

LABEL = "shoal.affinity"
VOLUMES, CONSTRAINTS = f"{LABEL}.volumes", f"{LABEL}.constraints"
OFF = "off"
_NAME = re.compile(r"[a-zA-Z0-9][a-zA-Z0-9_.-]{0,62}")


def _parse(text: str) -> str:
    if not _NAME.fullmatch(name := text.strip()):
        raise InvalidArgument(
            f"write a name of at most 63 letters, digits, - _ and ., or {OFF}, not {text!r}"
        )
    return name


def _items(text: str) -> tuple[str, ...]:
    return tuple(filter(None, map(str.strip, text.split(","))))


_GROUP = Option(
    LABEL,
    _parse,
    "Name of an affinity group, or off. A stack's services in the same group run on the same node",
    "uploads",
)
_VOLUMES = Option(
    VOLUMES,
    _items,
    "Local volume that another service in the affinity group needs (set by deployments)",
    "shop_db",
    form=Form.LIST,
)
_CONSTRAINTS = Option(
    CONSTRAINTS,
    _items,
    "Placement constraint of another service in the affinity group (set by deployments)",
    "node.role==worker",
    form=Form.LIST,
)
AFFINITY = Extension(
    "Affinity",
    "reference/placement.md#affinity",
    [_GROUP, _VOLUMES, _CONSTRAINTS],
    who=Who.TEAM,
    carried=True,
)


def affinity(labels: Labels) -> str:
    """Return the name of a service's affinity group, or ""."""
    name = _GROUP.get(labels) or OFF
    return "" if name == OFF else name


def group_needs(labels: Labels) -> tuple[tuple[str, ...], tuple[str, ...]]:
    """Return the local volumes and the constraints that a service states for the others in its group."""
    return _VOLUMES.get(labels) or (), _CONSTRAINTS.get(labels) or ()
