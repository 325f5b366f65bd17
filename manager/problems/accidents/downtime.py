"""A cluster is not healthy while a site is down, even if planned work is the cause. Pure."""

from cluster.objects import Service
from cluster.seams import SECOND
from cluster.values.problem import Problem
from manager.problems.releases import ANSWERS_ERRORS
from manager.problems.services import ALL_MISSING, tasks_key
from manager.profile.service import takes_traffic
from manager.store import View

MAX_GAP = 30 * SECOND
"""How long a service with routes or ports may have no ready task before the cluster is degraded."""


def keeps_site_down(view: View, problem: Problem, now: int) -> bool:
    """Return whether a problem has kept a service from serving its routes or ports for too long."""
    if problem.kind is ANSWERS_ERRORS:
        return True
    service = view.get(Service, problem.subject_id)
    if service is None or problem.key != tasks_key(service.id) or problem.severity < ALL_MISSING:
        return False
    # The stored times hold at a first look, and under a new leader. One in the future excuses nothing.
    created = [task.created_at for task in view.tasks_of_service(service.id) if not task.desired_state.stops]
    times = (problem.since, *(created or [service.updated_at]))
    return takes_traffic(service.spec) and any(abs(now - at) > MAX_GAP for at in times)
