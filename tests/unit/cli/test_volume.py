"""`shoal volume …` against a fake engine."""

import io
import json
import os
import socket
import stat
import threading
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest

from tests.fakes.engine_api import FakeEngine
from tests.unit.cli.conftest import Run
from tests.unit.cli.sample_volumes import FAILOVER, VOLUME

DONE = {"Node": "host2", "SetAside": "a2"}


@contextmanager
def hanging_up(path: Path, answer: bytes) -> Iterator[None]:
    """An engine that answers one request after the ping without reading its body, and hangs up."""
    pong = b"HTTP/1.1 200 OK\r\nApi-Version: 1.50\r\nContent-Length: 2\r\n\r\nOK"
    with socket.socket(socket.AF_UNIX) as server:
        server.bind(str(path))
        server.listen()
        server.settimeout(20)

        def serve() -> None:
            for words in (pong, answer):
                with server.accept()[0] as connection:
                    connection.recv(4096)
                    connection.sendall(words)

        thread = threading.Thread(target=serve)
        thread.start()
        try:
            yield
        finally:
            thread.join()


def test_the_list(engine: FakeEngine, run: Run) -> None:
    engine.on("GET", "/shoal/volumes", [VOLUME])
    engine.on("GET", "/shoal/local-volumes", {"Volumes": [], "Warnings": []})
    done = run("volume", "ls")
    row = " ".join(done.out.splitlines()[1].split())
    assert row == "db host2 45MB host3 (4s), host\\x1b[2J (not yet, failing) shop_db a1 failover"
    assert done.err == "warning: volume db failed over. Acknowledge it\n"
    assert run("volume", "ls", "-q").out == "db\n"
    assert run("volume", "list", "--format", "{{.Name}} {{.Storage}}").out == "db image\n"
    assert json.loads(run("volume", "ls", "--format", "json").out) == [VOLUME]


def test_a_sync_volume_shows_its_capacity_and_its_resync(engine: FakeEngine, run: Run) -> None:
    sync = {"Secondary": "host3", "State": "syncing", "Percent": 75, "Capacity": 10**9, "Verification": None}
    engine.on("GET", "/shoal/volumes", [VOLUME | {"Sync": sync}])
    engine.on("GET", "/shoal/volumes/db", VOLUME | {"Sync": sync})
    assert run("volume", "ls", "--format", "{{.Size}};{{.Copies}}").out == "45MB / 1GB;host3 (syncing 75%)\n"
    assert "Capacity: 1GB" in run("volume", "inspect", "--pretty", "db").out


def test_inspect(engine: FakeEngine, run: Run) -> None:
    engine.on("GET", "/shoal/volumes/db", VOLUME)
    assert json.loads(run("volume", "inspect", "db").out) == [VOLUME]
    assert run("volume", "inspect", "-f", "{{.Node}}", "db").out == "host2\n"
    assert "Missing: 42s" in run("volume", "inspect", "--pretty", "db").out


def test_a_path_is_no_volume_s_name(run: Run) -> None:
    assert "invalid volume name" in run("volume", "export", "a/b.tar").err


def test_export(engine: FakeEngine, run: Run, tmp_path: Path) -> None:
    engine.on("GET", "/shoal/volumes/db/export", b"tar")
    file = tmp_path / "db.tar"
    assert run("volume", "export", "db", str(file), "--set-aside", "a1").status == 0
    assert (file.read_bytes(), stat.S_IMODE(file.stat().st_mode)) == (b"tar", 0o600)
    assert run("volume", "export", "db").out == "tar"
    assert [call.query for call in engine.calls] == [{"set-aside": "a1"}, {}]
    assert "can't write" in run("volume", "export", "db", str(tmp_path / "none" / "db.tar")).err


@pytest.mark.parametrize(
    "rest", [b"Transfer-Encoding: chunked\r\n\r\n3\r\ntar\r\n", b"Content-Length: 9\r\n\r\ntar"]
)
def test_an_export_that_breaks_off_leaves_the_file_as_it_was(run: Run, tmp_path: Path, rest: bytes) -> None:
    file = tmp_path / "db.tar"
    file.write_text("yesterday")
    with hanging_up(tmp_path / "e.sock", b"HTTP/1.1 200 OK\r\n" + rest):
        done = run("volume", "export", "db", str(file))
    assert (done.status, file.read_text()) == (1, "yesterday")
    assert "broke off" in done.err
    assert sorted(os.listdir(tmp_path)) == ["db.tar", "e.sock"]


@pytest.mark.parametrize("command", ["export", "import"])
def test_a_terminal_is_refused(engine: FakeEngine, run: Run, command: str) -> None:
    master, terminal = os.openpty()
    try:
        done = run("volume", command, "db", os.ttyname(terminal))
    finally:
        os.close(master)
        os.close(terminal)
    assert (done.status, engine.calls) == (2, [])
    assert "a terminal" in done.err


def test_import(engine: FakeEngine, run: Run, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    engine.on("POST", "/shoal/volumes/db/import", DONE)
    (tmp_path / "db.tar").write_bytes(b"file")
    done = run("volume", "import", "db", str(tmp_path / "db.tar"))
    assert done.out == "db\n"
    assert "e.sock restore set-aside db a2" in done.err
    monkeypatch.setattr("sys.stdin", io.TextIOWrapper(io.BytesIO(b"pipe")))
    run("volume", "import", "--force", "db")
    assert [(call.body, call.query) for call in engine.calls] == [(b"file", {}), (b"pipe", {"force": "1"})]
    assert run("volume", "import", "db", str(tmp_path / "none")).status == 2


def test_an_import_that_is_refused_amid_the_upload_says_why(run: Run, tmp_path: Path) -> None:
    (tmp_path / "db.tar").write_bytes(bytes(8 << 20))
    said = b'{"message": "volume db is in use"}'
    with hanging_up(
        tmp_path / "e.sock", b"HTTP/1.1 409 No\r\nContent-Length: %d\r\n\r\n%s" % (len(said), said)
    ):
        assert run("volume", "import", "db", str(tmp_path / "db.tar")).err == "shoal: volume db is in use\n"


def test_convert_and_restore(engine: FakeEngine, run: Run) -> None:
    for action in ("convert", "restore"):
        engine.on("POST", f"/shoal/volumes/db/{action}", DONE)
    assert run("volume", "convert", "db", "--node", "host2", "-o", "copies=2").status == 0
    assert run("restore", "set-aside", "db", "a1", "-f").status == 0
    assert run("volume", "convert", "db", "-o", "copies").status == 2
    assert [call.body for call in engine.calls] == [
        {"Node": "host2", "Options": {"copies": "2"}},
        {"ID": "a1", "Force": True},
    ]


def test_failover_and_acknowledge_print_the_span(engine: FakeEngine, run: Run) -> None:
    engine.on("POST", "/shoal/volumes/db/failover", FAILOVER)
    engine.on("POST", "/shoal/volumes/db/acknowledge", {"Failovers": [FAILOVER]})
    assert "42s is missing" in run("volume", "failover", "db", "--node", "host2").out
    assert engine.calls[0].body == {"Node": "host2", "Force": False}
    assert "42s is missing" in run("volume", "acknowledge", "db").err


def test_rm_deletes_only_what_is_named(engine: FakeEngine, run: Run) -> None:
    engine.on("GET", "/shoal/local-volumes", {"Volumes": [], "Warnings": []})
    engine.on("DELETE", "/volumes/db", None)
    engine.on("DELETE", "/shoal/volumes/db/set-aside/a1", None)
    assert run("volume", "rm", "db", "--set-aside", "a1").out == "a1\n"
    assert run("volume", "rm", "db", "--set-aside", "").status == 1
    assert run("volume", "rm", "db", "other", "--set-aside", "a1").status == 2
    assert run("volume", "rm", "-f", "db").out == "db\n"
    assert [(call.path, call.query) for call in engine.calls if call.method == "DELETE"] == [
        ("/shoal/volumes/db/set-aside/a1", {}),
        ("/volumes/db", {"force": "1"}),
    ]


def test_a_nodes_warnings_are_shown(engine: FakeEngine, run: Run) -> None:
    engine.on("POST", "/shoal/volumes/db/restore", DONE | {"Warnings": ["a2 may be incomplete"]})
    assert "warning: a2 may be incomplete" in run("restore", "set-aside", "db", "a1").err
