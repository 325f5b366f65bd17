"""These options say what ends a task, and whether it comes back: its health check, its node, or its time.

A task is *lost* if it goes with its node, and not by its program's own exit.
"""

from cluster.extensions.options import Extension, Modes, Option, Who
from cluster.extensions.parsers import choice, time
from cluster.seams import SECOND

HEALTH_ACTION = "shoal.health.action"
RESTART_LOST = "shoal.restart.lost"


def _is_unready(text: str) -> bool:
    return choice("replace", "unready")(text) == "unready"


STAYS_UNREADY = Option(
    HEALTH_ACTION,
    _is_unready,
    "If the health check fails: replace the task (default), or keep it unready until the check passes",
    "unready",
    node_feature="health-action",
)
HEALTH = Extension(
    "Health action", "reference/services.md#health-checks", [STAYS_UNREADY], who=Who.TEAM, replaces_tasks=True
)


def _is_always(text: str) -> bool:
    return choice("policy", "always")(text) == "always"


RESTARTS_LOST = Option(
    RESTART_LOST,
    _is_always,
    "Replace a task that went with its node or a reboot: as the restart policy says (default), or always",
    "always",
    node_feature="lost-tasks",
)
RESTART = Extension(
    "Lost tasks", "reference/services.md#restart-policy", [RESTARTS_LOST], who=Who.TEAM, modes=Modes.NO_JOBS
)

TIMEOUT = Option(
    "shoal.job.timeout",
    time(zero=False, limit=365 * 86400 * SECOND),
    "Time after which a job's task is stopped and has failed",
    "30m",
    node_feature="job-timeout",
)
JOB_TIMEOUT = Extension(
    "Job timeout", "how-to/jobs.md#limit-its-time", [TIMEOUT], who=Who.TEAM, modes=Modes.JOBS
)
