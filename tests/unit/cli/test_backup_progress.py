"""`shoal backup now` shows a run's progress."""

import pytest

from tests.fakes.engine_api import FakeEngine
from tests.unit.cli.conftest import Run


def test_a_part_that_ends_between_two_looks_is_counted(
    engine: FakeEngine, run: Run, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("shoal.commands.backups.backup._POLL_SECONDS", 0)
    seen = [("the cluster's state", 0, 0), ("volume a", 1, 5), ("volume d", 4, 5)]
    progress = [{"Part": part, "Number": number, "Total": total, "Size": 0} for part, number, total in seen]
    states = iter([{"Running": {"ID": "b1", "Progress": each}, "Waiting": []} for each in progress])
    last = {"ID": "b1", "LeftOut": [], "Warnings": [], "Error": "", "Complete": True}
    engine.on("POST", "/shoal/backup/runs", {"ID": "b1"})
    engine.on(
        "GET", "/shoal/backup", lambda _: next(states, {"Running": None, "Waiting": [], "LastBackup": last})
    )
    done = run("backup", "now")
    assert done.status == 0
    assert done.err.splitlines()[:3] == [
        "the cluster's state",
        "0 of 5 parts done, now volume a",
        "3 of 5 parts done, now volume d",
    ]
