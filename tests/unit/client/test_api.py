"""`shoal.client.Client` against engines that answer from a table, or break off."""

import json
import pickle
import socket
import threading
from collections.abc import Iterator
from contextlib import contextmanager
from datetime import UTC, datetime
from pathlib import Path
from typing import Any

import pytest

from shoal.client import (
    Client,
    Conflict,
    Denied,
    EngineError,
    InvalidArgument,
    NotFound,
    Problem,
    RolloutFailed,
    ShoalError,
    TimedOut,
    Unavailable,
    Unreachable,
    waiting,
)
from tests.fakes.engine_api import FakeEngine, serve

EVENT = b'{"Type":"service","Action":"create","Actor":{"ID":"s1"},"timeNano":1000000000}\n'


def web(version: int = 1, **spec: Any) -> dict[str, Any]:
    template = {"ContainerSpec": {"Image": "nginx:1"}}
    usual = {"Name": "web", "Mode": {"Replicated": {"Replicas": 1}}, "TaskTemplate": template}
    return {"ID": "s1", "Version": {"Index": version}, "Spec": usual | spec}


@pytest.fixture(autouse=True)
def plain_environment(monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> None:
    for name in ("SHOAL_HOST", "SHOAL_TOKEN", "DOCKER_CONTEXT", "DOCKER_TLS_VERIFY", "DOCKER_CERT_PATH"):
        monkeypatch.delenv(name, raising=False)
    monkeypatch.setenv("DOCKER_CONFIG", str(tmp_path / "docker"))
    monkeypatch.setenv("DOCKER_HOST", f"unix://{tmp_path}/e.sock")
    monkeypatch.setattr(waiting, "STABLE_SECONDS", 0.0)


@pytest.fixture
def engine(tmp_path: Path) -> Iterator[FakeEngine]:
    with serve(tmp_path / "e.sock") as running:
        running.on("GET", "/services/web", web())
        running.on("GET", "/services/s1", web())
        running.on("GET", "/services", [web()])
        running.on("POST", "/services/s1/update", {})
        yield running


def test_it_turns_to_another_manager_with_the_token_and_prints_nothing(engine, tmp_path, monkeypatch, capfd):
    swarm = {"LocalNodeState": "active", "NodeID": "n", "Cluster": {"ID": "c"}}
    engine.on(
        "GET", "/info", {"Swarm": swarm | {"RemoteManagers": [{"NodeID": "n", "Addr": "192.0.2.1:2377"}]}}
    )
    monkeypatch.setenv("SHOAL_HOST", f"unix://{tmp_path}/away.sock,unix://{tmp_path}/e.sock")
    monkeypatch.setenv("SHOAL_TOKEN", "shoal-secret\n")
    warnings: list[str] = []
    assert [each.name for each in Client(on_warning=warnings.append).services()] == ["web"]
    assert engine.calls[-1].headers["Authorization"] == "Bearer shoal-secret"
    assert warnings[0].startswith("Using the manager at")
    Client(token="shoal-other").services()
    assert engine.calls[-1].headers["Authorization"] == "Bearer shoal-other"
    assert capfd.readouterr() == ("", "")


def test_tls_is_asked_for_as_for_the_command(tmp_path, monkeypatch):
    monkeypatch.setenv("DOCKER_CERT_PATH", str(tmp_path / "usual"))
    monkeypatch.setenv("DOCKER_TLS_VERIFY", "0")
    Client("tcp://127.0.0.1:1")
    with pytest.raises(InvalidArgument, match=r"mine/ca\.pem"):
        Client("tcp://127.0.0.1:1", tls_folder=tmp_path / "mine")
    monkeypatch.setenv("DOCKER_TLS_VERIFY", "1")
    with pytest.raises(InvalidArgument, match=r"usual/ca\.pem"):
        Client("tcp://127.0.0.1:1")


def test_ssh_is_not_let_ask(tmp_path, monkeypatch):
    (tmp_path / "ssh").write_text(f'#!/bin/sh\necho "$@" >>{tmp_path}/calls\nexit 255\n')
    (tmp_path / "ssh").chmod(0o755)
    monkeypatch.setenv("PATH", str(tmp_path))
    with Client("ssh://node") as client, pytest.raises(Unreachable):
        client.services()
    logins = [line for line in (tmp_path / "calls").read_text().splitlines() if line.startswith("-T")]
    assert logins
    assert all("BatchMode=yes" in line for line in logins)


@pytest.mark.parametrize(
    ("status", "kind"),
    [(400, EngineError), (401, Denied), (403, Denied), (404, NotFound), (409, Conflict), (503, Unavailable)],
)
def test_a_refusal_has_its_class_also_in_another_process(engine, status, kind):
    engine.on("POST", "/services/create", (status, "no"))
    with pytest.raises(kind) as caught:
        Client().create_service(web()["Spec"], resolve_image=False)
    copy = pickle.loads(pickle.dumps(caught.value))
    assert isinstance(copy, EngineError)
    assert (type(copy), copy.status, str(copy)) == (caught.type, status, "no")


@pytest.mark.parametrize("answer", [b"<html>", None, {"a": 1}, [{"ID": "s1"}], [None]])
def test_an_odd_answer_is_an_error_of_ours(engine, answer):
    engine.on("GET", "/services", answer)
    engine.on("GET", "/shoal/problems", answer)
    for call in (Client().services, Client().problems):
        with pytest.raises(ShoalError, match="can't be understood"):
            call()


def test_an_object_is_a_frozen_value(engine):
    service = Client().service("web")
    assert {service, pickle.loads(pickle.dumps(service))} == {Client().service("web")}
    assert repr(service).startswith("Service(id='s1', name='web', stack='', image='nginx:1', running=0")
    with pytest.raises(AttributeError):
        service.name = "other"


def test_no_engine_is_unreachable() -> None:
    with pytest.raises(Unreachable):
        Client().services()


@pytest.mark.parametrize("name", ["", ".", "../secrets/key", "web/logs"])
def test_a_name_leads_to_no_other_route(engine, name):
    for call in (Client().service, Client().remove_service, Client().logs, Client().remove_volume):
        with pytest.raises(NotFound):
            call(name)
    assert not engine.calls


def test_an_update_is_made_again_on_top_of_another(engine):
    engine.on("GET", "/services/s1", web(2, Labels={"theirs": "1"}, OfALaterRelease=True))
    stale = (400, "update out of sequence")
    engine.on("POST", "/services/s1/update", lambda call: {} if call.query["version"] == "2" else stale)
    Client().scale_service("web", 0)
    assert engine.calls[-1].body == web(Labels={"theirs": "1"}, OfALaterRelease=True)["Spec"] | {
        "Mode": {"Replicated": {"Replicas": 0}}
    }
    engine.on("POST", "/services/s1/update", stale)
    with pytest.raises(Conflict):
        Client().scale_service("web", 0)


def test_only_a_new_image_is_pinned(engine):
    engine.on(
        "GET",
        "/distribution/nginx:2/json",
        {"Descriptor": {"digest": "sha256:2"}, "Platforms": [{"os": "linux"}]},
    )
    Client().update_service("web", lambda spec: spec["TaskTemplate"]["ContainerSpec"].update(Image="nginx:2"))
    assert engine.calls[-1].body["TaskTemplate"]["ContainerSpec"]["Image"] == "nginx:2@sha256:2"
    assert engine.calls[-1].body["TaskTemplate"]["Placement"] == {"Platforms": [{"OS": "linux"}]}
    assert engine.calls[-1].headers["X-Shoal-Empty-Volumes"] == "refuse"
    Client().update_service("web", lambda spec: spec | {"Labels": {"a": "b"}})
    assert engine.calls[-1].body == web(Labels={"a": "b"})["Spec"]
    assert not engine.asked("GET", "/distribution/nginx:1/json")


def test_wrong_arguments_write_nothing(engine):
    client = Client()
    for call in (
        *(lambda count=count: client.scale_service("web", count) for count in (-1, None, "3", True)),
        lambda: client.update_service("web", lambda spec: spec.pop("Name")),
        lambda: client.update_service("web", lambda spec: spec.update(Labels={"a"})),
        lambda: client.create_service("web"),
        lambda: client.create_service({"Name": "a", "TaskTemplate": {"ContainerSpec": "nginx"}}),
        lambda: client.exec("web", "ls -l"),
    ):
        with pytest.raises(InvalidArgument):
            call()
    assert {call.method for call in engine.calls} == {"GET"}


def task(state: str, desired: str = "running", **status: str) -> dict[str, Any]:
    now = datetime.now(UTC).isoformat()
    status = {"State": state, "Timestamp": "2020-01-01T00:00:00Z", **status}
    return {"ID": state, "Slot": 1, "CreatedAt": now, "DesiredState": desired, "Status": status}


@pytest.mark.parametrize("state", ["paused", "rollback_paused", "rollback_completed"])
def test_a_wait_does_not_pass_a_stopped_update(engine, state):
    engine.on("GET", "/nodes", [])
    engine.on("GET", "/tasks", [task("running")])
    assert Client().wait_for_service("web").name == "web"
    engine.on("GET", "/services", [web() | {"UpdateStatus": {"State": state}}])
    with pytest.raises(RolloutFailed):
        Client().wait_for_service("web")


def test_a_wait_does_not_pass_a_crash_loop(engine):
    unproven = {"Ready": True, "Proven": False, "Wanted": 1, "Reached": 1, "Stuck": ""}
    verdicts = iter([unproven] * 2)
    tasks = [task("failed", "shutdown", Err="exit 3"), task("ready")]
    engine.on("GET", "/shoal/services/s1/readiness", lambda _: next(verdicts, unproven | {"Ready": False}))
    engine.on("GET", "/nodes", [])
    engine.on("GET", "/tasks", tasks)
    with pytest.raises(TimedOut, match="exit 3"):
        Client().wait_for_service("web", timeout=0)


def test_a_worker_tells_its_own_problems(engine):
    engine.on("GET", "/shoal/problems", (503, "This node is not a swarm manager."))
    engine.on("GET", "/shoal/overview", {"ProblemDetails": [{"Key": "k", "Text": "Bad."}]})
    assert Client().problems() == [Problem("k", "Bad.")]


def test_problems_have_all_fields(engine):
    row = {"Key": "k", "Kind": "node-down", "Subject": "b", "Stack": "s", "Severity": "critical"}
    row |= {"Since": 10**9, "Text": "Bad.", "Advice": "Mend it.", "PartOf": "p"}
    engine.on("GET", "/shoal/problems", [row])
    (problem,) = Client().problems()
    assert problem._replace(since=None) == (
        "k",
        "Bad.",
        "node-down",
        "b",
        "s",
        "critical",
        None,
        "Mend it.",
        "p",
    )
    assert str(problem.since) == "1970-01-01 00:00:01+00:00"


@contextmanager
def one_event(path: Path, *, hang_up: bool) -> Iterator[threading.Event]:
    """An engine that tells one event. What it yields is set when the connection has ended."""
    ended = threading.Event()

    def answer() -> None:
        chunked = b"Transfer-Encoding: chunked\r\n\r\n%x\r\n%s\r\n" % (len(EVENT), EVENT)
        for rest in (b"Content-Length: 2\r\n\r\nOK", chunked):
            with server.accept()[0] as connection:
                connection.recv(65536)
                connection.sendall(b"HTTP/1.1 200 OK\r\n" + rest)
                if not hang_up:
                    connection.recv(1)
        ended.set()

    with socket.create_server(str(path), family=socket.AF_UNIX) as server:
        threading.Thread(target=answer, daemon=True).start()
        yield ended


def test_a_stream_that_breaks_off_does_not_pass_for_complete(tmp_path):
    with one_event(tmp_path / "e.sock", hang_up=True), Client().events() as events:
        assert next(events).json == json.loads(EVENT)
        with pytest.raises(Unreachable):
            next(events)


def test_another_thread_ends_a_loop_that_waits(tmp_path):
    with one_event(tmp_path / "e.sock", hang_up=False) as ended:
        events = Client().events()
        next(events)
        threading.Timer(0.05, events.close).start()
        assert list(events) == []
        assert ended.wait(60)


def test_a_stream_ends_with_its_client(tmp_path):
    with one_event(tmp_path / "e.sock", hang_up=False) as ended:
        with Client() as client:
            events = client.events()
        assert ended.wait(60)
        assert list(events) == []


def test_a_stream_that_is_dropped_hangs_up(tmp_path):
    with one_event(tmp_path / "e.sock", hang_up=False) as ended, Client() as client:
        assert next(client.events()).time == datetime(1970, 1, 1, 0, 0, 1, tzinfo=UTC)
        assert ended.wait(60)


@pytest.mark.parametrize("token", ["hoal-abc", '"shoal-abc"', "Bearer shoal-abc"])
def test_a_mistyped_token_does_not_get_the_sockets_rights(token, monkeypatch):
    with pytest.raises(InvalidArgument, match="must begin with `shoal-`"):
        Client(token=token)
    monkeypatch.setenv("SHOAL_TOKEN", token)
    with pytest.raises(InvalidArgument, match="must begin with `shoal-`"):
        Client()


@pytest.mark.parametrize(
    ("call", "message"),
    [
        (lambda c: c.exec("web", ["id"], timeout=None), "exec: timeout must be float, not this NoneType"),
        (lambda c: c.exec("web", []), "exec: command must be Sequence[str], not an empty list"),
        (lambda c: c.exec("web", ["id"], env=["A=1"]), "exec: env must be Mapping[str, str] | None"),
        (lambda c: c.exec("web", ["sleep", 1]), "exec: command must be"),
        (lambda c: c.services({"label": []}), "no list in it may be empty"),
        (lambda c: c.services("web"), "services: filters must be"),
        (lambda c: c.logs("web", since=5), "logs: since must be datetime.datetime | None, not this int"),
        (lambda c: c.stack(None), "stack: name must be str"),
        (lambda c: c.wait_for_service(name="web", timeout="3"), "wait_for_service: timeout must be float"),
        (lambda c: Client(timeout="3"), "timeout must be float, not this str"),
    ],
)
def test_a_wrong_argument_is_named_before_anything_is_sent(call, message):
    with pytest.raises(InvalidArgument) as refused:  # no engine listens: a request would raise Unreachable
        call(Client())
    assert message in str(refused.value)
