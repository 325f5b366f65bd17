"""Decides what a channel has to be told of problems: begun, worse or ended. Pure."""

from collections.abc import Collection, Iterable, Mapping, Sequence
from typing import NamedTuple

from msgspec.structs import replace

from cluster.objects.notifications import Told
from cluster.seams import SECOND
from manager.overview.problem import Problem

HOLD = 15 * SECOND
"""A problem must be present, worse or absent for this long."""
FLAP_WINDOW = 600 * SECOND
"""A problem that returns within this time flaps, and must then be absent for as long. One that
has been milder for this long can get worse again."""
MAX_TOLD, MAX_TEXT_BYTES = 200, 600


class Change(NamedTuple):
    """These problems began, ended and got worse. `told` is the channel's record once it has heard that."""

    began: Sequence[Problem]
    ended: Sequence[Told]
    told: tuple[Told, ...]
    worse: Sequence[Problem] = ()

    @property
    def has_news(self) -> bool:
        """Whether a message is due."""
        return bool(self.began or self.ended or self.worse)


NO_CHANGE = Change((), (), ())
"""Heartbeats and test messages tell of this."""


def levels(problems: Iterable[Problem | Told]) -> set[str]:
    """Return a name for each severity that each problem reaches. That of the lowest is the problem's key."""
    return {_level(each.key, severity) for each in problems for severity in range(each.severity + 1)}


def _level(key: str, severity: int) -> str:
    return f"{severity} {key}" if severity else key


def _told(problem: Problem, *, flaps: bool) -> Told:
    text = problem.text.encode()[:MAX_TEXT_BYTES].decode(errors="ignore")
    return Told(key=problem.key, text=text, flaps=flaps, severity=problem.severity)


def decide(
    told: Sequence[Told],
    present: Mapping[str, Problem],
    steady: Mapping[str, int],
    unsure: Collection[str],
    now: int,
) -> Change:
    """Return what is new. `steady`: for how long each of the `levels` has been present or absent. `unsure`:
    the subjects whose problems can't be seen now, and so don't end."""
    known = {each.key: each for each in told if not each.ended_at or now - each.ended_at < FLAP_WINDOW}
    ended, began, worse = [], [], []
    for key, each in known.items():
        gone = key not in present and steady.get(key, 0) >= (FLAP_WINDOW if each.flaps else HOLD)
        if gone and not each.ended_at and key.partition("/")[2] not in unsure:
            known[key] = replace(each, ended_at=now)
            ended.append(each)
    for key, problem in present.items():
        before = known.get(key)
        if before is None or before.ended_at:
            if steady[key] >= HOLD and (before or len(known) < MAX_TOLD):
                known[key] = _told(problem, flaps=before is not None)
                began.append(problem)
        elif problem.severity > before.severity and steady[_level(key, before.severity + 1)] >= HOLD:
            known[key] = _told(problem, flaps=before.flaps)
            worse.append(problem)
        elif problem.severity < before.severity and steady[_level(key, before.severity)] >= FLAP_WINDOW:
            known[key] = replace(before, severity=before.severity - 1)
    return Change(began, ended, tuple(known.values()), worse)
