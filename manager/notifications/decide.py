"""This module decides which beginnings and ends of problems a channel has to be told of. Pure."""

from collections.abc import Collection, Mapping, Sequence
from typing import NamedTuple

from msgspec.structs import replace

from cluster.objects.notifications import Told
from cluster.seams import SECOND
from manager.overview.problem import Problem

HOLD = 15 * SECOND
"""A problem must be present, or absent, for this long."""
FLAP_WINDOW = 600 * SECOND
"""A problem that returns within this time flaps, and must then be absent for as long."""
MAX_TOLD, MAX_TEXT_BYTES = 200, 600


class Change(NamedTuple):
    """These problems began and ended. `told` is the channel's record once it has heard of that."""

    began: Sequence[Problem]
    ended: Sequence[Told]
    told: tuple[Told, ...]


NO_CHANGE = Change((), (), ())
"""Heartbeats and test messages tell of this."""


def decide(
    told: Sequence[Told],
    present: Mapping[str, Problem],
    steady: Mapping[str, int],
    unsure: Collection[str],
    now: int,
) -> Change:
    """Return what is new. `steady`: for how long each key has been present or absent. `unsure`: the subjects
    whose problems can't be seen now, and so don't end."""
    known = {each.key: each for each in told if not each.ended_at or now - each.ended_at < FLAP_WINDOW}
    ended, began = [], []
    for key, each in known.items():
        gone = key not in present and steady.get(key, 0) >= (FLAP_WINDOW if each.flaps else HOLD)
        if gone and not each.ended_at and key.partition("/")[2] not in unsure:
            known[key] = replace(each, ended_at=now)
            ended.append(each)
    for key, problem in present.items():
        before = known.get(key)
        if steady[key] >= HOLD and (before.ended_at if before else len(known) < MAX_TOLD):
            text = problem.text.encode()[:MAX_TEXT_BYTES].decode(errors="ignore")
            known[key] = Told(key=key, text=text, flaps=before is not None)
            began.append(problem)
    return Change(began, ended, tuple(known.values()))
