"""Neither the retention nor an incomplete backup deletes a pinned or a complete one."""

from datetime import UTC, datetime

import pytest
from msgspec.structs import replace

from cluster.errors import NotFound
from cluster.objects.backup import BackupSettings, Retention
from manager.backup.manifest import Missing
from shoal.backup.catalog import Entry, Part
from shoal.backup.manifest import tag_of, tags
from shoal.backup.pins import set_pinned
from shoal.backup.restic import Snapshot
from shoal.backup.retention import expired, retained
from tests.support.rest_store import RestStore
from tests.unit.backup.repositories import ONLY_THE_LAST, Site
from tests.unit.backup.runs import DAY, HOUR, Contents

NIGHT = 3 * HOUR
"""Backups at other times would look like jumps of the clock."""
DB = (Part("local db n", "local", "db", "s", 1),)
LACKS_DB = (Missing("local db n", "db", "its node is down"),)


def complete(time):
    return Entry(f"complete {time}", "c", NIGHT + time, DB)


def incomplete(time):
    return Entry(f"incomplete {time}", "c", NIGHT + time, failed=LACKS_DB)


def surviving(backups, keep):
    """Return the backups that are left if the retention is applied after each one."""
    left = []
    for each in backups:
        ids = retained([*left, each], BackupSettings(keep=keep))
        left = [one for one in (*left, each) if one.id in ids]
    return left


def test_retries_do_not_count_among_the_last_complete_backups():
    backups = [complete(HOUR), incomplete(2 * HOUR), incomplete(3 * HOUR), complete(4 * HOUR)]
    assert backups[0] in surviving(backups, replace(ONLY_THE_LAST, last=3))


def test_a_day_that_ends_with_an_incomplete_backup_keeps_its_complete_one():
    days = [(complete(day * DAY + HOUR), incomplete(day * DAY + 2 * HOUR)) for day in range(9)]
    left = surviving([each for day in days for each in day], replace(ONLY_THE_LAST, daily=3))
    assert [each for each in left if not each.failed] == [day[0] for day in days[-3:]]


def test_a_long_failure_deletes_no_complete_backup_and_still_has_a_bounded_history():
    good, bad = [complete(day * DAY) for day in range(10)], [incomplete(day * DAY) for day in range(10, 60)]
    keep = Retention(last=2, daily=4, weekly=0, monthly=0)
    assert surviving([*good, *bad], keep) == [*good[-4:], *bad[-4:]]


def test_a_restore_point_with_the_last_copy_of_a_part_outlives_incomplete_backups():
    point = Entry("point", "c", NIGHT + HOUR, DB, stack="shop")
    bad = [incomplete(day * DAY) for day in range(1, 30)]
    assert point in surviving([complete(0), point, *bad], ONLY_THE_LAST)
    mended = [complete(day * DAY) for day in range(30, 33)]
    assert point not in surviving([complete(0), point, *bad, *mended], ONLY_THE_LAST)


def test_a_pinned_backup_keeps_the_layers_that_an_expired_one_has_stored():
    layered = (replace(DB[0], layers=("layer",)),)
    backups = [complete(0), replace(complete(HOUR), parts=layered, pinned=True), complete(2 * HOUR)]
    of_first = tuple(tags("c", backups[0].id))
    snapshots = [Snapshot(id, datetime.now(UTC), tags=of_first) for id in ("state", "layer")]
    keep = retained(backups, BackupSettings(keep=ONLY_THE_LAST))
    assert expired(snapshots, "c", keep, backups) == snapshots[:1]


@pytest.mark.long
async def test_a_pin_needs_no_deletion_and_keeps_its_backup_until_it_is_cancelled(tmp_path):
    async with RestStore(tmp_path / "store").serving() as server:
        site = await Site.create(server.folder, tmp_path, server.url)
        repository = site.opened.repository
        await site.run("first").back_up(Contents())
        with pytest.raises(NotFound):
            await set_pinned(repository, "other", pinned=True)
        server.locked, server.refusal = "^(?!locks/)", (403, "Forbidden")
        for pinned in (True, False, True, True):
            await set_pinned(repository, "first", pinned=pinned)
            assert [each.pinned for each in await site.listed()] == [pinned]
        server.locked = "^$"
        await site.run("second").back_up(Contents())
        assert await site.volume("first") == b"db"
        await set_pinned(repository, "first", pinned=False)
        await site.run("third").back_up(Contents())
        assert {tag_of(each, "backup") for each in await repository.snapshots()} == {"third"}
