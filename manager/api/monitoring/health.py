"""/shoal/cluster/health reports on the managers and lists the problems, also without a leader.

/shoal/cluster/diagnosis reports the nodes' state, and whether they reach each other.
"""

import asyncio
import os
from collections.abc import Iterable
from contextlib import suppress
from http import HTTPStatus
from pathlib import Path
from typing import Protocol

import aiohttp
from aiohttp import web
from msgspec.structs import replace

from cluster.api.documented import Query, documented
from cluster.api.problems import problem_rows
from cluster.api.request import strict_flag
from cluster.errors import ShoalError
from cluster.objects import Node
from cluster.values.problem import Problem
from manager.api.access import ACCESS, Access, SelfLeads
from manager.api.answer import answer
from manager.api.monitoring.problems import visible_problems
from manager.api.routes import FORWARDED
from manager.health import ClusterHealth, ManagerHealth, Role, listing
from manager.problems import managers, volumes
from manager.problems.accidents.addresses import recent_changes
from manager.problems.accidents.downtime import keeps_site_down
from manager.problems.accidents.outdated import RESTART_NEEDED
from manager.raft import NotLeader, Raft
from manager.raft.storage.disk_reserve import full_reason
from manager.store import View
from manager.store.format import needs_cold_upgrade, reminders

LEADER_TIMEOUT_SECONDS = 4.0
"""The leader itself waits two seconds for silent managers."""
_WITHOUT_LEADER = (
    "no leader gave the list of problems, so this is by this manager's own state, which may be old. It can't "
    "know the nodes' usage and connections, HTTP errors, floating addresses and failing controllers"
)


class Diagnosed(Access, Protocol):
    """The health report needs this of the manager, besides `Access`."""

    async def cluster_health(self) -> ClusterHealth:
        """Ask every manager, this one included."""


@documented(
    Query("managers", "Only the problems of the managers and of replicated volumes", bool),
    returns=ClusterHealth,
)
async def cluster_health(request: web.Request) -> web.StreamResponse:
    """Report each manager's health and all problems, also without a quorum.

    Planned work counts only on replicated volumes, and if it keeps a site down.
    The leader answers if it can; with `managers`, always the manager that is asked. Managers that are silent
    for two seconds are named.
    """
    manager: Diagnosed = request.app[ACCESS]  # type: ignore[assignment]
    only_managers = strict_flag(request, "managers")
    if manager.known_leader() and needs_cold_upgrade(manager.own_read().view):
        await manager.confirmed()  # this refuses while an old manager holds up the migration
    if not (only_managers or manager.leading()) and (response := await _of_leader(request)) is not None:
        return response
    health, view = await manager.cluster_health(), manager.own_read().view
    now = request.app[ACCESS].clock.now()
    advice = [*health.advice, *reminders(view), *recent_changes(view, now)]
    if manager.leading() and health.quorum.may_fail >= 0 and not only_managers:
        problems = await visible_problems(request, view, health)
        advice += (str(each) for each in problems if each.kind is RESTART_NEEDED)
        rows = problem_rows(_with_planned_work(problems, view, now))
        return answer(replace(listing(health, rows), advice=advice))
    others = _with_planned_work(await visible_problems(request, view), view, now)
    others = [each for each in others if each.kind not in managers.DETECTOR.kinds]
    if only_managers:
        others = [each for each in others if each.kind in volumes.DETECTOR.kinds]
    else:
        advice.append(_WITHOUT_LEADER)
    return answer(replace(listing(health, (*health.problem_details, *problem_rows(others))), advice=advice))


def _with_planned_work(problems: Iterable[Problem], view: View, now: int) -> list[Problem]:
    """Planned work counts if it keeps a site down, and on volumes: scripts wait for a resync to end before
    they restart the next host."""

    def counts(problem: Problem) -> bool:
        return problem.kind in volumes.DETECTOR.kinds or keeps_site_down(view, problem, now)

    return [each._replace(expected=False) if each.expected and counts(each) else each for each in problems]


async def _of_leader(request: web.Request) -> web.Response | None:
    """Return the leader's response; None if there is none in time."""
    access = request.app[ACCESS]
    if FORWARDED in request.headers:
        raise NotLeader(access.known_leader() or None)
    if access.known_leader():
        with suppress(ShoalError, SelfLeads, TimeoutError, aiohttp.ClientError):
            async with asyncio.timeout(LEADER_TIMEOUT_SECONDS):
                response = await access.forward(request)
            if isinstance(response, web.Response) and response.status == HTTPStatus.OK:
                return response
    return None


def own_health(access: Access, raft: Raft, advertised: str, state_dir: Path, expires: int) -> ManagerHealth:
    """Return this manager's own health. `expires` is when its certificate does, Unix time in ns."""
    status, syncs = raft.status(), raft.sync_latency()
    node = access.store.view().get(Node, access.node_id)
    role: Role = "leader" if access.leading() else "follower"
    room, written = os.statvfs(state_dir), snapshot_time(state_dir)
    problem = ""
    if raft.left_behind is not None:
        role, problem = "left-behind", raft.left_behind.reason
    elif status.removed:
        role, problem = "left-behind", "it was removed from the managers"
    elif access.node_id not in status.members:
        role, problem = "learner", "it has no vote yet"
    elif status.no_room:
        problem = status.no_room
    elif room.f_blocks and not room.f_bavail:  # Raft notices only with its next write
        problem = full_reason(state_dir)
    return replace(
        managers.election_health(access.store.view(), status),
        hostname=node.description.hostname if node else "",
        address=status.members.get(access.node_id, advertised),
        role=role,
        term=status.term,
        leader=access.known_leader(),
        last_contact=0 if role == "leader" else status.since_leader,
        last_index=status.last_index,
        applied_index=raft.applied_index,
        snapshot_index=status.snapshot_index,
        snapshot_age=None if written is None else max(0, access.clock.now() - written),
        journal_bytes=status.journal_bytes,
        free_bytes=room.f_bavail * room.f_frsize,
        sync_p50=syncs.p50,
        sync_p99=syncs.p99,
        certificate_expires=expires,
        advertised=advertised,
        problem=problem,
        age=raft.age(),
        slow_minutes=syncs.slow_minutes,
    )


def snapshot_time(state_dir: Path) -> int | None:
    """Return when the latest snapshot was written (Unix time, ns); None if there is none."""
    try:
        return (state_dir / "snapshot").stat().st_mtime_ns
    except FileNotFoundError:
        return None


async def cluster_diagnosis(request: web.Request) -> web.Response:
    """Ask all nodes for their diagnosis, which takes some seconds."""
    return answer(await request.app[ACCESS].agents.diagnose())
