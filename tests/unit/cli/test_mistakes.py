"""Ordinary mistakes at any command of `shoal` end with a sentence, never with a traceback."""

import http.server
import io
import os
import threading
from collections.abc import Iterator
from pathlib import Path

import click
import pytest
from click.testing import CliRunner

from shoal.cli.main import main, shoal
from shoal.client.engine.errors import Unreachable
from shoal.client.engine.requests import Engine
from shoal.daemon.main import main as shoald

_OWN_WAYS = {"system", "completion", "demo", "doctor", "install", "playground", "support-bundle", "uninstall"}
"""These need no engine, or pass on whatever answers."""


def leaves(command: click.Command, *path: str) -> Iterator[tuple[str, ...]]:
    """Each command with the least that it must be given."""
    if isinstance(command, click.Group):
        for name in set(command.list_commands(click.Context(command))) - _OWN_WAYS:
            found = command.get_command(click.Context(command), name)
            assert found is not None
            yield from leaves(found, *path, name)
        return
    words = list(path)
    for parameter in command.params:
        if parameter.required:
            words += [parameter.opts[0]] if isinstance(parameter, click.Option) else []
            choices = getattr(parameter.type, "choices", None)
            named = path[0] == "volume" or (path[0] == "stack" and path[-1] in ("ps", "rm", "services"))
            word = "x=1" if "scale" in path else "name" if named else __file__
            word = "node.invalid" if path == ("node", "add") else word
            words.append(next(iter(choices)) if choices else word)
    yield tuple(words)


COMMANDS = sorted(leaves(shoal))


class Stranger(http.server.BaseHTTPRequestHandler):
    """A web server that is no engine."""

    def do_GET(self) -> None:
        self.send_response(200)
        self.send_header("Content-Type", "text/html")
        self.end_headers()
        self.wfile.write(b"<html>It works!</html>")

    def log_message(self, format: str, *_: object) -> None: ...


class Server(http.server.ThreadingHTTPServer):
    """One that minds no client who has read enough."""

    def handle_error(self, request: object, client_address: object) -> None: ...


@pytest.fixture(scope="module")
def stranger() -> Iterator[str]:
    with Server(("127.0.0.1", 0), Stranger) as server:
        threading.Thread(target=server.serve_forever, daemon=True).start()
        yield f"tcp://127.0.0.1:{server.server_port}"
        server.shutdown()


def test_all_commands_are_found() -> None:
    assert len(COMMANDS) > 50


@pytest.mark.parametrize(
    ("host", "words"),
    [
        ("unix://{folder}/none.sock", "is shoald running there?"),
        ("tcp://127.0.0.1:port", "is not understood"),
        ("unix://run/docker.sock", "write unix:///run/docker.sock"),
        ("ssh://-oProxyCommand=true", "is no host name"),
        ("{stranger}", "is no container engine"),
    ],
)
def test_no_command_ends_with_a_traceback(
    host: str,
    words: str,
    stranger: str,
    tmp_path: Path,
    monkeypatch: pytest.MonkeyPatch,
    capsys: pytest.CaptureFixture[str],
) -> None:
    monkeypatch.setattr("sys.stdin", io.TextIOWrapper(io.BytesIO()))
    address = host.format(folder=tmp_path, stranger=stranger)
    monkeypatch.setenv("SHOAL_MIGRATE_FROM", address)
    (tmp_path / "compose.yaml").write_text("name: shop\nservices: {web: {image: a}}\n")
    monkeypatch.setenv("COMPOSE_FILE", str(tmp_path / "compose.yaml"))  # a project's commands need one first
    said = 0
    for command in COMMANDS:
        with pytest.raises(SystemExit) as ended:
            main(["--host", address, *command])
        assert ended.value.code in (1, 2), command
        said += words in capsys.readouterr().err
    assert said > len(COMMANDS) * 0.8  # the others miss something else first


def test_no_bundle_is_made_of_a_remote_host_that_gives_nothing(stranger, tmp_path, capsys) -> None:
    with pytest.raises(SystemExit) as ended:
        main(["--host", stranger, "support-bundle", "--output", str(tmp_path / "bundle")])
    assert ended.value.code == 1
    assert "on the node" in capsys.readouterr().err
    assert not (tmp_path / "bundle").exists()


def test_an_answer_that_breaks_off_is_told(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(
        Stranger,
        "do_GET",
        lambda self: self.wfile.write(
            b"HTTP/1.1 200 OK\r\nApi-Version: 1.50\r\nContent-Length: 100\r\n\r\n["
        ),
    )
    with Server(("127.0.0.1", 0), Stranger) as server:
        threading.Thread(target=server.serve_forever, daemon=True).start()
        with pytest.raises(Unreachable, match="broke off its answer"):
            Engine(f"tcp://127.0.0.1:{server.server_port}").get("/services")
        server.shutdown()


@pytest.mark.parametrize(("command", "name"), [(shoal, "shoal"), (shoald, "shoald")])
@pytest.mark.parametrize("flag", ["-v", "--version"])
def test_both_commands_say_their_version(command: click.Command, name: str, flag: str) -> None:
    done = CliRunner().invoke(command, [flag])
    assert done.exit_code == 0
    assert done.output.startswith(f"{name}, version ")


def test_shoald_without_root_says_so_in_one_sentence(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(os, "geteuid", lambda: 1000)
    file = tmp_path / "daemon.json"
    file.write_text("{}")
    done = CliRunner().invoke(shoald, ["--config-file", str(file)])
    assert (done.exit_code, done.output) == (
        1,
        "shoald: only root can run containers and networks: start it with sudo\n",
    )
    checked = CliRunner().invoke(shoald, ["--config-file", str(file), "--validate"])
    assert (checked.exit_code, checked.output) == (0, "configuration OK\n")
    file.write_text("{")
    checked = CliRunner().invoke(shoald, ["--config-file", str(file), "--validate"])
    assert checked.exit_code == 2
    assert "is no JSON" in checked.output
