"""A backup that a restart has cost a part is made again, whatever failed before."""

import pytest
from msgspec.structs import replace

from cluster.api.backup import RunResult
from cluster.objects.backup import BACKUP, BackupRun, Backups, VolumeBackup
from manager.backup.schedule import ended, next_time
from tests.unit.backup.runs import DAY, HOUR, MINUTE

DB, DUMP = "local db n", "dump:broken"


def after(backups: Backups, time: int, *failed: str, error: str = "") -> Backups:
    volumes = () if DB in failed else (VolumeBackup(name="db", node="n", time=time),)
    result = RunResult(error=error, warnings=failed, failed=failed, complete=not failed, volumes=volumes)
    running = replace(backups, running=BackupRun(started_at=time))
    return ended(running, result, time)


def retries(backups: Backups, day: int, *failed: str) -> tuple[Backups, list[int]]:
    """Fail these parts in a day's backup and in all its retries. Return the retries' delays in minutes."""
    time, delays = day * DAY + 3 * HOUR, []
    while (following := next_time(backups := after(backups, time, *failed), BACKUP)) < (day + 1) * DAY:
        delays.append((following - time) // MINUTE)
        time = following
    return backups, delays


@pytest.mark.parametrize("broken_off", [0, 3])
def test_a_part_is_tried_twice_more_also_after_runs_that_broke_off(broken_off: int) -> None:
    backups = after(Backups(), 3 * HOUR)
    for _ in range(broken_off):
        backups = after(backups, DAY, error="broken off")
    assert retries(backups, 1, DB)[1] == [1, 5]


def test_a_part_that_always_fails_is_not_retried_and_costs_no_other_part_its_retries() -> None:
    backups, _ = retries(after(Backups(), 3 * HOUR), 1, DUMP)
    backups, delays = retries(backups, 2, DUMP)
    assert delays == []
    backups, delays = retries(backups, 3, DUMP, DB)
    assert delays == [1, 5]
    assert retries(backups, 4, DUMP, DB)[1] == []
