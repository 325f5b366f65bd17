"""Scheduled backups: when they run, which are kept, and what a broken-off run leaves in a real repository."""

import itertools
import shutil
from datetime import UTC
from types import SimpleNamespace

import pytest
from msgspec.structs import replace

from cluster.api.backup import RunResult
from cluster.errors import InvalidArgument, Unavailable
from cluster.objects.backup import BACKUP, BackupRun, Backups, BackupSettings, Retention
from cluster.validation.backup import check_store
from manager.audit.backups import backup_changes
from manager.backup.manifest import Missing
from manager.backup.schedule import BROKEN_OFF, after_restore, claimed, due, ended, next_time
from shoal.backup.catalog import Entry, Part, list_backups
from shoal.backup.manifest import tag_of
from shoal.backup.restic import Repository
from shoal.backup.restic_process import NoRepository, WrongPassphrase
from shoal.backup.retention import kept
from shoal.backup.run import Run
from shoal.backup.settings import open_store
from shoal.commands.backups.backup import backup_status
from tests.support.restic_keys import lower_key_cost
from tests.unit.backup.runs import DAY, HOUR, MINUTE, STORE, Contents, Sink, confirm


def test_missed_backups_are_made_once_and_a_failed_one_is_tried_again():
    assert due(Backups(), 3 * HOUR - 1) is None
    running = claimed(None, Backups(), "n", True, "b", 2 * DAY)
    assert next_time(ended(running, RunResult(), 2 * DAY), BACKUP) == 2 * DAY + 3 * HOUR
    assert next_time(ended(running, RunResult(error="full"), 2 * DAY), BACKUP) == 2 * DAY + MINUTE


def test_a_run_of_a_restarted_daemon_counts_as_failed():
    found = claimed(None, Backups(running=BackupRun(id="b", node_id="n")), "n", True, "c", MINUTE)
    assert (found.running, found.last_backup.error, found.broken_off_at) == (None, BROKEN_OFF, MINUTE)


def test_only_the_manager_with_the_folder_runs_and_a_restored_cluster_runs_nothing():
    pinned = Backups(settings=BackupSettings(node_id="n"))
    assert claimed(None, pinned, "leader", True, "b", DAY).running is None
    assert claimed(None, pinned, "n", False, "b", DAY).running.id == "b"
    assert due(after_restore(pinned), DAY) is None


def test_retention_counts_periods_and_keeps_the_last_good_copy_of_a_failed_part():
    backups = [Entry(str(day), "c", day * DAY) for day in range(70)]
    backups[2] = replace(backups[2], parts=(Part("db", "local", "db", "s", 1),))
    backups[-1] = replace(backups[-1], failed=(Missing("db", "db", "down"),))
    assert kept(backups, Retention(last=1, daily=2, weekly=0, monthly=3), UTC) == {
        "69",
        "68",
        "67",
        "58",
        "30",
        "2",
    }


def test_the_audit_log_has_no_passphrase():
    old, new = (Backups(settings=BackupSettings(store=replace(STORE, passphrase=word))) for word in "ab")
    assert list(backup_changes(old, new)) == ["backup passphrase or credentials changed"]


@pytest.mark.parametrize(
    "change",
    [
        {"repository": "rclone:x"},
        {"repository": "relative"},
        {"repository": "sftp:-oOption:/x"},
        {"environment": {"RESTIC_PASSWORD_COMMAND": "true"}},
        {"passphrase": "short"},
    ],
)
def test_a_bad_store_is_refused(change):
    with pytest.raises(InvalidArgument):
        check_store(replace(STORE, **change))


@pytest.mark.parametrize(("kind", "shown", "then"), [("local", "n", "n"), ("replicated", "", "moved")])
async def test_a_failed_volume_keeps_the_time_of_its_last_backup(kind, shown, then):
    async def after(backups, contents, now):
        run = Run("b", "c", BackupSettings(), SimpleNamespace(repository=Sink()), lambda: now, confirm)
        return ended(replace(backups, running=BackupRun()), await run.back_up(contents), now)

    good = await after(Backups(), Contents(kind=kind), DAY)
    assert [(each.name, each.node, each.time) for each in good.volumes] == [("db", shown, DAY)]
    assert (await after(good, Contents("db", kind, then), 2 * DAY)).volumes == good.volumes
    assert [each.time for each in (await after(good, Contents("", kind, then), 3 * DAY)).volumes] == [3 * DAY]


@pytest.mark.parametrize(("after_break", "told"), [(False, 1), (True, 0)])
async def test_a_lock_that_delays_the_retention_is_told_unless_a_lost_manager_left_it(after_break, told):
    run = Run("b", "c", BackupSettings(), SimpleNamespace(repository=Sink()), int, confirm, after_break)
    assert len((await run.back_up(Contents())).warnings) == told


@pytest.mark.parametrize(
    ("failed", "left_out", "status"),
    [(0, 0, "complete"), (0, 2, "2 left out"), (1, 0, "1 failed"), (1, 2, "1 failed, 2 left out")],
)
def test_only_a_backup_that_lacks_nothing_is_listed_as_complete(failed, left_out, status):
    assert backup_status({"Failed": ["db"] * failed, "LeftOut": ["cache"] * left_out}) == status


@pytest.mark.long
async def test_older_backups_outlive_broken_ones_in_a_real_repository(tmp_path, caplog):
    caplog.set_level("INFO", "shoal.daemon.backup")
    assert shutil.which("restic"), "this test needs restic on the PATH"
    store = replace(STORE, repository=str(tmp_path / "repository"))
    with pytest.raises(NoRepository):
        await open_store(store, tmp_path)
    await Repository(store).create()
    lower_key_cost(tmp_path / "repository", store.passphrase)
    with pytest.raises(WrongPassphrase):
        await open_store(replace(store, passphrase="another one"), tmp_path)
    opened, times = await open_store(store, tmp_path), itertools.count(DAY)
    settings = BackupSettings(store=store, keep=Retention(last=1, daily=0, weekly=0, monthly=0))

    def run(id):
        return Run(id, "c", settings, opened, lambda: next(times), confirm)

    assert (await run("good").back_up(Contents())).complete
    with pytest.raises(Unavailable):
        await run("none").back_up(Contents("state"))
    for id in ("expired", "partial"):
        assert (await run(id).back_up(Contents("db"))).warnings == ("db: broken",)
    snapshots = await opened.repository.snapshots()
    assert {tag_of(each, "backup") for each in snapshots} == {"good", "partial"}
    assert [each.backup for each in caplog.records if hasattr(each, "backup")] == ["expired"]
    assert (await list_backups(opened.repository, snapshots, opened.catalog))[0].has("local db n")
    assert await run("check").check() == RunResult()
    pack = next(path for path in (tmp_path / "repository/data").rglob("*") if path.is_file())
    pack.chmod(0o600)
    pack.write_bytes(bytes(pack.stat().st_size))
    assert (await run("check").check()).damaged


async def test_a_missing_bucket_is_told_without_waiting_for_restics_retries(tmp_path, monkeypatch):
    said = "Stat(<config/>) returned error, retrying after 1s: Stat: The specified bucket does not exist"
    (tmp_path / "restic").write_text(f"#!/bin/sh\necho '{said}' >&2\n[ $1 = version ] || exec sleep 600\n")
    (tmp_path / "restic").chmod(0o700)
    monkeypatch.setenv("PATH", str(tmp_path), prepend=":")
    with pytest.raises(NoRepository):
        await Repository(STORE).open()
