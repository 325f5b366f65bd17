"""Rebalancing moves a service's tasks to nodes with less load. Without it tasks stay, as in Swarm."""

from cluster.extensions.options import Extension, Form, Labels, Modes, Option, Who
from cluster.extensions.parsers import boolean

LABEL = "shoal.rebalance"
_ALLOWED = Option(LABEL, boolean, "Rebalance: move tasks to nodes with less load", "true", form=Form.SWITCH)
REBALANCING = Extension(
    "Rebalancing", "reference/placement.md#rebalancing", [_ALLOWED], who=Who.TEAM, modes=Modes.REPLICATED
)


def may_move(labels: Labels) -> bool:
    """Return whether a service's tasks may be rebalanced."""
    return _ALLOWED.get(labels) is True
