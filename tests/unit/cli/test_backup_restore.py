"""`shoal restore` sends nothing that an unset variable or a slip has made, and shows warnings."""

import io
import threading
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path

import pytest

from cluster.objects.restore import CLUSTER, Outcome
from tests.fakes.engine_api import FakeEngine
from tests.support.advice import advised_commands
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
    done = run("restore", *words)
    assert done.status
    assert "must not be empty" in done.err


@pytest.mark.parametrize("nodes", [("",), ("=b",), ("a= ",), ("a=b", "a=c"), ("b", "c")])
def test_unclear_nodes_are_refused(run: Run, nodes: tuple[str, ...]) -> None:
    done = run("restore", "stack", "shop", *(f"--node={each}" for each in nodes))
    assert done.status
    assert "--node takes" in done.err or "--node gives two destinations" in done.err


def test_warnings_are_shown(tmp_path: Path, engine: FakeEngine, run: Run) -> None:
    outcome = {"AbsentNodes": [], "Errors": [], "Warnings": ["db can't run there"]}
    engine.on("POST", "/shoal/backup/restore/volumes/db", outcome)
    done = run("restore", "volume", "db")
    command = f"shoal -H unix://{tmp_path}/e.sock service ls"
    starting = f"the services may still be starting. Check them with `{command}`\n"
    assert (done.status, done.err) == (0, "warning: db can't run there\n" + starting)


def test_the_wrong_kind_of_backup_names_the_command_that_reads_it(run: Run, tmp_path: Path) -> None:
    done = run("restore", "cluster", __file__)
    assert done.status == 2
    assert "use `shoal restore managers`" in done.err
    for repository in (str(tmp_path), "s3:example.com/backups"):
        done = run("restore", "managers", repository)
        assert done.status == 2
        assert "repository, use `shoal restore cluster`" in done.err


@pytest.mark.parametrize(("subject", "is_told"), [(CLUSTER, True), ("stack shop", False)])
def test_resuming_a_clusters_restore_says_how_to_resume_backups(engine, run, subject, is_told) -> None:
    engine.on("GET", "/shoal/backup/restore", {"Subject": subject})
    engine.on("POST", "/shoal/backup/restore/resume", {"AbsentNodes": [], "Errors": [], "Warnings": []})
    assert ("backup setup" in run("restore", "resume").err) is is_told


def test_a_restore_waits_for_no_node_once_another_command_has_ended_it(engine: FakeEngine, run: Run) -> None:
    engine.on(
        "POST", "/shoal/backup/restore/stacks/shop", {"AbsentNodes": ["a"], "Errors": [], "Warnings": []}
    )
    engine.on("GET", "/swarm", {"JoinTokens": {"Worker": "token"}})
    engine.on("GET", "/info", {"Swarm": {"RemoteManagers": [{"Addr": "192.0.2.1:2377"}]}})
    engine.on("GET", "/nodes", [])
    engine.on("GET", "/shoal/backup/restore", None)
    done = run("restore", "stack", "shop")
    assert done.status == 1
    assert " restore status`" in done.err.splitlines()[-1]


def test_a_restore_that_lacks_a_part_offers_the_command_that_can_finish(engine: FakeEngine, run: Run) -> None:
    outcome = {"AbsentNodes": [], "Errors": ["volume db: no backup has it"], "Warnings": []}
    engine.on(
        "POST", "/shoal/backup/restore/resume", outcome | {"Resume": "shoal restore resume --without db"}
    )
    assert " restore resume --without db` continues the restore without" in run("restore", "resume").err


@pytest.mark.parametrize(
    ("line", "path"),
    [
        ("volume db", "/shoal/backup/restore/volumes/db"),
        ("stack shop", "/shoal/backup/restore/stacks/shop"),
        (f"cluster /backups --force --passphrase-file {__file__}", "/shoal/backup/restore/cluster"),
        (f"managers {__file__} --force --passphrase-file {__file__}", "/shoal/cluster/restore"),
        ("set-aside db 1", "/shoal/volumes/db/restore"),
    ],
    ids=["volume", "stack", "cluster", "managers", "set-aside"],
)
def test_a_terminal_is_asked_before_live_data_is_replaced(
    engine: FakeEngine, run: Run, monkeypatch: pytest.MonkeyPatch, line: str, path: str
) -> None:
    def is_dry_run(body: object) -> bool:
        return isinstance(body, dict) and "DryRun" in body

    plan = {"Warnings": [], "Backup": "b1"}
    engine.on("POST", path, lambda sent: plan if is_dry_run(sent.body) else (409, "the request arrived"))

    def asked_and_sent(typed: str, *more: str, terminal: bool = True) -> tuple[bool, bool]:
        monkeypatch.setattr("sys.stdin", io.StringIO(typed))
        for stream in ("stdin", "stderr"):
            monkeypatch.setattr(f"sys.{stream}.isatty", lambda: terminal)
        said = run("restore", *line.split(), *more).err
        return "Continue?" in said, "the request arrived" in said

    assert asked_and_sent("\n") == (True, False)
    assert asked_and_sent("y\n") == (True, True)
    assert asked_and_sent("", "--yes") == asked_and_sent("", terminal=False) == (False, True)
    if line == "volume db":
        assert asked_and_sent("", "--as", "trial") == (False, True)


def test_the_status_of_an_upgrade_names_no_backup(engine: FakeEngine, run: Run) -> None:
    shown = {"Subject": "service db", "Backup": "", "Title": "the upgrade of service db", "Steps": []}
    engine.on("GET", "/shoal/backup/restore", shown | {"StoppedBecause": "", "WaitingServices": ["db"]})
    first = run("restore", "status").out.splitlines()[0]
    assert "upgrade" in first
    assert "backup" not in first


class BreakingOff(BaseHTTPRequestHandler):
    """This answers a write with `sent`, and then hangs up, as a host that loses its power."""

    sent = b""

    def do_GET(self) -> None:
        self.wfile.write(b"HTTP/1.1 200 OK\r\nApi-Version: 1.50\r\nContent-Length: 2\r\n\r\n{}")

    do_HEAD = do_GET  # noqa: N815

    def do_POST(self) -> None:
        self.rfile.read(int(self.headers["Content-Length"]))
        self.wfile.write(self.sent)

    def log_message(self, *_: object) -> None:
        pass


@pytest.mark.parametrize("line", ["undo shop", "abort", "stack shop"])
@pytest.mark.parametrize(
    "sent",
    [
        b"",
        b'HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\nf\r\n{"Status":"a"}\n\r\n',
        b'HTTP/1.1 200 OK\r\n\r\n{"Sta',
    ],
    ids=["no answer", "no end", "half a line"],
)
def test_an_answer_that_breaks_off_leads_to_the_status(run: Run, monkeypatch, line: str, sent: bytes) -> None:
    monkeypatch.setattr(BreakingOff, "sent", sent)
    with ThreadingHTTPServer(("127.0.0.1", 0), BreakingOff) as server:
        threading.Thread(target=server.serve_forever, args=(0.01,), daemon=True).start()
        done = run("-H", f"tcp://127.0.0.1:{server.server_port}", "restore", *line.split())
        server.shutdown()
    assert done.status
    assert [each.split()[-2:] for each in advised_commands(done.err)] == [["restore", "status"]]


@pytest.mark.parametrize("outcome", Outcome)
def test_the_status_says_how_the_last_restore_has_ended(engine: FakeEngine, run: Run, outcome: str) -> None:
    last = {"Title": "the restore of stack shop", "Outcome": outcome, "Time": "2026-01-02T12:00:00Z"}
    engine.on("GET", "/shoal/backup/restore", None)
    engine.on("GET", "/shoal/backup/restore/last", last | {"Skipped": [], "Undo": "shoal restore undo 4f2a"})
    shown = run("restore", "status").out
    assert outcome in shown
    assert advised_commands(shown)[0].endswith("undo 4f2a")
