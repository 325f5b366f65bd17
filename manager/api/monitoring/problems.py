"""GET /shoal/problems is the monitor's list. The other handlers that show problems get them here, too."""

import asyncio
from collections.abc import Collection, Sequence
from typing import Protocol

from aiohttp import web

from cluster.api.documented import Query, documented
from cluster.api.problems import ProblemRow, problem_rows
from cluster.api.request import flag
from cluster.errors import InvalidArgument, NotFound
from cluster.objects import Service
from cluster.seams import SECOND, Clock
from cluster.values.problem import Level, Problem
from manager.admission.lookup import find_service
from manager.api.access import ACCESS, OVERVIEWS, Agents
from manager.api.answer import answer
from manager.api.caller import caller
from manager.api.networking.floating import shown
from manager.api.reads import paced_seen, read
from manager.dispatcher.queries.observed import Observed
from manager.health import ClusterHealth
from manager.problems.detectors import KINDS
from manager.problems.monitor import Monitor
from manager.problems.snapshot import Snapshot
from manager.store import View

_FILTERS = (
    Query("kind", "Only problems of this kind"),
    Query("severity", "Only problems of this severity: critical, warning or info"),
    Query("stack", "Only problems of this stack"),
    Query("service", "Only problems that concern this service"),
)
_OUTPUT = Query("output", "With false, the texts don't quote what tasks printed")
_PAUSE, _ANSWER_SECONDS = 10 * SECOND, 0.3
_COUNT_POLLS, _POLL_SECONDS = 10, 0.1


class Observer(Protocol):
    """`observe` needs this of a manager."""

    clock: Clock

    @property
    def agents(self) -> Agents:
        """Return the dispatcher."""

    def leading(self) -> bool:
        """Return whether this manager leads."""

    def error(self) -> str:
        """Return why this manager can't write, or ""."""


async def observe(access: Observer, monitor: Monitor) -> Observed:
    """Return what the leader knows beyond the state. It asks nodes and managers only while somebody looks, so
    after a pause those that answer get a moment for that, and a second more for their request counts."""
    if access.agents.observed().connected and abs(access.clock.now() - monitor.looked_at) > _PAUSE:
        await asyncio.sleep(_ANSWER_SECONDS)
    for _ in range(_COUNT_POLLS):
        if not (observed := access.agents.observed()).awaits_counts:
            break
        await asyncio.sleep(_POLL_SECONDS)
    return observed._replace(trouble=access.error() if access.leading() else "")


async def visible_problems(
    request: web.Request, view: View, managers: ClusterHealth | None = None
) -> Sequence[Problem]:
    """Return the problems that the caller may see; on a follower, those that the state shows. `managers`
    takes the place of the managers' earlier reports."""
    access, monitor = request.app[ACCESS], request.app[OVERVIEWS].monitor
    observed = await observe(access, monitor)
    snapshot = Snapshot(
        view,
        await paced_seen(request, view),
        observed._replace(managers=managers or observed.managers),
        access.board,
        access.clock.now(),
        caller(request).stacks,
        shown(request, view) if access.leading() else (),
    )
    return (await monitor.look(snapshot, access.logs)).problems


@documented(*_FILTERS, _OUTPUT, returns=list[ProblemRow])
async def list_problems(request: web.Request) -> web.Response:
    """List the problems, the most urgent first and each with its effects behind it.

    A filter that is given several times matches any of its values.
    """
    _check("filter", request.query.keys() - {_OUTPUT.name}, [each.name for each in _FILTERS])
    kinds, levels, stacks, names = (request.query.getall(each.name, []) for each in _FILTERS)
    _check("kind", kinds, sorted(KINDS))
    _check("severity", levels, list(Level))
    view = (await read(request)).view
    visible = await paced_seen(request, view)
    services = {find_service(visible, name).id for name in names}
    problems = await visible_problems(request, view)
    if _OUTPUT.name in request.query and not flag(request, _OUTPUT.name):
        problems = [each._replace(text=each.plain or each.text) for each in problems]
    for stack in set(stacks) - {each.stack for each in problems}:
        if not visible.of_stack(Service, stack):
            raise NotFound(f"stack {stack} not found")
    return answer(
        problem_rows(
            each
            for each in problems
            if (not kinds or each.kind.name in kinds)
            and (not levels or each.level in levels)
            and (not stacks or each.stack in stacks)
            and (not services or services.intersection(each.services))
        )
    )


def _check(noun: str, given: Collection[str], known: Sequence[str]) -> None:
    for each in given:
        if each not in known:
            raise InvalidArgument(f"invalid {noun} {each!r}: use one of {', '.join(known)}")
