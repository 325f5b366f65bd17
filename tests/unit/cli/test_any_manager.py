"""Another manager answers when one is away: of the same cluster, and never for a write that was sent."""

import http.server
import io
import json
import socketserver
import threading
from collections.abc import Iterator
from pathlib import Path

import pytest

from shoal.cli.main import main
from shoal.cli.output import eprint
from shoal.client.engine.any_manager import AnyManager
from shoal.client.engine.errors import EngineError, Unreachable
from shoal.client.engine.known_clusters import KnownClusters
from shoal.client.engine.requests import Json
from shoal.daemon.manager.proxy import NOT_A_MANAGER, NOT_IN_SWARM


def swarm(node: str, cluster: str = "ours") -> Json:
    managers = [{"NodeID": name, "Addr": f"192.0.2.{n}:2377"} for n, name in enumerate("abc", 1)]
    state = {"LocalNodeState": "active", "ControlAvailable": True, "Error": ""}
    return {**state, "NodeID": node, "Cluster": {"ID": cluster}, "RemoteManagers": managers}


class Manager(socketserver.ThreadingUnixStreamServer):
    """A manager that records requests, and hangs up on those for /services if it is `dying`."""

    def __init__(self, path: Path) -> None:
        super().__init__(str(path), Handler)
        self.path, self.host, self.swarm = path, f"unix://{path}", swarm(path.name)
        self.asked: list[str] = []
        self.dying = False
        self.refusal = ""
        threading.Thread(target=self.serve_forever, args=(0.01,), daemon=True).start()


class Handler(http.server.BaseHTTPRequestHandler):
    server: Manager

    def do_GET(self) -> None:
        self.server.asked.append(f"{self.command} {self.path.rpartition('/')[2]}")
        if self.server.dying and "/services" in self.path:
            return
        if self.server.refusal and ("/services" in self.path or "/shoal/" in self.path):
            self.send_response(503)
            self.end_headers()
            self.wfile.write(json.dumps({"message": self.server.refusal}).encode())
            return
        self.send_response(101 if self.headers["Upgrade"] else 200)
        self.send_header("Api-Version", "1.50")
        self.send_header("Content-Type", "application/json")
        self.end_headers()
        if self.headers["Upgrade"]:
            return
        self.wfile.write(json.dumps({"Swarm": self.server.swarm} if "/info" in self.path else []).encode())

    def do_POST(self) -> None:
        self.rfile.read(int(self.headers["Content-Length"]))
        self.do_GET()

    def do_DELETE(self) -> None:
        self.do_GET()

    def log_message(self, format: str, *_: object) -> None: ...


@pytest.fixture
def pair(tmp_path: Path) -> Iterator[tuple[Manager, Manager]]:
    with Manager(tmp_path / "a") as first, Manager(tmp_path / "b") as second:
        yield first, second
        first.shutdown()
        second.shutdown()


def client(pair: tuple[Manager, Manager]) -> AnyManager:
    return AnyManager(
        [each.host for each in pair], KnownClusters(pair[0].path.parent), remembered=False, on_warning=eprint
    )


def test_a_write_that_was_not_sent_goes_to_the_next(
    pair: tuple[Manager, Manager], capsys: pytest.CaptureFixture[str]
) -> None:
    engine = client(pair)
    engine.get("/nodes")
    assert pair[1].asked == []
    pair[0].path.unlink()
    engine.post("/services/create")
    assert pair[1].asked.count("POST create") == 1
    assert f"Using the manager at {pair[1].host}" in capsys.readouterr().err


def test_a_read_is_repeated_and_a_write_is_not(pair: tuple[Manager, Manager]) -> None:
    pair[0].dying = True
    with pytest.raises(Unreachable, match="may have got the request"):
        client(pair).post("/services/create")
    assert (pair[0].asked.count("POST create"), pair[1].asked) == (1, [])
    assert client(pair).get("/services") == []


@pytest.mark.parametrize("refusal", [NOT_A_MANAGER, NOT_IN_SWARM])
def test_a_demoted_manager_is_left_although_its_info_lags(
    pair: tuple[Manager, Manager], refusal: str
) -> None:
    pair[0].refusal = refusal
    assert client(pair).get("/services") == client(pair).post("/services/create", {}) == []
    with client(pair).stream("GET", "/services/web/logs") as response:
        assert response.read() == b"[]"
    client(pair).upgrade("/services/tunnel", {})[0].close()
    asked = [each for each in pair[1].asked if each not in ("GET info", "GET _ping")]
    assert asked == ["GET services", "POST create", "GET logs", "POST tunnel"]


def test_other_refusals_and_files_go_to_no_second_manager(pair: tuple[Manager, Manager]) -> None:
    for pair[0].refusal, body in (("the write timed out", {}), (NOT_A_MANAGER, io.BytesIO(b"x"))):
        with pytest.raises(EngineError):
            client(pair).request(
                "POST", "/services/x", body=body, headers={} if body == {} else {"Content-Length": "1"}
            )
    assert pair[1].asked == []


def test_the_refusal_is_told_when_all_are_demoted(pair: tuple[Manager, Manager]) -> None:
    pair[0].refusal = pair[1].refusal = NOT_A_MANAGER
    with pytest.raises(EngineError, match="not a swarm manager"):
        client(pair).post("/services/create")
    assert [each.asked.count("POST create") for each in pair] == [1, 1]


def test_another_cluster_is_never_used(pair: tuple[Manager, Manager]) -> None:
    client(pair).get("/nodes")
    pair[0].path.unlink()
    pair[1].swarm = swarm("b", "theirs")
    with pytest.raises(Unreachable, match="belongs to another cluster"):
        client(pair).post("/services/create")
    assert set(pair[1].asked) == {"GET info"}


def test_a_first_host_that_has_changed_its_cluster_is_not_used(
    pair: tuple[Manager, Manager], capsys: pytest.CaptureFixture[str]
) -> None:
    client(pair).get("/nodes")
    pair[0].swarm = swarm("a", "theirs")
    for _ in range(2):
        client(pair).post("/services/create")
        assert "belongs to another cluster (theirs, not ours)" in capsys.readouterr().err
    assert pair[1].asked.count("POST create") == 2
    pair[1].path.unlink()
    with pytest.raises(Unreachable, match="name it alone"):
        client(pair).post("/services/create")
    assert "POST create" not in pair[0].asked


def test_a_cluster_that_was_made_anew_is_used_after_one_warning(
    pair: tuple[Manager, Manager], capsys: pytest.CaptureFixture[str]
) -> None:
    for each in pair:
        KnownClusters(each.path.parent).note(each.host, each.swarm)
        each.swarm = swarm(each.path.name, "new")
    for warnings in (1, 0):
        client(pair).post("/services/create")
        assert capsys.readouterr().err.count("warning") == warnings
    assert pair[0].asked.count("POST create") == 2


def test_a_changed_host_alone_and_a_list_of_two_clusters_get_warnings(
    pair: tuple[Manager, Manager], capsys: pytest.CaptureFixture[str]
) -> None:
    known = KnownClusters(pair[0].path.parent)
    for each in pair:
        known.note(each.host, each.swarm)
    pair[0].swarm = swarm("a", "theirs")
    AnyManager([pair[0].host], known, remembered=False, on_warning=eprint).post("/services/create")
    assert "belongs to another cluster" in capsys.readouterr().err
    client(pair).post("/services/create")
    assert f"{pair[1].host} was last seen in another cluster" in capsys.readouterr().err
    assert pair[0].asked.count("POST create") == 2


def test_a_manager_without_a_leader_is_left_only_for_a_better_one(pair: tuple[Manager, Manager]) -> None:
    for index, answering in ((0, 1), (1, 0)):
        pair[index].swarm["Error"] = "no leader"
        engine = client(pair)
        engine.get("/nodes")
        assert engine.host == pair[answering].host


@pytest.mark.parametrize(
    "line", ["backup now", "backup status", "backup check", "backup cancel", "notify ls"]
)
def test_backups_and_notifications_go_to_another_manager(pair: tuple[Manager, Manager], line, capsys) -> None:
    pair[1].refusal = "the second manager's answer"
    pair[0].path.unlink()
    with pytest.raises(SystemExit):
        main(["--host", ",".join(each.host for each in pair), *line.split()])
    assert pair[1].refusal in capsys.readouterr().err


@pytest.mark.parametrize(
    "line",
    [
        "ps",
        "backup ls",
        "info",
        "swarm leave",
        "network ls",
        "volume rm data",
        "--stale node ls",
        "node ps",
        "node inspect self",
    ],
)
def test_what_is_about_one_node_is_not_redirected(pair: tuple[Manager, Manager], line: str) -> None:
    pair[0].path.unlink()
    hosts = ",".join(each.host for each in pair)
    for words, status in ((line, 1), ("secret ls", 0)):
        assert set(pair[1].asked) <= {"GET info", "GET _ping"}
        with pytest.raises(SystemExit) as ended:
            main(["--host", hosts, *words.split()])
        assert ended.value.code == status


def test_managers_are_remembered_with_the_way_to_them(tmp_path: Path) -> None:
    known = KnownClusters(tmp_path)
    for host, node in (("ssh://ann@a:2222", "a"), ("ssh://c", "c"), ("tcp://a:2376", "a")):
        known.note(host, swarm(node))
    assert known.other_managers("ssh://ann@a:2222") == ["ssh://c", "ssh://ann@192.0.2.2:2222"]
    assert known.other_managers("tcp://a:2376") == ["tcp://192.0.2.2:2376", "tcp://192.0.2.3:2376"]
    known.forget("tcp://a:2376")
    assert known.other_managers("tcp://a:2376") == []
    known.path.write_text("{")
    assert known.other_managers("ssh://c") == []


def test_a_managers_ip_address_tells_its_cluster(tmp_path: Path) -> None:
    known = KnownClusters(tmp_path)
    managers = [{"NodeID": "n1", "Addr": "192.0.2.11:2377"}]
    known.note("ssh://one", {"Cluster": {"ID": "a"}, "NodeID": "n1", "RemoteManagers": managers})
    assert known.cluster_at("ssh://ann@192.0.2.11") == "a"
    assert known.cluster_at("ssh://192.0.2.12") == known.cluster_at("unix:///run/docker.sock") == ""


def test_a_silent_manager_is_tried_last_for_a_while(
    pair: tuple[Manager, Manager], monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("shoal.client.engine.any_manager.SLOW_SECONDS", 0)
    away = pair[0].path.rename(pair[0].path.with_name("away"))
    client(pair).get("/nodes")
    away.rename(pair[0].path)
    client(pair).get("/nodes")
    assert pair[0].asked == []
    pair[1].path.rename(away)
    client(pair).get("/nodes")
    assert pair[0].asked.count("GET nodes") == 1
    away.rename(pair[1].path)
    monkeypatch.setattr("shoal.client.engine.known_clusters.SILENT_SECONDS", 0)
    client(pair).get("/nodes")
    assert pair[0].asked.count("GET nodes") == 2
