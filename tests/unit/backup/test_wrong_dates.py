"""A backup that a wrong clock has dated neither stays the newest nor displaces others."""

from datetime import UTC, datetime

import pytest
from msgspec.structs import replace

from cluster.api.backup import RunResult
from cluster.objects.backup import BackupRun, Backups, BackupSettings, Retention
from cluster.objects.replicated_volume import ReplicatedVolume, SetAside
from cluster.objects.restore import Restore, RestoreStep, StepKind
from cluster.seams import SECOND
from cluster.system.wall_clock import is_doubtful
from cluster.volumes.backup import VolumeSource
from cluster.volumes.replicated import Folder
from manager.backup.manifest import Manifest, Stored, VolumePart
from manager.backup.schedule import ended, is_last_date_doubtful
from manager.replicated_volumes.operations import _with_set_aside
from shoal.backup.catalog import Entry, list_backups
from shoal.backup.manifest import MANIFEST_TAG, find_manifest, manifest_snapshots, tag_of, write_manifest
from shoal.backup.restic import Snapshot
from shoal.backup.restoring.nodes import further_lost_volumes
from shoal.backup.restoring.plan import backup_age
from shoal.backup.retention import retained
from tests.unit.backup.runs import DAY, HOUR

SETTINGS = BackupSettings(keep=Retention(last=1, daily=3, weekly=0, monthly=0))


def on(day, stack=""):
    return Entry(stack or str(day), "c", (20_000 + day) * DAY + 3 * HOUR, stack=stack)


@pytest.mark.parametrize(
    ("stored", "kept"),
    [
        ([1, 2, 3, 4], {2, 3, 4}),
        ([1, 2, 3, 365], {1, 2, 3, 365}),
        ([1, 2, 3, 365, 4], {2, 3, 4, 365}),
        ([1, 2, 3, 365, 366], {3, 365, 366}),
        ([1, 2, 3, -365], {1, 2, 3, -365}),
        ([1, 2, 3, -365, 4, 5], {3, 4, 5}),
        ([364, 362, 363, 364, 365], {363, 364, 365}),
    ],
)
def test_the_days_that_are_kept(stored, kept):
    assert retained([on(day) for day in stored], SETTINGS) == set(map(str, kept))


def test_a_second_late_backup_does_not_end_the_grace_after_a_jump():
    hourly = replace(SETTINGS, schedule="0 * * * *")
    stored = [on(day) for day in (1, 2, 3, 365)]
    late = replace(on(365), id="late", time=on(365).time + 4 * HOUR)
    assert "1" in retained([*stored, late], hourly)
    after_grace = replace(late, id="after", time=on(365).time + 6 * HOUR)
    assert "1" not in retained([*stored, late, after_grace], hourly)


@pytest.mark.parametrize(("point", "following"), [(2, 365), (-365, 2)])
def test_a_jump_expires_no_restore_point(point, following):
    assert "shop" in retained([on(1), on(point, "shop"), on(following)], SETTINGS)


def snapshot(day, tags):
    return Snapshot(str(day), datetime.fromtimestamp(on(day).time // SECOND, UTC), tags=tuple(tags))


class Repository:
    def __init__(self, *listed):
        self.listed, self.contents, self.day = list(listed), {}, 0

    async def snapshots(self, tags):
        return sorted(self.listed, key=lambda each: each.time)

    async def store(self, name, chunks, tags):
        self.listed.append(snapshot(self.day, tags))
        self.contents[str(self.day)] = b"".join([each async for each in chunks])

    async def read(self, id, name):
        yield self.contents[id]

    async def back_up(self, day, stack=""):
        self.day = day
        manifest = Manifest(
            id=str(day), cluster_id="c", time=on(day).time, state=Stored("", 0, ""), stack=stack
        )
        await write_manifest(self, manifest, lambda time: time + DAY)


async def test_the_backup_that_was_stored_last_is_the_newest():
    repository = Repository(snapshot(365, [MANIFEST_TAG, "backup=of 0.3.0"]))
    for day in (2, -365):
        await repository.back_up(day)
    order = [tag_of(each, "backup") for each in await manifest_snapshots(repository)]
    assert order == ["of 0.3.0", "2", "-365"]


async def test_only_wrong_dates_are_doubtful():
    repository, record, now = Repository(), Backups(), on(4).time
    for day in (1, 365, -401, 2, -400, -399, 3):
        await repository.back_up(day)
        running = replace(record, running=BackupRun(started_at=on(day).time))
        record = ended(running, RunResult(), on(day).time)
        assert ("doubtful" in backup_age(await find_manifest(repository), now)) == (abs(day) > 3)
        assert is_doubtful(record.stored_at, record.dates, now) == (abs(day) > 3)
        assert is_last_date_doubtful(record, now) == (abs(day) > 3)


@pytest.mark.parametrize(("jump", "later"), [(0, 0), (10, 10), (365, 365), (365, 0), (-365, 0)])
async def test_a_restore_point_ages_only_by_days_with_backups(jump, later, tmp_path):
    repository, days_kept = Repository(), 0
    await repository.back_up(0, "shop")
    for day in range(1, 20):
        await repository.back_up(day + (jump if day < 4 else later))
        days_kept += "0" in retained(await list_backups(repository, repository.listed, tmp_path), SETTINGS)
    assert days_kept in (14, 15)


@pytest.mark.parametrize("jump", [3, 40, 365])
async def test_a_jump_ends_no_week_or_month_early(jump, tmp_path):
    settings = BackupSettings(keep=Retention(last=1, daily=3, weekly=2, monthly=2))
    even, jumped = Repository(), Repository()

    async def kept_of_first_days(repository):
        cache = tmp_path / str(id(repository))
        ids = retained(await list_backups(repository, repository.listed, cache), settings)
        return {each for each in ids if int(each) < 32}

    for day in range(125):
        await even.back_up(day)
        await jumped.back_up(day + jump * (day >= 32))
        if 32 <= day < 45:
            assert await kept_of_first_days(jumped) >= await kept_of_first_days(even)
    assert await kept_of_first_days(jumped) == set()


def test_data_that_was_set_aside_last_is_listed_last():
    volume, reported = ReplicatedVolume(id="db"), []
    for day in (1, 365, 2):
        reported = sorted([*reported, SetAside(str(day), at=on(day).time)], key=lambda each: each.at)
        volume = _with_set_aside(volume, Folder("db", set_aside=tuple(reported)), "n1")
    assert [each.id for each in volume.set_aside] == ["1", "365", "2"]


@pytest.mark.parametrize(
    ("day", "hint"), [(1, "is newer"), (3, "to be restored: run"), (365, "may be newer")]
)
def test_a_backup_that_is_dated_ahead_hides_no_copy(day, hint):
    saved = [
        VolumePart(
            name=name, kind="local", node="a", time=on(day).time, stored=Stored("", 0, ""), stack="shop"
        )
        for name in ("db", "files")
    ]
    present = [
        VolumeSource(name="files", problem="down", services=("web",)),
        VolumeSource(name="files-moved-20241006-030000-0000", hostname="b"),
    ]
    restore = Restore(
        subject="volume db", backup="b", steps=(RestoreStep(kind=StepKind.VOLUME, name="db", host="a"),)
    )
    ((_, advice),) = further_lost_volumes(restore, saved, present, {"b"}, on(4).time)
    assert hint in advice
