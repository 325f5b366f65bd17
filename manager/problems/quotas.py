"""A stack can be over its quota, when that was set or lowered later. Pure."""

from collections.abc import Iterator

from cluster.values.problem import Area, Kind, Level, Problem
from manager.problems.snapshot import Detector, Snapshot
from manager.rbac.quotas import quota_problems

OVER_QUOTA = Kind(
    "over-quota",
    "stack",
    Area.SERVICES,
    Level.WARNING,
    meaning="A stack uses more than its quota allows.",
    cure="Reduce the stack's usage, or ask an admin to raise the quota.",
    ended="Stack {subject} is no longer over a quota.",
)


def _detect(snapshot: Snapshot) -> Iterator[Problem]:
    for stack, text in quota_problems(snapshot.view, snapshot.who):
        yield Problem(f"quota/{stack}", text, OVER_QUOTA.cure, kind=OVER_QUOTA, subject=stack, stack=stack)


DETECTOR = Detector((OVER_QUOTA,), _detect)
