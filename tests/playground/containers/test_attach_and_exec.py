"""Streams, terminals, signals and logs of single containers, and `docker exec`."""

import os
import pty
import re
import select
import signal
import subprocess
import time
from pathlib import Path

import pytest

from tests.playground.containers.commands import inspect, run, start
from tests.support.cluster import Cluster, docker_cli, eventually

pytestmark = pytest.mark.playground


class Terminal:
    """The docker command on a terminal."""

    def __init__(self, engine: Cluster, *words: str) -> None:
        host = engine.playground.host("host1").docker_host
        self.said = ""
        self.pid, self._fd = pty.fork()
        if self.pid == 0:
            os.execv(docker_cli() or "docker", ["docker", "--host", host, *words])

    def type(self, text: str) -> None:
        os.write(self._fd, text.encode())

    def until(self, pattern: str) -> str:
        """Read until the pattern is seen."""
        deadline = time.monotonic() + 20
        while not re.search(pattern, self.said):
            ready, _, _ = select.select([self._fd], [], [], max(0, deadline - time.monotonic()))
            assert ready, f"{pattern!r} was not seen in {self.said!r}"
            try:
                self.said += os.read(self._fd, 4096).decode(errors="replace")
            except OSError:
                raise AssertionError(f"{pattern!r} was not seen in {self.said!r}") from None
        return self.said

    def end(self) -> int:
        """Read to the end; the exit status."""
        while True:
            try:
                if not os.read(self._fd, 4096):
                    break
            except OSError:
                break
        os.close(self._fd)
        return os.waitstatus_to_exitcode(os.waitpid(self.pid, 0)[1])


def test_output_input_and_exit_codes(engine: Cluster) -> None:
    done = engine.attempt("run", "--rm", "busybox", "sh", "-c", "echo out; echo err >&2; exit 3")
    assert (done.stdout, done.stderr, done.returncode) == ("out\n", "err\n", 3)
    assert run(engine, "-i", "busybox", "sh", "-c", "read a; echo got $a; cat", stdin="one\ntwo\n") == (
        "got one\ntwo"
    )
    big = "x" * 300_000
    assert len(run(engine, "-i", "busybox", "cat", stdin=big)) == len(big)
    assert engine.attempt("run", "--rm", "busybox", "no-such-command").returncode == 127
    assert engine.attempt("run", "--rm", "busybox", "/etc").returncode == 126
    assert engine.attempt("run", "--rm", "busybox", "sh", "-c", "kill -TERM $$").returncode in (0, 143)
    assert engine.docker("ps", "-aq") == ""
    refused = engine.refused("run", "--rm", "--name", "-x", "busybox")
    assert "Invalid container name" in refused or "invalid" in refused.lower()


def test_a_terminal_is_sized_detached_from_and_attached_to(engine: Cluster) -> None:
    terminal = Terminal(engine, "run", "-it", "--name", "shell", "busybox", "sh")
    terminal.until("# ")
    terminal.type("tty; echo $TERM; A=kept\n")
    terminal.until(r"/dev/pts/0\r\nxterm")
    terminal.type("\x10\x11")
    assert terminal.end() == 0
    assert inspect(engine, "shell", "{{.State.Status}}") == "running"
    engine.client().api.resize("shell", height=33, width=99)
    again = Terminal(engine, "attach", "shell")
    again.type("stty size; echo $A\n")
    again.until(r"kept\r\n")
    again.type("exit 9\n")
    assert again.end() == 9


def test_signals_reach_the_container(engine: Cluster) -> None:
    host = engine.playground.host("host1").docker_host
    words = [
        "run",
        "--rm",
        "busybox",
        "sh",
        "-c",
        "trap 'exit 5' TERM; echo ready; while :; do sleep 0.05; done",
    ]
    client = subprocess.Popen(
        [docker_cli() or "docker", "--host", host, *words], stdout=subprocess.PIPE, text=True
    )
    with client:
        assert client.stdout is not None
        assert client.stdout.readline() == "ready\n"
        client.send_signal(signal.SIGTERM)
        assert client.wait(20) == 5


def test_exec(engine: Cluster) -> None:
    start(engine, "box", "-e", "A=1")
    done = engine.attempt("exec", "box", "sh", "-c", "echo out; echo err >&2; exit 4")
    assert (done.stdout, done.stderr, done.returncode) == ("out\n", "err\n", 4)
    script = "echo $A$B $(id -un) $PWD $HOME"
    said = engine.docker("exec", "-e", "B=2", "-u", "www-data", "-w", "/var", "box", "sh", "-c", script)
    assert said == "12 www-data /var /var/www"
    assert engine.docker("exec", "-i", "box", "cat", stdin="typed") == "typed"
    assert engine.attempt("exec", "box", "no-such").returncode == 127
    assert engine.attempt("exec", "box", "/etc").returncode == 126
    engine.docker("exec", "-d", "box", "sh", "-c", "echo later > /tmp/later")
    eventually("it ran", lambda: engine.attempt("exec", "box", "cat", "/tmp/later").stdout == "later\n")
    plain = engine.docker("exec", "box", "grep", "CapEff", "/proc/self/status")
    assert plain != engine.docker("exec", "--privileged", "box", "grep", "CapEff", "/proc/self/status")
    terminal = Terminal(engine, "exec", "-it", "box", "sh")
    terminal.until("# ")
    terminal.type("tty; exit 6\n")
    terminal.until("/dev/pts/")
    assert terminal.end() == 6
    script = "until [ -e /tmp/detached ]; do sleep 0.2; done; echo still > /tmp/here; sleep 50"
    left = Terminal(engine, "exec", "-it", "box", "sh", "-c", script)
    eventually("it runs", lambda: "sh -c until" in engine.docker("top", "box"))
    left.type("\x10\x11")
    left.end()
    engine.docker("exec", "box", "touch", "/tmp/detached")
    eventually("it goes on", lambda: engine.attempt("exec", "box", "cat", "/tmp/here").stdout == "still\n")
    api = engine.client().api
    made = api.exec_create("box", ["sleep", "100"])["Id"]
    api.exec_start(made, detach=True)
    assert api.exec_inspect(made)["Running"]
    assert made in api.inspect_container("box")["ExecIDs"]
    engine.docker("pause", "box")
    assert "paused" in engine.refused("exec", "box", "true")
    engine.docker("unpause", "box")
    engine.docker("stop", "-t", "0", "box")
    eventually("the exec has ended too", lambda: not api.exec_inspect(made)["Running"])
    assert "is not running" in engine.refused("exec", "box", "true")


def test_logs_are_followed_to_the_end(engine: Cluster) -> None:
    start(engine, "talker", command=("sh", "-c", "for i in 1 2 3; do echo $i; sleep 0.1; done"))
    assert engine.docker("logs", "-f", "talker") == "1\n2\n3"
    assert engine.docker("logs", "--tail", "1", "talker") == "3"
    start(engine, "silent", "--log-driver", "none")
    assert "does not support reading" in engine.refused("logs", "silent")


def test_the_containers_of_services(cluster: Cluster, tmp_path: Path) -> None:
    cluster.docker("secret", "create", "key", "-", stdin="hush")
    (task,) = cluster.run("web", "--secret", "key")
    host, name = cluster.host_of(task), f"web.1.{task['ID']}"
    assert cluster.docker("exec", name, "cat", "/run/secrets/key", host=host) == "hush"
    (tmp_path / "file").write_text("in")
    cluster.docker("cp", str(tmp_path / "file"), f"{name}:/tmp/", host=host)
    assert cluster.docker("exec", name, "cat", "/tmp/file", host=host) == "in"
    assert "sleep" in cluster.docker("top", name, host=host)
    assert name in cluster.docker("stats", "--no-stream", "--format", "{{.Name}}", name, host=host)
    assert "by its service only" in cluster.refused("update", "--memory", "64m", name, host=host)
    cluster.docker("rm", "-f", name, host=host)
    cluster.replaced("web", task)
    assert cluster.docker("run", "--rm", "busybox", "echo", "mine", host=host) == "mine"


def test_start_gives_the_programs_own_exit_status(engine: Cluster) -> None:
    engine.docker("create", "--name", "three", "busybox", "sh", "-c", "sleep 0.3; echo out; exit 3")
    for _ in range(2):
        done = engine.attempt("start", "-a", "three")
        assert (done.stdout, done.returncode) == ("out\n", 3)
    engine.docker("rm", "three")


@pytest.mark.parametrize(
    ("words", "status", "said"),
    [
        (("-u", "nosuch", "box", "true"), 1, "unable to find user nosuch"),
        (("-w", "/nosuch", "box", "true"), 127, "no such file or directory"),
        (("box", "nosuch"), 127, "executable file not found in $PATH"),
        (("box", "/etc"), 126, "permission denied"),
    ],
)
def test_exec_says_why_not(engine: Cluster, box: str, words: tuple[str, ...], status: int, said: str) -> None:
    done = engine.attempt("exec", *words)
    assert done.returncode == status
    assert said in done.stdout + done.stderr
