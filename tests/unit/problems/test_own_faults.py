"""Shoal reports its own crashes and outages, and is not healthy while a site is down."""

import asyncio
from types import SimpleNamespace

import pytest
from msgspec.structs import replace

from cluster.cancellation import cancel_and_wait
from cluster.objects import Task
from cluster.seams import SECOND
from cluster.spec import EndpointSpec, PortConfig
from cluster.states import TaskState
from manager.notifications.outages import OutageLog, Sighting, describe, is_outage
from manager.notifications.quorum import QuorumNotifier
from tests.fakes.clock import ManualClock
from tests.unit.problems.scene import DAY, MINUTE
from worker.crashes import MANAGER, REPORTED_FOR, WINDOW, CrashLog

LAST = Sighting("a", MINUTE, 1000 * DAY, True, 1)


@pytest.mark.parametrize(("planned", "counts"), [(True, []), (False, [3])])
def test_only_unplanned_ends_of_shoald_count(tmp_path, planned, counts):
    for _ in range(4):
        crashes = CrashLog(ManualClock(), tmp_path / "crashes")
        crashes.daemon_starts()
        if planned:
            crashes.daemon_stops()
    assert [each.count for each in crashes.repeated()] == counts


async def test_only_repeated_crashes_are_reported_and_that_ends():
    clock, reports = ManualClock(), []
    crashes = CrashLog(clock)
    running = asyncio.create_task(crashes.run(lambda: reports.append(len(crashes.repeated()))))
    for pause in (WINDOW, SECOND, SECOND, REPORTED_FOR):
        crashes.add(MANAGER)
        clock.jump(-DAY)
        await clock.advance(pause)
    await cancel_and_wait(running)
    assert reports == [0, 0, 0, 1, 0]


@pytest.mark.parametrize(
    ("boot", "moved", "synchronized", "words"),
    [
        ("a", 365 * DAY, True, "for about 5 min"),
        ("b", 7 * MINUTE, True, "for about 7 min"),
        ("b", 365 * DAY, False, "may be wrong"),
        ("b", -DAY, False, "duration is unknown"),
    ],
)
def test_a_duration_is_claimed_only_by_a_reliable_clock(boot, moved, synchronized, words):
    back = Sighting(boot, 6 * MINUTE, LAST.wall + moved, synchronized, 2)
    assert is_outage(LAST, back)
    assert words in describe(LAST, back, "host1")[0]


def test_the_shortest_power_cut_is_an_outage():
    assert is_outage(LAST, replace(LAST, boot="b", wall=LAST.wall + SECOND))


def test_a_jump_a_restart_and_a_downgrade_are_no_outages():
    stopped = replace(LAST, stopped=True)
    assert not is_outage(LAST, replace(LAST, wall=LAST.wall + DAY))
    assert not is_outage(stopped, replace(LAST, monotonic=MINUTE + 45 * SECOND, term=2))
    assert not is_outage(stopped, replace(LAST, monotonic=DAY, term=3))


async def started(scene, path, leader="founder") -> OutageLog:
    """Return the log of a manager that has started, and found this leader."""
    manager = SimpleNamespace(
        node_id="founder",
        store=scene.manager.store,
        known_leader=lambda: leader,
        barrier=scene.health,
        cluster_health=scene.health,
    )
    outages = OutageLog(manager, path / "outages", lambda: Sighting("a", scene.now, scene.now, True, 1))
    await outages._look()
    return outages


async def test_an_outage_is_sent_once_through_failures_and_restarts(scene, tmp_path):
    await started(scene, tmp_path)
    scene.clock.time += 5 * MINUTE
    for refused in ({"/ops"}, set(), set()):
        scene.refused_paths, outages = refused, await started(scene, tmp_path)
        for outage in outages.unsent:
            await QuorumNotifier("founder", scene.clock, scene.health).tell_outage(scene.cluster, outage)
        await outages.save()
    assert [each.name for each in scene.heard] == ["ended outage"]
    assert "about 5 min" in scene.heard[0].entry["text"]


@pytest.mark.parametrize(("leader", "reported", "sent"), [("m2", 0, 0), ("founder", 5, 0), ("founder", 1, 1)])
async def test_what_others_have_led_through_or_reported_is_not_sent(scene, tmp_path, leader, reported, sent):
    await started(scene, tmp_path)
    scene.clock.time += 5 * MINUTE
    scene.reports["m2"] = {"reported_outage": reported * MINUTE}
    assert len((await started(scene, tmp_path, leader)).unsent) == sent


@pytest.mark.parametrize(
    ("public", "seconds", "status"),
    [(True, 20, "healthy"), (True, 40, "degraded"), (True, -3600, "degraded"), (False, 40, "healthy")],
)
async def test_a_site_without_a_ready_task_shows_at_the_first_look(scene, public, seconds, status):
    await scene.respecify(endpoint_spec=EndpointSpec(ports=[PortConfig(target_port=80)] * public))
    await scene.status(TaskState.STARTING)
    await scene.change(Task, "t1", running_at=0)
    scene.clock.time += seconds * SECOND
    assert (await scene.api.ok("GET", "/shoal/cluster/health"))["Status"] == status
