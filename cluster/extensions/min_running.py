"""A disruption budget is the minimum of a service's tasks that run while Shoal updates, drains or moves."""

from cluster.extensions.options import Extension, Labels, Modes, Option, Who
from cluster.extensions.parsers import share

LABEL = "shoal.min-running"
_MINIMUM = Option(
    LABEL,
    share,
    "Disruption budget: number or percentage of tasks that must keep running during updates and drains",
    "80%",
)
DISRUPTION_BUDGET = Extension(
    "Disruption budget",
    "reference/services.md#disruption-budget",
    [_MINIMUM],
    who=Who.TEAM,
    modes=Modes.REPLICATED,
    carried=True,
)


def min_running(labels: Labels, replicas: int) -> int:
    """Return how many of so many replicas must keep running; 0 without a budget."""
    minimum = _MINIMUM.get(labels)
    return minimum.of(replicas) if minimum is not None else 0
