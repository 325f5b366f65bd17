"""The backup commands show stale backups and inconsistent volumes."""

import pytest

from manager.backup.manifest import Origin
from shoal.backup.ancestry import Lines
from shoal.backup.catalog import Entry, Part
from shoal.daemon.api.backup import _shown
from tests.fakes.engine_api import FakeEngine
from tests.unit.cli.conftest import Run

FAST, SLOW = "it changes too fast", "it was paused for long"


def test_the_list_marks_an_inconsistent_backup_and_its_details_give_the_reason(
    engine: FakeEngine, run: Run
) -> None:
    parts = (
        Part("local db n", "local", "db", "s", 1, "n", inconsistent=FAST),
        Part("local files n", "local", "files", "s", 1, "n", near_limit=SLOW),
    )
    entries = (Entry("flawed", "c", 2, parts), Entry("good", "c", 1, parts[1:]))
    engine.on("POST", "/shoal/backup/list", [_shown(each, Lines((), "c")) for each in entries])
    assert run("backup", "ls", "--format", "{{.Status}}").out.splitlines() == ["1 inconsistent", "complete"]
    details = run("backup", "ls", "flawed").err
    assert FAST in details
    assert SLOW in details


@pytest.mark.parametrize(("line", "shown"), [("", False), ("other", True)])
def test_the_list_shows_lines_only_if_there_are_several(
    engine: FakeEngine, run: Run, line: str, shown: bool
) -> None:
    entries = (Entry("new", "c", 2, origin=Origin(line, node="host2")), Entry("of 0.4.0", "c", 1))
    engine.on("POST", "/shoal/backup/list", [_shown(each, Lines((), "c")) for each in entries])
    assert ("host2" in run("backup", "ls").out) == shown


def test_a_backup_with_flaws_succeeds_and_names_them(
    engine: FakeEngine, run: Run, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("shoal.commands.backups.backup._POLL_SECONDS", 0)
    last = {"ID": "b1", "LeftOut": [], "Warnings": [], "Error": "", "StartedAt": "2026-01-01T03:00:00Z"}
    volumes = [
        {"Name": "db", "Node": "n", "Inconsistent": FAST},
        {"Name": "files", "Node": "", "NearLimit": SLOW},
    ]
    state = dict.fromkeys(("Repository", "Node", "Schedule", "CheckSchedule", "Timezone"), "")
    state |= dict.fromkeys(("NextBackupAt", "NextCheckAt", "Running", "LastCheck"))
    engine.on("POST", "/shoal/backup/runs", {"ID": "b1"})
    engine.on(
        "GET", "/shoal/backup", state | {"Keep": {}, "Waiting": [], "LastBackup": last, "Volumes": volumes}
    )
    done = run("backup", "now")
    assert done.status == 0
    for text in (done.err, run("backup", "status").out):
        assert FAST in text
        assert SLOW in text
