"""These pure functions turn the list of problems into one channel's news, and its delivery into a record."""

from collections import defaultdict
from collections.abc import Collection, Mapping, Sequence

from cluster.objects import Node
from cluster.objects.notifications import Channel, Told
from cluster.states import NodeState
from cluster.values.problem import Area, Problem
from cluster.values.quantities import span
from manager.notifications.decide import FREE_RETURNS, MAX_TOLD, Change, end_hold, levels
from manager.notifications.news import News
from manager.problems.channels import channel_key
from manager.problems.detectors import DETECTORS, KINDS
from manager.problems.endings import ending
from manager.problems.monitor import Look
from manager.problems.services import tasks_key
from manager.problems.shares import in_turns, within_shares

SHARE = 50
"""So many problems of one kind and stack are told one by one."""


def alarms(problems: Sequence[Problem], told: Collection[str]) -> dict[str, Problem]:
    """Return the problems that are worth a message, by key: first causes with their effects, within their
    stacks' shares. The problems of the keys `told` keep their places."""
    effects: defaultdict[str, list[Problem]] = defaultdict(list)
    for each in problems:
        if not each.expected:
            effects[each.part_of].append(each)
    return {
        each.key: each._replace(effects=tuple(effects[each.key]))
        for each in within_shares(effects[""], SHARE, told)
    }


def for_channel(channel: Channel, present: Mapping[str, Problem]) -> dict[str, Problem]:
    """Return the problems but the channel's own, and without what tasks printed unless it asks for that."""
    own = channel_key(channel.name)
    return {key: e if channel.include_output else _plain(e) for key, e in present.items() if key != own}


def _plain(problem: Problem) -> Problem:
    return problem._replace(
        text=problem.plain or problem.text,
        effects=tuple(map(_plain, problem.effects)),
    )


def unsure(look: Look, told: Sequence[Told]) -> set[str]:
    """Return the keys of the problems that must not end: they are still listed, or can't be seen now."""
    listed = {each.key for each in look.problems}
    silent = {node.id for node in look.snapshot.view.all(Node) if node.status.state is not NodeState.READY}

    def is_hidden(each: Told) -> bool:
        """A node that is down reports nothing, and only tasks that run show what data they have."""
        if any(
            e.hides and KINDS.get(each.kind) in e.kinds and e.hides(look.snapshot, each) for e in DETECTORS
        ):
            return True
        of_data = each.kind in KINDS and KINDS[each.kind].area is Area.DATA
        return each.subject_id in silent or (of_data and tasks_key(each.subject_id) in listed)

    return (
        listed
        | silent
        | {each.key for each in told if look.blind or (each.key not in listed and is_hidden(each))}
    )


def news_of(change: Change, steady: Mapping[str, int], now: int, look: Look | None = None) -> list[News]:
    """Return the news by area, and within one by turns of the stacks."""
    returns = {each.key: each.returns for each in change.told}
    news = [
        *(News("worse", each) for each in change.worse),
        *(News("changed", each) for each in change.changed),
        *(News("began", _with_returns(each, returns[each.key])) for each in change.began),
        *(News("ended", ending(each, now - steady[each.key], look)) for each in change.ended),
    ]
    turns = in_turns(news, lambda each: (each.problem.kind, each.problem.stack))
    return sorted(turns, key=lambda each: each.problem.kind.area)


def _with_returns(problem: Problem, returns: int) -> Problem:
    if returns <= FREE_RETURNS:
        return problem
    hold = span(end_hold(returns))
    flaps = f"This problem keeps recurring, so it is reported as resolved only after {hold} without it."
    return problem._replace(text=f"{problem.text} {flaps}")


def after_delivery(before: Sequence[Told], change: Change, undelivered: Collection[str]) -> tuple[Told, ...]:
    """Return the new record, with the entries of these keys as they were."""
    kept = {each.key: each for each in before if each.key in undelivered}
    return tuple(kept.get(e.key, e) for e in change.told if e.key in kept or e.key not in undelivered)


def owed(change: Change, delivered: Collection[str]) -> dict[str, Problem]:
    """Return the problems of data that began, and that the channel has not got."""
    missed = [each for each in change.began if each.kind.area is Area.DATA and each.key not in delivered]
    return {each.key: each for each in missed[:MAX_TOLD]}


def with_owed(
    present: Mapping[str, Problem], steady: Mapping[str, int], missed: Mapping[str, Problem]
) -> tuple[Mapping[str, Problem], Mapping[str, int]]:
    """Return the problems and their times as if the missed ones were still there."""
    over = {key: each for key, each in missed.items() if key not in present}
    held = {level: each.kind.hold for each in over.values() for level in levels([each])}
    return ({**present, **over}, {**steady, **held}) if over else (present, steady)
