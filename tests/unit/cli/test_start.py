"""Lists and `exec` start quickly because they load little. These tests hold what; bench/ has the time."""

import http.client
import socketserver
import subprocess
import sys
import threading
from contextlib import suppress
from pathlib import Path

import click
import pytest

from cluster.protocol.frames import Frame, Kind
from shoal.cli.main import shoal
from shoal.commands.listing.lists import LISTS
from tests.fakes.engine_api import FakeEngine
from tests.support import loaded_libraries

PROGRAM = """
import sys
from shoal.start import shoal
before = set(sys.modules)
try:
    shoal()
finally:
    print(*set(sys.modules) - before)
"""
OURS = ("cluster", "manager", "netplane", "shoal", "worker")
HEAVY = ("cluster.extensions", "cluster.objects", "cluster.spec", "manager", "netplane", "worker")
SLOW_IN_THE_LIBRARY = {"asyncio", "decimal", "hashlib", "logging", "tarfile", "tempfile", "zoneinfo"}
NOT_FOR_A_SOCKET = (
    "base64",
    "cluster.template",
    "email",
    "getpass",
    "http",
    "msgspec",
    "random",
    "ssl",
    "subprocess",
)


@pytest.mark.parametrize("command", ["service ls", "node list", "stack ps shop", "secret ls"])
def test_a_list_loads_no_specifications_and_no_library_but_click(command: str, tmp_path: Path) -> None:
    words = [sys.executable, "-c", PROGRAM, "--host", f"unix://{tmp_path}/none", *command.split()]
    done = subprocess.run(words, capture_output=True, text=True, check=False)
    assert "no engine answers" in done.stderr
    loaded = set(done.stdout.split())
    packages = {name.partition(".")[0] for name in loaded}
    assert packages - {*OURS, *sys.stdlib_module_names} == {"click"}
    assert not packages & SLOW_IN_THE_LIBRARY
    assert not [name for name in loaded if name.startswith(HEAVY)]


def _run(socket: Path, *command: str) -> tuple[str, set[str]]:
    """Run a command that succeeds; return its output and the modules that it has loaded."""
    words = [sys.executable, "-c", PROGRAM, "--host", f"unix://{socket}", *command]
    done = subprocess.run(words, stdin=subprocess.DEVNULL, capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stderr
    output, _, loaded = done.stdout.rstrip().rpartition("\n")
    return output, set(loaded.split())


def _needless(loaded: set[str]) -> set[str]:
    unwanted = (*NOT_FOR_A_SOCKET, *SLOW_IN_THE_LIBRARY, *HEAVY)
    return {name for name in loaded for each in unwanted if f"{name}.".startswith(f"{each}.")}


def test_service_ls_loads_no_tls_no_mail_and_no_template_engine(engine: FakeEngine, tmp_path: Path) -> None:
    spec = {"Name": "web", "Mode": {"Global": {}}, "TaskTemplate": {"ContainerSpec": {"Image": "nginx"}}}
    status = {"RunningTasks": 1, "DesiredTasks": 2}
    engine.on("GET", "/services", [{"ID": "one", "Spec": spec, "ServiceStatus": status}])
    output, loaded = _run(tmp_path / "e.sock", "service", "ls")
    assert output.splitlines()[1].split() == ["one", "web", "global", "1/2", "nginx"]
    loaded_libraries.check("service ls", loaded, {"click"})
    assert not _needless(loaded)


class _Task(socketserver.StreamRequestHandler):
    """An engine whose every command prints a line."""

    def handle(self) -> None:
        if self.rfile.readline().startswith(b"GET"):
            while self.rfile.readline().strip():
                pass
            self.wfile.write(b"HTTP/1.1 200 OK\r\nContent-Length: 2\r\n\r\nOK")
            return
        self.rfile.read(int(http.client.parse_headers(self.rfile)["Content-Length"]))
        self.wfile.write(b"HTTP/1.1 101 UPGRADED\r\n\r\n")
        self.rfile.read(1)  # the client speaks first
        self.wfile.write(Frame(Kind.DATA, 0, b"hello\n").encoded() + Frame(Kind.EXIT, 0, b"\0").encoded())
        with suppress(ConnectionError):
            self.rfile.read()


def test_exec_loads_no_tls_no_mail_and_no_template_engine(tmp_path: Path) -> None:
    with socketserver.UnixStreamServer(str(tmp_path / "e.sock"), _Task) as server:
        threading.Thread(target=server.serve_forever, args=(0.01,), daemon=True).start()
        try:
            output, loaded = _run(tmp_path / "e.sock", "exec", "web", "echo", "hello")
        finally:
            server.shutdown()
    assert output == "hello"
    assert not _needless(loaded)
    assert "cluster.values.reference" not in loaded


@pytest.mark.parametrize("name", LISTS)
def test_a_list_is_the_same_command_with_and_without_its_group(name: str) -> None:
    context = click.Context(shoal)
    whole = shoal.get_command(context, name)
    assert isinstance(whole, click.Group)
    assert not whole.params, "a list would run without them"
    for command in LISTS[name]:
        _, alone, _ = shoal.resolve_command(context, [name, str(command.name)])
        assert isinstance(alone, click.Group)
        assert alone is not whole
        assert alone.commands[str(command.name)] is whole.commands[str(command.name)]


def test_ctrl_c_does_not_break_into_the_clean_up() -> None:
    program = """
import atexit, signal
from shoal.start import shoal
signal.signal(signal.SIGINT, signal.default_int_handler)
atexit.register(lambda: (signal.raise_signal(signal.SIGINT), print("cleaned")))
shoal()
"""
    done = subprocess.run([sys.executable, "-c", program, "-h"], capture_output=True, text=True, check=False)
    assert (done.returncode, done.stderr, done.stdout.split()[-1]) == (0, "", "cleaned")
