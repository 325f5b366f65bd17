"""Somebody who reads the manual at a machine of the cluster and types what it says, page by page."""

import os
import re
import select
import signal
import subprocess
import time
from collections.abc import Iterator, Mapping, Sequence
from pathlib import Path
from threading import Thread

from shoal.tools.playground.layout import CLIENT
from shoal.tools.playground.playground import Playground
from tests.manual.blocks import ROOT, Block

SECONDS = 300.0
"""How long a block may take that takes some ten seconds on an idle machine."""
VARIES = "…"
"""Stands in a printed output for what is different each time; alone in a line, for any number of lines."""
_MARK = "\x1e"
_SHELL = ("bash", "--norc", "--noprofile")
_COMMAND = re.compile(r"^\$ ((?:.*\\\n)*.*)\n", re.MULTILINE)

_STAND_INS = {
    "sudo": 'exec "$@"\n',
    "journalctl": 'exec tail -n 20 "$SHOAL_HOME/shoald.log"\n',
    "systemctl": """\
status=$SHOAL_HOME/daemon.status before=$(cat "$SHOAL_HOME/daemon.status")
case "$*" in
"reload shoald") exec kill -HUP "$(sed 's/.*"pid":\\([0-9]*\\).*/\\1/' "$status")" ;;
"restart shoald" | "start shoald") kill -HUP 1 ;;
"stop shoald") exec kill -USR1 1 ;;
*) echo "a playground's host has no '$*'" >&2; exit 1 ;;
esac
while [ "$(cat "$status")" = "$before" ]; do sleep 0.1; done
answers() { curl -fs --unix-socket "$1" http://docker/_ping >/dev/null; }
until answers /run/docker.sock || answers "$SHOAL_HOME/shoal.sock"; do sleep 0.3; done
""",
}
"""A playground host has no systemd: its process 1 restarts the daemon at a signal."""


def at_a_host(playground: Playground, directory: Path, name: str = "host1") -> "Reader":
    """A reader who is logged in on a host, which looks like a real machine with a fresh Shoal on it."""
    host = playground.host(name)
    environment = playground.environment(host.name) | {"SHOAL_HOME": str(host.home)}
    socket = environment.pop("DOCKER_HOST").removeprefix("unix://")
    environment["PATH"] = f"{_stand_ins(directory)}:{environment['PATH']}"
    command = playground.command(host.name, _SHELL)
    reader = Reader(command, environment, directory)
    # A daemon that served at /run/docker.sock, as a page has told it, removes that when it ends.
    reader.run("[ ! -e /etc/shoal ] || { rm -r /etc/shoal; systemctl restart shoald; }")
    reader.run(f"ln -sfn {socket} /run/docker.sock")
    return reader


def outside(playground: Playground, directory: Path) -> "Reader":
    """A reader who is logged in on the machine that the playground is on, in what looks like a clone."""
    environment = playground.environment(CLIENT)
    place = {"SHOAL_PLAYGROUND_DIR": str(playground.layout.directory)}
    reader = Reader(_SHELL, environment | place, directory)
    reader.run(f"ln -s {ROOT}/Makefile {ROOT}/setup .")
    reader.run(f"mkdir .venv; ln -s {ROOT}/.venv/{{bin,lib,pyvenv.cfg}} .venv")
    return reader


def in_the_clone(directory: Path) -> "Reader":
    """A reader who is logged in on this machine, in this very clone."""
    reader = Reader(_SHELL, os.environ, directory)
    reader.run(f"cd {ROOT}")
    return reader


def _stand_ins(directory: Path) -> Path:
    programs = directory / "bin"
    programs.mkdir()
    for name, script in _STAND_INS.items():
        (programs / name).write_text(f"#!/bin/sh\n{script}")
        (programs / name).chmod(0o755)
    return programs


class Reader:
    """One shell, in which a page's blocks are run one after the other."""

    def __init__(
        self, shell: Sequence[str], environment: Mapping[str, str], directory: Path, seconds: float = SECONDS
    ) -> None:
        """The reader's home is made in the folder `directory`. A block may take `seconds`."""
        self._directory, self._seconds = directory, seconds
        home = directory / "home"
        home.mkdir()
        self._shell = subprocess.Popen(
            shell,
            env={**environment, "HOME": str(home), "LC_ALL": "C.UTF-8", "COLUMNS": "200"},
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            text=True,
            start_new_session=True,
        )
        self._type(f"cd {home}; set -o pipefail; trap 'echo \"failed: $BASH_COMMAND\"; failed=yes' ERR")

    def close(self) -> None:
        """End the shell, and what it still runs."""
        os.killpg(self._shell.pid, signal.SIGKILL)
        self._shell.communicate()

    def _type(self, line: str) -> str:
        """Have the shell carry out a line; what it prints."""
        assert self._shell.stdin is not None
        assert self._shell.stdout is not None
        self._shell.stdin.write(f"{line}\necho {_MARK}\n")
        self._shell.stdin.flush()
        end, printed = f"{_MARK}\n".encode(), b""
        while not printed.endswith(end):
            ready, _, _ = select.select([self._shell.stdout], [], [], self._seconds)
            assert ready, f"not done after {self._seconds:.0f} s: {self._written()}"
            more = os.read(self._shell.stdout.fileno(), 65536)
            assert more, f"the shell has ended: {printed.decode()}{self._written()}"
            printed += more
        return printed.removesuffix(end).decode()

    def _written(self) -> str:
        return (self._directory / "output").read_text(errors="replace")

    def run(self, text: str) -> str:
        """Run a block's commands; what they print. Raises AssertionError where one fails."""
        return self._run(text, ". {script} </dev/null")

    def converse(self, text: str, *answers: str) -> str:
        """Run a block whose commands ask something at the terminal; what they print."""
        keyboard = self._directory / "keyboard"
        os.mkfifo(keyboard)
        hand = Thread(target=self._answer, args=(keyboard, answers), daemon=True)
        hand.start()
        terminal = "script --quiet --return --command 'bash -e {script}' /dev/null"
        printed = self._run(text, f"{terminal} <{keyboard}")
        hand.join()
        keyboard.unlink()
        return printed

    def _answer(self, keyboard: Path, answers: Sequence[str]) -> None:
        """Type each answer once there is a question: what is typed before may be thrown away."""
        with keyboard.open("w", buffering=1) as terminal:
            heard = 0
            for answer in answers:
                while len(said := self._written()) == heard or not said.endswith(": "):
                    time.sleep(0.1)
                heard = len(said)
                terminal.write(f"{answer}\n")

    def _run(self, text: str, command: str) -> str:
        script, output = self._directory / "block", self._directory / "output"
        script.write_text(text)
        failed = self._type(f"failed=; {command.format(script=script)} >{output} 2>&1; echo $failed")
        printed = self._written()
        assert not failed.strip(), f"{text}\n--- printed\n{printed}"
        return printed

    def save(self, block: Block) -> None:
        """Write the block into the file that it is."""
        path = self._directory / "file"
        path.write_text(block.text)
        self._type(f"mkdir -p $(dirname {block.file}); cp {path} {block.file}")

    def compare(self, text: str) -> Iterator[str]:
        """Run the commands of a block with outputs, and find what is printed otherwise than it says."""
        parts = _COMMAND.split(text)
        assert not parts[0].strip(), "an output without a command"
        for command, expected in zip(parts[1::2], parts[2::2], strict=True):
            printed = self.run(command + "\n")
            if not _alike(expected, printed):
                yield f"$ {command}\n--- the page\n{expected}--- printed\n{printed}"


def _alike(expected: str, printed: str) -> bool:
    """Whether an output is as the page says, but for the widths of blanks and what varies."""
    pattern = ""
    for line in _lines(expected):
        inner = re.escape(line).replace(re.escape(VARIES), ".*")
        pattern += "(?:.*\n)*" if line == VARIES else f"{inner}\n"
    return re.fullmatch(pattern, "".join(f"{line}\n" for line in _lines(printed))) is not None


def _lines(text: str) -> list[str]:
    return [" ".join(line.split()) for line in text.splitlines() if line.strip()]
