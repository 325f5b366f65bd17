"""`shoal backup restore` sends nothing that an unset variable or a slip has made, and shows warnings."""

import pytest

from tests.fakes.engine_api import FakeEngine
from tests.unit.cli.conftest import Run


@pytest.mark.parametrize(
    "words",
    [
        *(("volume", "db", name, "") for name in ("--as", "--backup", "--from-node", "--repository")),
        ("volume", "db", "--as= "),
        ("stack", ""),
        ("cluster", " "),
        ("cluster", "/backups", "--advertise-addr", ""),
        ("resume", "--repository", ""),
    ],
)
def test_blank_values_are_refused(run: Run, words: tuple[str, ...]) -> None:
    done = run("backup", "restore", *words)
    assert done.status
    assert "it is empty" in done.err


@pytest.mark.parametrize("nodes", [("",), ("=b",), ("a= ",), ("a=b", "a=c"), ("b", "c")])
def test_unclear_nodes_are_refused(run: Run, nodes: tuple[str, ...]) -> None:
    done = run("backup", "restore", "stack", "shop", *(f"--node={each}" for each in nodes))
    assert done.status
    assert "--node takes" in done.err or "--node names both" in done.err


def test_warnings_are_shown(engine: FakeEngine, run: Run) -> None:
    outcome = {"AbsentNodes": [], "Errors": [], "Warnings": ["db can't run there"]}
    engine.on("POST", "/shoal/backup/restore/volumes/db", outcome)
    done = run("backup", "restore", "volume", "db")
    assert (done.status, done.err) == (0, "warning: db can't run there\n")
