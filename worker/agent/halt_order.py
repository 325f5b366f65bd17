"""When the machine stops, a task runs on briefly for the node's tasks that depend on it. Pure.

A worker whose broker has gone can't sign off, and would hold up the machine for its whole grace period.
"""

from cluster.extensions.depends_on import depends_on, whole_name
from cluster.objects import Task
from cluster.seams import SECOND
from cluster.spec import ServiceSpec
from cluster.spec.effective import stop_grace_period

MAX_WAIT = 20 * SECOND
"""All waiting ends this long after the shutdown began, also in a chain or a cycle. It is short, because a
hypervisor or a battery may not wait for a slow worker, and its database must have stopped by then."""
_SYSTEMD_LIMIT = 1800 * SECOND


def needs(task: Task, other: Task) -> bool:
    """Return whether a task's service depends on another task's."""
    spec = ServiceSpec(labels=task.service_labels)
    return any(whole_name(spec, each.name) == other.service_name for each in depends_on(spec.labels))


def longest_wait(task: Task) -> int:
    """Return how long a task may wait for its dependents, in ns: not at all, if its own grace period may need
    all the time that systemd gives a shutdown."""
    grace = stop_grace_period(task.spec.container_spec)
    return MAX_WAIT if 0 <= grace < _SYSTEMD_LIMIT - MAX_WAIT else 0
