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
    "What to do with an unhealthy task: replace (default), or unready, which keeps the task running "
    "but sends it no traffic until its health check passes",
    "unready",
    on_nodes=True,
)
HEALTH = Extension(
    "Health action", "reference/services.md#health-checks", [STAYS_UNREADY], who=Who.TEAM, replaces_tasks=True
)


def _is_always(text: str) -> bool:
    return choice("policy", "always")(text) == "always"


RESTARTS_LOST = Option(
    RESTART_LOST,
    _is_always,
    "When to replace a task after its node fails or reboots: policy (default), which follows the "
    "restart policy, or always",
    "always",
    on_nodes=True,
)
RESTART = Extension(
    "Lost tasks", "reference/services.md#restart-policy", [RESTARTS_LOST], who=Who.TEAM, modes=Modes.NO_JOBS
)

TIMEOUT = Option(
    "shoal.job.timeout",
    time(zero=False, limit=365 * 86400 * SECOND),
    "Stop a job's task and mark it as failed if it runs longer than this",
    "30m",
    on_nodes=True,
)
JOB_TIMEOUT = Extension(
    "Job timeout", "how-to/jobs.md#limit-its-time", [TIMEOUT], who=Who.TEAM, modes=Modes.JOBS
)
