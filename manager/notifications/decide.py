"""Decides what a channel has to be told of problems: begun, worse, changed or ended. Pure."""

from collections.abc import Collection, Iterable, Mapping, Sequence
from typing import NamedTuple

from msgspec.structs import replace

from cluster.objects.notifications import Told
from cluster.seams import SECOND
from cluster.values.problem import HOLD, Level, Problem

FLAP_WINDOW = 600 * SECOND
"""A problem that comes back within this time has returned. Its end is never held back for longer."""
FREE_RETURNS = 2
"""Each return after so many doubles the time for which a problem must be absent, or milder."""
RECOVERY = 60 * SECOND
"""What a problem has caused may begin or end so much later than it, and be no news."""
MAX_TOLD, MAX_TEXT_BYTES = 200, 600
"""A record keeps so many problems that have ended."""
_MAX_EFFECTS, _MAX_CAUSES = 50, 20


class Change(NamedTuple):
    """These problems began, ended, got worse and got a new cause. `told` is the channel's record once it has
    heard that."""

    began: Sequence[Problem]
    ended: Sequence[Told]
    told: tuple[Told, ...]
    worse: Sequence[Problem] = ()
    changed: Sequence[Problem] = ()

    @property
    def has_news(self) -> bool:
        """Whether a message is due."""
        return bool(self.began or self.ended or self.worse or self.changed)


NO_CHANGE = Change((), (), ())
"""Heartbeats and test messages tell of this."""


def levels(problems: Iterable[Problem | Told]) -> set[str]:
    """Return a name for each severity that each problem reaches, for each of its causes and effects. That
    of the lowest severity is the problem's key."""
    return {_level(each.key, mark) for each in problems for mark in _marks(each)}


def _marks(problem: Problem | Told) -> tuple[int | str, ...]:
    effects = problem.effects[:_MAX_EFFECTS] if isinstance(problem, Problem) else ()
    return (*range(problem.severity + 1), *_causes(problem), *(each.key for each in effects))


def _level(key: str, mark: int | str) -> str:
    return f"{mark} {key}" if mark else key


def _causes(problem: Problem | Told) -> tuple[str, ...]:
    if isinstance(problem, Told):
        return problem.causes
    return tuple(dict.fromkeys((problem.kind.name, *problem.causes)))


def end_hold(returns: int) -> int:
    """Return for how long a problem that has returned so often must be absent, or milder."""
    return min(FLAP_WINDOW, HOLD << min(10, max(0, returns - FREE_RETURNS)))


def decide(
    told: Sequence[Told],
    present: Mapping[str, Problem],
    steady: Mapping[str, int],
    unsure: Collection[str],
    now: int,
) -> Change:
    """Return what is new. `steady`: for how long each of the `levels` has been present or absent. `unsure`:
    the keys, or their ends, of problems that can't be seen now, and so don't end."""
    known = {each.key: each for each in told if not each.ended_at or now - each.ended_at < FLAP_WINDOW}
    ended: list[Told] = []
    news: dict[str, list[Problem]] = {"began": [], "worse": [], "changed": []}
    for key, each in known.items():
        gone = key not in present and steady.get(key, 0) >= end_hold(each.returns)
        if gone and not each.ended_at and key not in unsure and key.partition("/")[2] not in unsure:
            known[key] = Told(key=key, text="", ended_at=now, effects=each.effects, returns=each.returns)
            ended.append(each)
    recovering = (e for e in known.values() if e.key not in present and now - (e.ended_at or now) < RECOVERY)
    covered = {effect for each in recovering for effect in each.effects}
    for key, problem in present.items():
        before, event = known.get(key), ""
        if before is not None and not before.ended_at:
            event, known[key] = _follow(before, problem, steady)
        elif steady[key] >= problem.kind.hold and _as_effect(problem) not in covered:
            event, known[key] = "began", _told(problem, before.returns + 1 if before else 0)
        if event:
            news[event].append(problem)
    over = sorted((each for each in known.values() if each.ended_at), key=lambda each: -each.ended_at)
    for each in over[MAX_TOLD:]:
        del known[each.key]
    return Change(news["began"], ended, tuple(known.values()), news["worse"], news["changed"])


def _follow(before: Told, problem: Problem, steady: Mapping[str, int]) -> tuple[str, Told]:
    """Return the news of a problem that was told, or "", and its record."""
    key, hold, quiet = problem.key, problem.kind.hold, end_hold(before.returns)
    if not before.kind:  # only the present problem can say what a record with just a text has told of
        before = replace(_told(problem, before.returns), severity=before.severity)
    causes = _causes(problem)
    kept = [each for each in before.causes if each in causes or steady.get(_level(key, each), 0) < quiet]
    fresh = [each for each in causes if each not in kept and steady.get(_level(key, each), 0) >= hold]
    worse = problem.severity > before.severity and steady[_level(key, before.severity + 1)] >= hold
    severity = before.severity
    while severity > problem.severity and steady[_level(key, severity)] >= quiet:
        severity -= 1
    eased = severity < before.severity or len(kept) < len(before.causes)
    calm = all(steady.get(each, 0) >= 2 * FLAP_WINDOW for each in levels([before, problem]))
    late = _late_effects(before, problem) if steady[key] > RECOVERY else []
    waiting = [each for each in late if steady.get(_level(key, each.key), 0) < each.kind.hold]
    worse = worse or len(waiting) < len(late)
    record = replace(
        before,
        severity=severity,
        causes=tuple(kept),
        effects=_effects([each for each in problem.effects if each not in waiting], before.effects),
        returns=0 if calm else before.returns + eased,  # what eases may come again
    )
    if not (worse or fresh):
        return "", record
    retold = _told(problem, record.returns)
    causes = tuple(dict.fromkeys((*kept, *causes)))[-_MAX_CAUSES:]
    severity = max(severity, problem.severity)
    return "worse" if worse else "changed", replace(
        retold, severity=severity, causes=causes, effects=record.effects
    )


def _as_effect(problem: Problem) -> str:
    return f"{problem.kind.name} {problem.key}"


def _late_effects(before: Told, problem: Problem) -> list[Problem]:
    """Return the critical effects that no message has named. They are news, long after their cause began."""
    named = {each.partition(" ")[2] for each in before.effects}
    effects = problem.effects if len(before.effects) < _MAX_EFFECTS else ()
    return [each for each in effects[:_MAX_EFFECTS] if each.level is Level.CRITICAL and each.key not in named]


def _effects(effects: Iterable[Problem], earlier: tuple[str, ...] = ()) -> tuple[str, ...]:
    return tuple(dict.fromkeys((*earlier, *map(_as_effect, effects))))[:_MAX_EFFECTS]


def _told(problem: Problem, returns: int) -> Told:
    return Told(
        key=problem.key,
        text=problem.text.encode()[: MAX_TEXT_BYTES // 3].decode(errors="ignore"),
        flaps=returns > FREE_RETURNS,
        severity=problem.severity,
        kind=problem.kind.name,
        subject=problem.subject,
        subject_id=problem.subject_id,
        stack=problem.stack,
        since=problem.since,
        causes=_causes(problem),
        effects=_effects(problem.effects),
        returns=returns,
    )
