"""A damaged repository loses no backup to the retention, and the user is told until a check passes."""

from types import SimpleNamespace

import pytest

from cluster.errors import Unavailable
from cluster.objects.backup import BACKUP, CHECK, MAY_BE_DAMAGED, Backups, BackupSettings
from manager.backup.schedule import next_time
from shoal.backup.restic import Repository
from shoal.backup.restic_process import ResticError
from shoal.backup.run import Run
from tests.unit.backup.runs import HOUR, STORE, Contents, Sink, after, confirm, problems


def run_on(repository, **given):
    return Run("b", "c", BackupSettings(), SimpleNamespace(repository=repository), int, confirm, **given)


@pytest.fixture
def restic(tmp_path, monkeypatch):
    """Return a function that makes a repository whose restic is a shell's `case` over its command."""
    monkeypatch.setenv("PATH", str(tmp_path), prepend=":")

    def scripted(cases):
        (tmp_path / "restic").write_text(f'#!/bin/sh\ncase "$2" in {cases};; esac\n')
        (tmp_path / "restic").chmod(0o700)
        return Repository(STORE)

    return scripted


def test_damage_is_told_through_backups_and_outages_until_a_check_passes():
    assert problems(after(Backups(), CHECK, error="no answer")).keys() == {"backup/check"}
    backups = after(Backups(), CHECK, error="bad pack", damaged=True)
    backups = after(backups, CHECK, error="no answer")
    backups = after(backups, BACKUP, warnings=(MAY_BE_DAMAGED,), damaged=True)
    assert backups.damage == "bad pack"
    assert problems(backups).keys() == {"backup/damaged"}
    assert next_time(backups, BACKUP) == 3 * HOUR
    mended = after(backups, CHECK)
    assert problems(mended).keys() == {"backup/failed"}
    assert not problems(after(mended, BACKUP))


def test_a_failed_backup_is_worse_than_one_that_was_stored_with_warnings():
    failed = problems(after(Backups(), BACKUP, error="no answer"))["backup/failed"]
    for warning in ("a dump failed", MAY_BE_DAMAGED):
        stored = after(Backups(), BACKUP, warnings=(warning,))
        assert failed.severity > problems(stored)["backup/failed"].severity


async def test_a_backup_into_a_damaged_repository_warns_and_expires_nothing(restic):
    unlistable = restic("*) exit 1").snapshots
    repository = SimpleNamespace(store=Sink().store, snapshots=unlistable)  # it can neither list nor forget
    result = await run_on(repository, damaged=True).back_up(Contents())
    assert (result.warnings, result.complete) == ((MAY_BE_DAMAGED,), False)
    with pytest.raises(Unavailable):
        await run_on(repository, damaged=True).back_up(Contents("state"))


async def test_nothing_expires_while_a_snapshots_file_is_unreadable(restic):
    repository = restic("list) echo 0123456789;; snapshots) echo []")
    repository.store = Sink().store
    result = await run_on(repository).back_up(Contents())
    assert result.warnings == ("removing old backups: the file of snapshot 01234567 can't be read",)


async def test_errors_of_a_check_are_damage_only_if_the_store_still_answers(restic):
    errors = "check) echo 'Fatal: repository contains errors' >&2; exit 1"
    assert (await run_on(restic(errors + """;; cat) echo '{"id": "r"}'""")).check()).damaged
    with pytest.raises(ResticError, match="connection refused"):
        await run_on(restic(errors + ";; cat) echo 'connection refused' >&2; exit 1")).check()


def test_a_dumps_output_stays_with_its_warning_behind_that_of_damage():
    warnings, quotes = ("reworded", "volume a: lost", "dump of db: code 1"), ("", "", "it wrote SECRET")
    backups = after(Backups(), BACKUP, warnings=warnings, quotes=quotes, damaged=True)
    problem = problems(backups)["backup/failed"]
    assert problem.plain == "The last backup had errors: volume a: lost; dump of db: code 1."
    assert problem.text == "The last backup had errors: volume a: lost; dump of db: code 1; it wrote SECRET."
