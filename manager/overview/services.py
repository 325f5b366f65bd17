"""The overview lists the services that are not as their specs ask among its problems. Pure."""

from collections.abc import Collection, Iterable, Mapping

from manager.explain.formatting import many
from manager.overview.problem import Problem, capped
from manager.overview.reasons import Reasons
from manager.overview.rows import ServiceRow


def severity(running: int, desired: int, *, closed: bool) -> int:
    """Count what holds: tasks are missing, most are, all are, and requests don't reach it (`closed`)."""
    return sum((running < desired, 2 * running < desired, running == 0 < desired, closed))


def service_problems(
    services: Iterable[ServiceRow],
    reasons: Mapping[str, Reasons],
    degraded: Mapping[str, int],
    starting: Collection[str],
) -> list[Problem]:
    """Describe the services in trouble. `degraded` has their severities, and `starting` those whose new tasks
    only need time; both by id."""
    listed, unexplained = [], []
    for service in services:
        key, state = (
            f"service/{service.id}",
            f"Service {service.name}: {service.running} of {service.desired} run.",
        )
        advice = service.advice[0] if service.advice else f"`shoal service explain {service.name}` says more."
        expected, rank = service.id in starting, degraded.get(service.id, 0)
        own = reasons.get(service.id, Reasons())
        lead, count = (f"Job {service.name}:", own.of_job) if own.of_job else (state, 1)
        text, plain = (" ".join((lead, *why[:count])) for why in (service.why, own.plain))
        if own.of_job:
            listed.append(Problem(key, text, advice, plain=plain))
        elif service.why:
            listed.append(Problem(key, text, advice, expected=expected, severity=rank, plain=plain))
        elif service.id in degraded and service.id not in reasons:
            unexplained.append(Problem(key, state, advice, expected=expected, severity=rank))
    return listed + capped(
        unexplained,
        0,
        lambda more: f"The same may hold for {many(more, 'more service')}: `shoal service ls`.",
    )
