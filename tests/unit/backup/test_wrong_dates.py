"""A backup that a wrong clock has dated neither stays the newest nor displaces others."""

from datetime import UTC, datetime

import pytest

from cluster.objects.backup import BackupSettings, Retention
from cluster.seams import SECOND
from shoal.backup.catalog import Entry
from shoal.backup.manifest import MANIFEST_TAG, Manifest, manifest_snapshots, tag_of, write_manifest
from shoal.backup.restic import Snapshot, Stored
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


@pytest.mark.parametrize(("point", "following"), [(2, 365), (-365, 2)])
def test_a_jump_expires_no_restore_point(point, following):
    assert "shop" in retained([on(1), on(point, "shop"), on(following)], SETTINGS)


async def test_the_backup_that_was_stored_last_is_the_newest():
    def snapshot(day, tags):
        return Snapshot("s", datetime.fromtimestamp(on(day).time // SECOND, UTC), tags=tuple(tags))

    listed = [snapshot(365, [MANIFEST_TAG, "backup=of 0.3.0"])]

    class Repository:
        async def snapshots(self, tags):
            return sorted(listed, key=lambda each: each.time)

        async def store(self, name, chunks, tags):
            listed.append(snapshot(day, tags))

    for day in (2, -365):
        manifest = Manifest(id=str(day), cluster_id="c", time=on(day).time, state=Stored("", 0, ""))
        await write_manifest(Repository(), manifest)
    order = [tag_of(each, "backup") for each in await manifest_snapshots(Repository())]
    assert order == ["of 0.3.0", "2", "-365"]
