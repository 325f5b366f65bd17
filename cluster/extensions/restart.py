"""A task is *lost* if it goes with its node, and not by its program's own exit."""

from cluster.extensions.options import Extension, Modes, Option, Who
from cluster.extensions.parsers import choice

LABEL = "shoal.restart.lost"


def _is_always(text: str) -> bool:
    return choice("policy", "always")(text) == "always"


RESTARTS_LOST = Option(
    LABEL,
    _is_always,
    "Replace a task that went with its node or a reboot: as the restart policy says (default), or always",
    "always",
    node_feature="lost-tasks",
)
RESTART = Extension(
    "Lost tasks", "how-to/services.md#restart-policy", [RESTARTS_LOST], who=Who.TEAM, modes=Modes.NO_JOBS
)
