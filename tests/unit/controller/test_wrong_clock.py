"""A wrong wall clock stops nothing for longer than it is wrong, and its jumps delete nothing."""

import asyncio

import pytest
from msgspec.structs import replace

from cluster.objects import ClusterImage, JobStatus, Service, Stack, Task
from cluster.objects.backup import BACKUP, BackupRun, Backups
from cluster.objects.stacks.expiry import ScheduledExpiry
from cluster.objects.user import User
from cluster.rbac import UserRole
from cluster.seams import SECOND
from cluster.spec import ContainerSpec, ReplicatedJobMode, ServiceMode, ServiceSpec, TaskSpec
from cluster.states import NodeState, TaskState
from cluster.system.wall_clock import CHECK_INTERVAL, GRACE, MAX_GAP, AgeGuard, PastTimes, sleep_until
from manager.backup.schedule import next_time
from manager.stacks.records import read_expiry
from tests.fakes.clock import ManualClock, settle
from tests.unit.controller.leader import leading
from tests.unit.scheduler.cluster_of import node, task
from worker.logs.archive import KeptLog, LogArchive

HOUR, DAY = 3600 * SECOND, 86400 * SECOND
NOW = ManualClock().now()  # 22:13:20 UTC


def job(schedule):
    spec = ServiceSpec(
        name="job",
        labels={"shoal.schedule": schedule, "shoal.schedule.overlap": "stop"},
        mode=ServiceMode(replicated_job=ReplicatedJobMode(max_concurrent=1, total_completions=1)),
        task_template=TaskSpec(container_spec=ContainerSpec(image="v1")),
    )
    return Service(id="job", spec=spec, job_status=JobStatus())


def runs(leader):
    return leader.store.view().get(Service, "job").job_status.job_iteration


async def jump(leader, by, seconds=21):
    leader.clock.jump(by)
    await leader.after(seconds)


async def reboot(leader, by):
    leader.raft.changed(False, 2)
    await jump(leader, by, 0)
    leader.raft.changed(True, 3)
    await leader.after(1)


@pytest.mark.parametrize("by", [DAY, -DAY])
async def test_a_wait_ends_when_the_clock_is_set(by):
    clock = ManualClock()
    waiting = asyncio.create_task(sleep_until(clock, NOW + 9 * DAY))
    await settle()
    clock.jump(by)
    await clock.advance(CHECK_INTERVAL)
    assert waiting.result() is False


def test_a_future_time_does_not_move_with_the_clock():
    times = PastTimes()
    assert [times.past("run", NOW + DAY, now) for now in (NOW, NOW + HOUR, NOW + 2 * DAY)] == [NOW] * 3


@pytest.mark.parametrize(("overdue", "delay"), [(MAX_GAP, 0), (MAX_GAP + 1, GRACE)])
async def test_only_a_long_gap_puts_deletions_off(overdue, delay):
    clock = ManualClock()
    guard = AgeGuard(clock, "things")
    assert guard.delay(NOW - overdue) == delay
    await clock.advance(delay)
    assert (guard.delay(NOW - overdue), guard.note()) == (0, "")


@pytest.mark.parametrize("change", [jump, reboot])
@pytest.mark.parametrize("by", [HOUR, 30 * DAY])
async def test_a_job_runs_again_after_the_clock_was_ahead(change, by):
    async with leading(job("* * * * *")) as leader:
        await change(leader, by)
        assert runs(leader) == 1
        await change(leader, -by)
        await leader.after(60)
        assert runs(leader) == 2


@pytest.mark.parametrize("by", [100 * SECOND, 365 * DAY + HOUR])
async def test_a_daily_job_is_not_repeated_after_the_clock_was_behind(by):
    async with leading(job("14 22 * * *")) as leader:
        await leader.after(41)
        await jump(leader, -by, 110)
        await jump(leader, by)
        assert runs(leader) == 1


async def test_backups_and_tokens_from_the_future_count_from_now():
    ahead = NOW + 30 * DAY
    backups = Backups(last_backup=BackupRun(started_at=ahead, ended_at=ahead))
    users = (User(name="ci", role=UserRole.VIEWER, lifetime=60 * SECOND, expires_at=ahead),)
    async with leading() as leader:
        await leader.store.update(lambda tx: tx.update(replace(tx.cluster(), backups=backups, users=users)))
        await leader.after(31)
        cluster = leader.store.view().cluster()
        assert NOW < next_time(cluster.backups, BACKUP) < NOW + DAY
        await leader.after(70)
        assert leader.store.view().cluster().users[0].expired(leader.clock.now())


@pytest.mark.parametrize("change", [jump, reboot])
async def test_a_jump_ages_out_neither_images_nor_tasks(change):
    lost = task("t", "job", node_id="n1", state=TaskState.RUNNING)
    image = ClusterImage(id="image", published_at=NOW)
    async with leading(node("n1", state=NodeState.DOWN), job("@yearly"), lost, image) as leader:
        await change(leader, 30 * DAY)
        await leader.put(replace(image, id="another"))
        await leader.after(1)
        assert leader.store.view().count(ClusterImage) == 2
        assert leader.store.view().get(Task, "t").status.state is TaskState.RUNNING
        assert "unused images are kept for another 6 h" in "".join(leader.board.held_deletions())


@pytest.mark.parametrize("correction", [jump, reboot])
@pytest.mark.parametrize("by", [365 * DAY, 9 * DAY, -6 * DAY, -365 * DAY])
async def test_a_boot_with_a_wrong_clock_takes_no_time_from_a_preview(by, correction):
    expiry = ScheduledExpiry(at=NOW + 10 * DAY, after=14 * DAY)
    async with leading(Stack(id="preview", expiry=expiry)) as leader:
        await reboot(leader, by)
        await leader.after(31)
        await correction(leader, -by)
        await leader.after(61)
        assert expiry.at <= read_expiry(leader.store.view(), "preview").at < NOW + 15 * DAY


@pytest.mark.parametrize("correction", [jump, reboot])
async def test_an_expiry_that_is_dated_ahead_is_corrected_once(correction):
    async with leading() as leader:
        await reboot(leader, 365 * DAY)
        await leader.put(Stack(id="preview", expiry=ScheduledExpiry(at=NOW + 372 * DAY, after=7 * DAY)))
        await correction(leader, -365 * DAY)
        await leader.after(31)
        await reboot(leader, DAY)
        await leader.after(31)
        assert 0 < read_expiry(leader.store.view(), "preview").at - NOW - 7 * DAY < 60 * SECOND


async def issue_token(leader, at, lifetime):
    users = (User(name="ci", lifetime=lifetime, expires_at=at + lifetime),)
    await leader.store.update(lambda tx: tx.update(replace(tx.cluster(), users=users)))
    await leader.after(31)


def token_deadline(leader):
    return leader.store.view().cluster().users[0].expires_at


@pytest.mark.parametrize("change", [jump, reboot])
@pytest.mark.parametrize("issued", [NOW, NOW + 365 * DAY])
async def test_wrong_clocks_neither_shorten_nor_renew_a_token(change, issued):
    async with leading() as leader:
        await issue_token(leader, issued, HOUR)
        deadline = token_deadline(leader)
        assert 0 <= deadline - NOW - HOUR < 60 * SECOND
        for days in (-400, 400, 365, -365):
            await change(leader, days * DAY)
            await leader.after(31)
        assert token_deadline(leader) == deadline


async def test_an_expired_token_stays_so_when_its_wrong_date_comes():
    async with leading() as leader:
        await issue_token(leader, NOW + 180 * SECOND, 60 * SECOND)
        await leader.after(120)
        await reboot(leader, 0)
        await leader.after(31)
        assert token_deadline(leader) < leader.clock.now()


async def test_logs_outlast_a_jump_by_the_grace_period(tmp_path):
    clock = ManualClock()
    archive = LogArchive(tmp_path / "kept", clock)
    (tmp_path / "log").write_text("a line\n")
    archive.keep(KeptLog("t", "web.1", "web", "", NOW, failed=False), tmp_path / "log")
    clock.jump(30 * DAY)
    archive.trim()
    assert len(archive.logs()) == 1
    await clock.advance(GRACE)
    archive.trim()
    assert archive.logs() == []
