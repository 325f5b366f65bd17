"""The health action says what becomes of a task whose health check fails."""

from cluster.extensions.options import Extension, Option, Who
from cluster.extensions.parsers import choice

LABEL = "shoal.health.action"


def _is_unready(text: str) -> bool:
    return choice("replace", "unready")(text) == "unready"


STAYS_UNREADY = Option(
    LABEL,
    _is_unready,
    "If the health check fails: replace the task (default), or keep it unready until the check passes",
    "unready",
    node_feature="health-action",
)
HEALTH = Extension(
    "Health action", "how-to/services.md#health-checks", [STAYS_UNREADY], who=Who.TEAM, replaces_tasks=True
)
