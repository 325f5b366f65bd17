"""Commands that need a route which the managers lack say so, and `shoal upgrade` does without."""

from pathlib import Path

import pytest

from cluster.extensions.registry import OPTIONS
from cluster.objects.formats import Format
from shoal.earlier.upgrade.releases import introduced
from shoal.tools.upgrade import commands, machine
from tests.fakes.engine_api import FakeEngine
from tests.unit.cli.conftest import Run

NO_ROUTE = (404, "page not found")
FORMAT = "/shoal/cluster/format"
NODE = {
    "ID": "n1",
    "Description": {"Hostname": "host1"},
    "Status": {"State": "ready", "Addr": "192.0.2.11"},
    "ManagerStatus": {"Leader": True},
}


def test_an_odd_name_is_not_blamed_on_the_managers(engine: FakeEngine, run: Run) -> None:
    engine.on("GET", "/shoal/services/a/b/explain", NO_ROUTE)
    engine.on("GET", FORMAT, {"OlderManagers": []})
    assert "nothing can have such a name" in run("service", "explain", "a/b").err


@pytest.fixture
def wheel(engine: FakeEngine, tmp_path: Path) -> str:
    """Return a release's file; the engine answers as the first release does."""
    for path in (FORMAT, "/shoal/overview"):
        engine.on("GET", path, NO_ROUTE)
    engine.on("GET", "/nodes", [NODE])
    engine.on("GET", "/tasks", [])
    engine.on("GET", "/shoal/cluster/health", {"Managers": [], "Quorum": {"MayFail": 0}})
    engine.on("GET", "/swarm/unlockkey", {"UnlockKey": ""})
    engine.on("GET", "/services", [{"Spec": {"Name": "web", "Labels": {"shoal.priority": "5"}}}])
    engine.on("GET", "/networks", [{"Name": "inner", "Labels": {"shoal.shared": "true"}}])
    for path in ("/secrets", "/configs"):
        engine.on("GET", path, [])
    (file := tmp_path / "shoal.whl").touch()
    return str(file)


def test_an_upgrade_from_the_first_release_tells_what_differs_and_leaves_finalizing_to_the_operator(
    wheel: str, engine: FakeEngine, run: Run, monkeypatch: pytest.MonkeyPatch
) -> None:
    installed = []
    monkeypatch.setattr(machine, "check", lambda *_: machine.Checked(3))
    monkeypatch.setattr(machine, "install", lambda file, address, login: installed.append(address) or [])
    done = run("upgrade", wheel)
    assert (done.status, installed) == (0, ["192.0.2.11"])
    assert "service web: label shoal.priority=5 did nothing" in done.err
    assert "network inner: label shoal.shared did nothing" in done.err
    assert " cluster finalize" in done.err.splitlines()[-1]
    assert {call.method for call in engine.calls} == {"GET"}


@pytest.mark.parametrize(("stored", "reminded"), [(3, True), (4, False)])
def test_an_upgrade_to_a_newer_format_reminds_of_finalizing(
    wheel, engine, run, monkeypatch, stored, reminded
):
    nodes = [{"ID": "n1", "Format": stored}]
    status = {"Format": stored, "Newest": stored, "Finalized": True, "OlderManagers": ["host1"]}
    engine.on("GET", FORMAT, status | {"Nodes": nodes})
    monkeypatch.setattr(machine, "check", lambda *_: machine.Checked(4))
    done = run("upgrade", "--dry-run", wheel)
    assert (done.status, " cluster finalize" in done.out) == (0, reminded)


def test_a_dry_run_names_the_settings_that_are_in_the_way(
    wheel: str, run: Run, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(machine, "check", lambda *_: machine.Checked(3, "shoald: tls needs tlsverify"))
    done = run("upgrade", "--dry-run", wheel)
    assert "In the way:\n  host1: shoald: tls needs tlsverify\n" in done.out
    assert done.status == 1


@pytest.mark.parametrize("flags", [(), ("--dry-run",)])
@pytest.mark.parametrize(
    ("stored", "target", "status", "words"),
    [(3, 2, 1, "can't read"), (2, 1, 1, "can't read"), (1, 1, 1, "by hand"), (2, 2, 0, "goes back to")],
)
def test_going_back(wheel, engine, run, monkeypatch, flags, stored, target, status, words) -> None:
    installed = []
    formats = {"Format": stored, "Newest": 3, "OldestRelease": "x", "Nodes": [{"ID": "n1", "Format": 3}]}
    engine.on("GET", FORMAT, formats | {"OlderManagers": ["host1"]})
    monkeypatch.setattr(machine, "check", lambda *_: machine.Checked(target))
    monkeypatch.setattr(machine, "install", lambda *_: installed.append(1) or [])
    monkeypatch.setattr(commands, "_stored", lambda _: [])  # nothing that the release would ignore
    done = run("upgrade", *flags, wheel)
    assert (done.status, bool(installed)) == (status, not status and not flags)
    assert words in done.out + done.err
    assert "can go back" not in done.out + done.err


def test_each_option_needs_the_release_that_introduced_it() -> None:
    newest = {label for label in OPTIONS if introduced(label) is Format.THIRD}
    of_http = ("strip-prefix", "redirect", "sticky", "password", "allow", "max-body", "rate")
    others = ("shoal.affinity", "shoal.allow", "shoal.failover.after", "shoal.secret-env")
    needs = ("shoal.affinity.volumes", "shoal.affinity.constraints")
    backups = ("shoal.backup.exclude", "shoal.backup.dump", "shoal.backup.load")
    others += ("shoal.keep-images",)
    assert newest == {*others, *needs, *backups, *(f"shoal.http.{name}" for name in of_http)}
    assert introduced("shoal.http.api.path") is Format.THIRD
    fourth = ("ready.ports", "health.action", "restart.lost", "discovery.early", "job.timeout")
    assert {introduced(f"shoal.{name}") for name in fourth} == {Format.FOURTH}
