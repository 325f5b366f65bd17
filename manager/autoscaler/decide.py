"""A service's number of tasks is a pure function of its load, now and before.

As Kubernetes' HorizontalPodAutoscaler decides: the ratio of what is measured to what is aimed at, with a
tolerance; tasks without figures count such that the number moves less; and of all that the load has asked for
within a while, the minimum counts for more tasks, and the maximum for fewer.

A new leader does not know the earlier recommendations, so it waits a whole window before it scales down.
"""

import math
from collections.abc import Sequence
from typing import NamedTuple

from cluster.extensions.autoscaling import DOWN_AFTER, MAX, MIN, UP_AFTER, Scaling
from cluster.seams import SECOND
from cluster.values.quantities import span
from manager.explain.formatting import many

TOLERANCE = 0.1
"""A load that is no farther from its target changes nothing."""
MAX_STEP = 4
"""One decision adds so many tasks, or doubles their number if that is more."""
MAX_GAP = 60 * SECOND
"""After so long without a decision, nobody knows what the load asked for meanwhile."""
_ROUNDING = 1e-9


class Load(NamedTuple):
    """A load is one metric of a service."""

    words: str
    """What there is and what is aimed at, or why that is not known."""
    target: float
    """How much each task should have."""
    total: float = 0.0
    """How much those that are known have."""
    known: int = 0
    keeps_last: bool = True
    """Whether it says anything of the last task: a program that nobody uses takes CPU and memory, too."""


class Recommendation(NamedTuple):
    """A recommendation is the number of tasks that the load asked for. `at` by the monotonic clock, in ns."""

    at: int
    tasks: int


class Decision(NamedTuple):
    """A decision says how many tasks the service gets, why, and what the next decision has to know."""

    tasks: int
    reason: str
    past: tuple[Recommendation, ...]


def decide(
    settings: Scaling,
    tasks: int,
    loads: Sequence[Load],
    past: tuple[Recommendation, ...],
    now: int,
    hold: str = "",
) -> Decision:
    """Decide the replicas of a service that should have `tasks` by now. `now` by the monotonic clock.

    Args:
        loads: one for each measure in the settings.
        past: what the last decision returned; empty at first, as after a change of leader.
        hold: why the number may not change at present, if so.
    """
    if not past or now - past[-1].at > MAX_GAP:
        past = (Recommendation(now, tasks),)
    if hold:
        return Decision(tasks, hold, _added(past, Recommendation(now, tasks), settings))
    counts = [(_wanted(load, tasks), load) for load in loads]
    if not settings.least:
        counts = [(count if count > 1 or load.keeps_last else 0, load) for count, load in counts]
    wanted, cause = max(((count, load.words) for count, load in counts), key=lambda each: each[0])
    unknown = next((load.words for load in loads if not load.known and tasks), "")
    asked = settings.bounded(wanted)
    minimum = min([asked, *(each.tasks for each in past if now - each.at < settings.up_after)])
    maximum = max([asked, *(each.tasks for each in past if now - each.at < settings.down_after)])
    step = max(2 * tasks, tasks + MAX_STEP)
    replicas = settings.bounded(min(max(tasks, minimum), maximum, step))
    reason = _reason(settings, tasks, wanted, replicas, cause if wanted > tasks else unknown or cause)
    return Decision(replicas, reason, _added(past, Recommendation(now, asked), settings))


def _wanted(load: Load, tasks: int) -> int:
    """How many tasks this load asks for."""
    if not tasks:
        return math.ceil(load.total / load.target - _ROUNDING)
    if not load.known:
        return tasks
    more = load.total > load.known * load.target
    missing = max(0, tasks - load.known)
    total = load.total + (0 if more else missing * load.target)
    ratio = total / ((load.known + missing) * load.target)
    if abs(ratio - 1) <= TOLERANCE or more != (ratio > 1):
        return tasks
    return math.ceil(total / load.target - _ROUNDING)


def _added(
    past: tuple[Recommendation, ...], latest: Recommendation, settings: Scaling
) -> tuple[Recommendation, ...]:
    longest = max(settings.up_after, settings.down_after)
    return (*(each for each in past if latest.at - each.at < longest), latest)


def _reason(settings: Scaling, tasks: int, wanted: int, replicas: int, cause: str) -> str:
    if replicas != tasks:
        return f"{cause}: {many(replicas, 'task')} instead of {tasks}"
    if wanted > settings.most and tasks == settings.most:
        return f"{cause}: {many(wanted, 'task')} would do, but {MAX} is {settings.most}"
    if wanted < settings.least and tasks == settings.least:
        return f"{cause}: that needs no more than the {settings.least} of {MIN}"
    if wanted == tasks:
        return cause
    label, after = (UP_AFTER, settings.up_after) if wanted > tasks else (DOWN_AFTER, settings.down_after)
    return f"{cause}: {many(wanted, 'task')} would do, if that lasts for {span(after)} ({label})"
