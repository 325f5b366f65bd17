"""The Engine API client: addresses, versions, errors, streams."""

import io
import socket
from concurrent.futures import ThreadPoolExecutor
from http.client import HTTPResponse
from pathlib import Path
from typing import cast

import pytest

from cluster.errors import ErrorCode, InvalidArgument
from shoal.client.engine.endpoint import Endpoint, connect
from shoal.client.engine.errors import EngineError, NotAManager, StaleVersion, Unreachable, engine_error
from shoal.client.engine.requests import Engine, json_lines, log_frames
from shoal.client.engine.tls import TLSFiles
from shoal.client.engine.transport import DEFAULT_HOST, default_host
from tests.fakes.engine_api import FakeEngine
from tests.support.cfssl import CertificateAuthority, pem


@pytest.fixture
def client(engine: FakeEngine, tmp_path: Path) -> Engine:
    return Engine(f"unix://{tmp_path / 'e.sock'}")


@pytest.mark.parametrize(
    ("offered", "spoken"),
    [("1.50", "v1.50"), ("1.41", "v1.41"), ("1.56", "v1.55"), ("2.0", "v1.55"), ("", "v1.55")],
)
def test_speaks_the_older_of_both_versions(
    engine: FakeEngine, client: Engine, offered: str, spoken: str
) -> None:
    engine.version = offered
    engine.on("GET", "/info", {})
    client.get("/info")
    assert engine.versions == [spoken]


def test_query_values_become_what_the_engine_reads(engine: FakeEngine, client: Engine) -> None:
    engine.on("GET", "/tasks", [])
    client.get("/tasks", filters={"service": ["a b"]}, all=True, none=None, limit=3)
    assert engine.calls[0].query == {"filters": '{"service": ["a b"]}', "all": "true", "limit": "3"}


def test_an_error_keeps_the_engines_words_and_status(engine: FakeEngine, client: Engine) -> None:
    engine.on("POST", "/services/create", (409, "name conflicts with an existing object"))
    with pytest.raises(EngineError, match="name conflicts") as caught:
        client.post("/services/create", {})
    assert caught.value.status == 409


def test_an_engine_that_takes_tls_only_is_told_with_what_to_do(engine: FakeEngine, client: Engine) -> None:
    engine.on("GET", "/info", (400, "Client sent an HTTP request to an HTTPS server.\n"))
    with pytest.raises(
        EngineError, match=r"takes TLS only: set DOCKER_TLS_VERIFY=1 .* use DOCKER_CERT_PATH, or --tlscacert"
    ):
        client.get("/info")


@pytest.mark.parametrize("answer", [b"", b"\x15\x03\x01\x00\x02\x02\x46"], ids=["closed", "alert"])
def test_a_port_that_ends_a_plain_connection_may_want_tls(answer: bytes) -> None:
    def refuse() -> None:
        with server.accept()[0] as connection:
            connection.recv(65536)
            connection.sendall(answer)

    with socket.create_server(("127.0.0.1", 0)) as server, ThreadPoolExecutor(1) as pool:
        pool.submit(refuse)
        with pytest.raises(Unreachable, match=r"without TLS.*set DOCKER_TLS_VERIFY=1"):
            Engine(f"tcp://127.0.0.1:{server.getsockname()[1]}").get("/info")


def test_without_a_certificate_the_token_is_asked_for(tmp_path: Path) -> None:
    endpoint = Endpoint(("tcp://127.0.0.1:1",))
    with pytest.raises(InvalidArgument, match=r"ca\.pem"):
        connect(endpoint, on_warning=print, tls=True, folder=tmp_path, token="")
    (tmp_path / "ca.pem").write_text(pem(CertificateAuthority().certificate))
    with pytest.raises(InvalidArgument, match=r"cert\.pem.*set SHOAL_TOKEN"):
        connect(endpoint, on_warning=print, tls=True, folder=tmp_path, token="")


def test_no_engine_is_said_with_what_to_do(tmp_path: Path) -> None:
    with pytest.raises(Unreachable, match=r"is shoald running there\?.*SHOAL_HOST"):
        Engine(f"unix://{tmp_path}/none.sock").get("/info")
    with pytest.raises(Unreachable, match="shoald running"):
        Engine("tcp://127.0.0.1:9").get("/info")


@pytest.mark.parametrize("host", ["", "unix://", "tcp://", "ftp://x", "host:2375"])
def test_addresses_that_mean_nothing_are_refused(host: str) -> None:
    with pytest.raises(InvalidArgument, match="is not understood"):
        Engine(host)


def test_missing_tls_files_are_named(tmp_path: Path) -> None:
    with pytest.raises(InvalidArgument, match=r"ca\.pem"):
        Engine("tcp://127.0.0.1", tls=TLSFiles.in_folder(tmp_path))


def test_default_host_follows_the_environment() -> None:
    assert default_host({}) == DEFAULT_HOST
    assert default_host({"DOCKER_HOST": "tcp://d"}) == "tcp://d"
    assert default_host({"DOCKER_HOST": "tcp://d", "SHOAL_HOST": "tcp://s"}) == "tcp://s"


def _response(data: bytes) -> HTTPResponse:
    return cast(HTTPResponse, io.BytesIO(data))


def test_log_frames_are_taken_apart() -> None:
    data = b"\x01\0\0\0\0\0\0\x03out" + b"\x02\0\0\0\0\0\0\x03err"
    assert list(log_frames(_response(data))) == [(1, b"out"), (2, b"err")]


@pytest.mark.parametrize("data", [b"\x01\0\0", b"\x01\0\0\0\0\0\0\x05abc"])
def test_logs_that_break_off_are_an_error(data: bytes) -> None:
    with pytest.raises(EngineError, match="broke off"):
        list(log_frames(_response(data)))


def test_an_error_in_the_log_stream_is_raised() -> None:
    with pytest.raises(EngineError, match="node is gone"):
        list(log_frames(_response(b"\x03\0\0\0\0\0\0\x0cnode is gone")))


def test_json_lines_skip_blank_ones() -> None:
    assert list(json_lines(_response(b'{"a": 1}\n\n{"b": 2}\r\n'))) == [{"a": 1}, {"b": 2}]


def test_ping_never_raises(tmp_path: Path, client: Engine) -> None:
    assert client.ping()
    assert not Engine(f"unix://{tmp_path}/none").ping()


@pytest.mark.parametrize(
    ("message", "sent", "kind", "code"),
    [
        ("any wording", "out-of-sequence", StaleVersion, "out-of-sequence"),
        ("any wording", "no-manager-here", NotAManager, "no-manager-here"),
        ("any wording", "of-a-later-release", EngineError, "of-a-later-release"),
        ("service update out of sequence not found", "other", EngineError, "other"),
        ("rpc error: code = Unknown desc = update out of sequence", None, StaleVersion, "out-of-sequence"),
        ("This node is not a swarm manager. Worker nodes can't", None, NotAManager, "no-manager-here"),
        ("no such thing", None, EngineError, "other"),
    ],
)
def test_an_error_is_typed_by_its_code_and_only_without_one_by_its_message(
    message: str, sent: str | None, kind: type[EngineError], code: str
) -> None:
    error = engine_error(400, message, sent)
    assert (type(error), error.error_code, error.status) == (kind, code, 400)


def test_the_reference_has_every_error_code() -> None:
    page = (Path(__file__).parents[3] / "docs/reference/api.md").read_text()
    assert [code for code in ErrorCode if f"| `{code}` |" not in page] == []
