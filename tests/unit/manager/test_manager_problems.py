"""The managers' problems are in the one list, each said once, and only on lasting evidence."""

import asyncio
from pathlib import Path
from typing import Any
from unittest.mock import Mock

import pytest
from msgspec.structs import replace

from cluster.objects import ManagerStatus, Node, NodeDescription, NodeStatus
from cluster.seams import MILLISECOND, SECOND
from cluster.spec import NodeSpec
from cluster.states import NodeState, Role
from cluster.values.problem import Problem
from manager.controller.board import Board
from manager.dispatcher.queries.observed import Certificate, Observed
from manager.health import SLOW_MINUTES, SLOW_SYNC, ManagerHealth, judge
from manager.metrics.problems import MAX_STACKS, problem_metrics
from manager.notifications.telling import alarms
from manager.problems.monitor import Monitor
from manager.problems.snapshot import Snapshot
from manager.raft.storage.latency import TimedDisk
from manager.rpc.health import ASK_AGAIN, STALE, Reports
from manager.store import Transaction, View
from tests.fakes.clock import ManualClock, settle

HOUR = 3600 * SECOND
NOW = 1000 * HOUR
SILENT: dict[str, Any] = {"role": "unreachable", "problem": "no answer"}


def report(id: str, **changes: Any) -> ManagerHealth:
    role: Any = "leader" if id == "a" else "follower"
    well = ManagerHealth(id=id, hostname=id, role=role, last_index=9000, age=0, slow_minutes=0)
    return replace(replace(well, free_bytes=1 << 40, certificate_expires=2 * NOW), **changes)


async def listed(
    changes: dict[str, dict[str, Any]], ids: str = "abc", down: str = "", demoted: str = "", **observed: Any
) -> list[Problem]:
    """Return the list of a cluster whose nodes went `down` in this order."""
    tx = Transaction(View.empty())
    for id in ids:
        state = NodeState.DOWN if id in down else NodeState.READY
        node = Node(
            id=id,
            role=Role.MANAGER,
            spec=NodeSpec(role=Role.WORKER if id in demoted else Role.MANAGER),
            manager_status=ManagerStatus(),
            description=NodeDescription(hostname=id),
            status=NodeStatus(state=state, down_at=down.find(id) + 1),
        )
        tx.create(node)
    health = judge("a", dict.fromkeys(ids, ""), [report(id, **changes.get(id, {})) for id in ids], NOW)
    snapshot = Snapshot(tx, tx, Observed(managers=health, **observed), Board(), NOW)
    return list((await Monitor().look(snapshot, Mock())).problems)


@pytest.mark.parametrize(
    ("changes", "kind"),
    [
        (SILENT, "manager-unreachable"),
        (SILENT | {"too_old": "0.1.0"}, "manager-too-old"),
        ({"role": "left-behind", "problem": "why"}, "manager-left-behind"),
        ({"problem": "its disk is full"}, "manager-no-writes"),
        ({"last_index": 1, "age": 60 * SECOND}, "manager-lags"),
        ({"slow_minutes": SLOW_MINUTES}, "manager-slow-disk"),
        ({"free_bytes": 1}, "manager-little-room"),
        ({"certificate_expires": NOW + HOUR}, "manager-certificate"),
        ({"advertised": "192.0.2.9:2377"}, "manager-wrong-address"),
    ],
)
async def test_each_fault_of_a_manager_is_one_message_that_outlasts_a_restart(
    changes: dict[str, Any], kind: str
) -> None:
    (alarm,) = alarms(await listed({"b": changes}), ()).values()
    assert (alarm.kind.name, alarm.subject) == (kind, "b")
    assert alarm.kind.hold >= 60 * SECOND


@pytest.mark.parametrize(
    "changes",
    [
        {"last_index": 1, "age": SECOND},
        {"sync_p99": 5 * SECOND, "slow_minutes": 1},
    ],
)
async def test_a_burst_of_writes_or_one_slow_sync_is_no_problem(changes: dict[str, Any]) -> None:
    assert await listed({"b": changes}) == []


async def test_a_lost_host_is_one_message() -> None:
    (alarm,) = alarms(await listed({"b": SILENT}, down="b"), ()).values()
    assert alarm.key == "node/b"
    assert [each.kind.name for each in alarm.effects] == ["manager-unreachable", "quorum-at-risk"]


@pytest.mark.parametrize(("down", "cause"), [("bc", "node/c"), ("cb", "node/b"), ("b", "manager/c")])
async def test_the_latest_loss_puts_the_quorum_at_risk(down: str, cause: str) -> None:
    problems = await listed({"b": SILENT, "c": SILENT}, "abcde", down)
    assert [each.part_of for each in problems if each.key == "managers"] == [cause]


async def test_a_demoted_manager_is_not_missed() -> None:
    assert await listed({"b": SILENT}, "abcde", demoted="b") == []


async def test_what_two_sources_know_is_said_once() -> None:
    full = await listed({"a": {"problem": "its disk is full"}}, trouble="its disk is full")
    assert [each.key for each in full] == ["no-writes"]
    assert [each.key for each in await listed({id: {"elections": 9} for id in "ab"})] == ["elections"]
    ending = {"b": {"certificate_expires": NOW + HOUR}}
    overdue = await listed(ending, certificates={"b": Certificate(NOW + HOUR, NOW)})
    assert [each.key for each in overdue] == ["node-certificate/b"]
    assert await listed(ending, certificates={"b": Certificate(NOW + HOUR, NOW + 1)}) == []


async def test_a_look_waits_for_no_manager_and_only_a_look_asks() -> None:
    clock, asked, answers = ManualClock(), list[str](), asyncio.Event()

    async def ask(known: ManagerHealth) -> ManagerHealth:
        asked.append(known.id)
        await answers.wait()
        return report(known.id)

    reports, known = Reports(clock, ask), ManagerHealth(id="b", role="follower")
    for _ in range(2):
        assert reports.look(known) == known
        await clock.advance(ASK_AGAIN)
    assert asked == ["b"]
    answers.set()
    await settle()
    assert reports.look(known) == report("b")
    assert reports.look(silent := replace(known, **SILENT)) == silent
    await clock.advance(10 * STALE)
    assert asked == ["b", "b"]
    assert reports.look(known) == known
    await reports.close()


def test_slow_syncs_count_by_the_minute_and_are_forgotten() -> None:
    clock, disk = Mock(), Mock()
    timed = TimedDisk(disk, clock)
    file = timed.create(Path("log.1"))

    def slow_minutes(minute: int, *syncs: int) -> int:
        start = minute * 60 * SECOND
        clock.monotonic.side_effect = [*(at for took in syncs for at in (start, start + took)), start]
        for _ in syncs:
            file.sync()
        return timed.latency().slow_minutes

    slow = SLOW_SYNC + 1
    assert slow_minutes(0, *[slow] * 50) == 1
    assert slow_minutes(1, slow, *[MILLISECOND] * 200) == 1
    assert slow_minutes(2, slow, SLOW_SYNC) == 2
    assert slow_minutes(12) == 0


def test_the_metrics_count_problems_in_a_bounded_number_of_series() -> None:
    problems = [Problem("", "", "", stack=f"s{n}", since=(n + 1) * SECOND) for n in range(MAX_STACKS + 3)]
    counts, starts = ({e.labels["stack"]: e.value for e in m.samples} for m in problem_metrics(problems))
    assert (len(counts), counts["s0"], counts["*"], starts["*"]) == (MAX_STACKS + 1, 1, 3, MAX_STACKS + 1)
