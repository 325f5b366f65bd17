"""A computer with a kernel of its own: power, a shell as root, a disk.

The kernel is user-mode Linux: an ordinary process, which needs no virtualization and computes at the host's
speed. Commands go through QEMU's guest agent on a serial line, not over a network, so a firewall or a cut
cable holds none up.
"""

import base64
import json
import os
import shlex
import shutil
import signal
import socket
import subprocess
import tempfile
import threading
import time
from contextlib import suppress
from pathlib import Path
from typing import Any

from tests.machines.image import Image
from tests.machines.lan import GATEWAY
from tests.machines.workshop import run

MEMORY_MIB = 2048
MEMORY_FOLDER = Path("/dev/shm")
"""A machine's memory is a file without a name here: on a disk, the host would keep writing it out."""
BOOT_SECONDS = 900.0
COMMAND_SECONDS = 300.0
INSTALLATION_SECONDS = 900.0
_MARK = b"\xff"
"""Before an answer of the agent's, and our question for it: what stands before is noise, or was cut off."""


class CommandFailed(AssertionError):
    """A command on a machine ended with an error; the message has its output."""


class Machine:
    """One machine. `address` is its address on the LAN that it shares with the others and the tests."""

    def __init__(
        self, number: int, image: Image, directory: Path, records: Path, memory_mib: int = MEMORY_MIB
    ) -> None:
        self.name = f"machine{number}"
        self.address = f"192.0.2.{10 + number}"
        self.gateway = GATEWAY
        self.console = records / f"{self.name}.console"
        cores = sorted(os.sched_getaffinity(0))
        self.core: int | None = cores[(number - 1) % len(cores)]
        """From its next start it runs only on this core of the host, which makes its system calls cheaper."""
        self._directory, self._number, self._image = directory, number, image
        self._disk = directory / f"{self.name}.disk"
        self._memory_mib = memory_mib
        self._inbox = directory / f"{self.name}.inbox"
        self._inbox.mkdir(exist_ok=True)
        self._process: subprocess.Popen[bytes] | None = None
        self._line = _Line()

    # --- power --------------------------------------------------------------------------------------------

    @property
    def has_power(self) -> bool:
        """Whether its kernel runs."""
        return self._process is not None and self._process.poll() is None

    def start(self, *parameters: str) -> None:
        """Give it power. It answers `run` when it has booted, and loses power when this thread ends.

        `parameters` are added to the command line of user-mode Linux, for this boot.
        """
        memory = self._directory if os.statvfs(MEMORY_FOLDER).f_flag & os.ST_NOEXEC else MEMORY_FOLDER
        ours, its = socket.socketpair()
        with its, self.console.open("ab") as console:
            self._process = subprocess.Popen(
                [*self._command(console.fileno(), its.fileno()), *parameters],
                stdin=subprocess.DEVNULL,
                stdout=console,
                stderr=console,
                pass_fds=(console.fileno(), its.fileno()),
                env={**os.environ, "TMPDIR": str(memory)},
                start_new_session=True,
            )
        self._line = _Line(ours)

    def cut_power(self) -> None:
        """End it at once, as a power cut does: what was not written to its disk is lost."""
        if self._process is not None:
            with suppress(ProcessLookupError):
                os.killpg(self._process.pid, signal.SIGKILL)
            self._process.wait()
            self._line.close()
            self._process = None

    def shut_down(self) -> None:
        """Have its system end in order."""
        assert self._process is not None, "the machine has no power"
        self._line.synchronize()
        self._line.tell("guest-shutdown", mode="powerdown")
        self._process.wait(BOOT_SECONDS)
        self.cut_power()

    def reset(self) -> None:
        """Cut its power, and give it the disk that it began with."""
        self.cut_power()
        self._disk.unlink(missing_ok=True)

    def save(self, folder: Path) -> None:
        """Shut it down, and copy its disk into a folder."""
        self.shut_down()
        run("cp", "--sparse=always", str(self._disk), str(folder))

    def restore(self, folder: Path) -> None:
        """Cut its power, and give it the disk that `save` left in a folder."""
        self.reset()
        run("cp", "--sparse=always", str(folder / self._disk.name), str(self._disk))

    def _command(self, console: int, agent: int) -> list[str]:
        link = f"mac=52:54:00:56:00:{self._number:02x}"
        return [
            *(() if self.core is None else ("taskset", "--cpu-list", str(self.core))),
            *("setpriv", "--pdeathsig", "KILL"),
            *(
                str(self._image.kernel),
                f"mem={self._memory_mib}M",
                "seccomp=auto",  # faster than ptrace
                f"uml_dir={self._directory}",
                f"umid={self.name}",
                f"hostfs={self._inbox}",
            ),
            *(f"ubd0={self._disk},{self._image.disk}", "root=/dev/ubda", "rw"),
            *("con=null", f"con0=null,fd:{console}", "ssl=null", f"ssl1=fd:{agent}"),
            f"vec0:transport=tap,ifname={self.name},depth=128,gro=1,{link}",
            f"ip={self.address}::{self.gateway}:255.255.255.0::vec0:none",
            "lsm=apparmor",
            f"systemd.hostname={self.name}",
        ]

    # --- a shell ------------------------------------------------------------------------------------------

    def run(self, script: str, seconds: float = COMMAND_SECONDS) -> str:
        """Run a shell script as root and return its output, stripped. Raises CommandFailed."""
        self._line.synchronize()
        arguments = {"path": "/bin/sh", "arg": ["-euc", f"exec 2>&1; {script}"], "capture-output": True}
        process = self._line.ask("guest-exec", **arguments)["pid"]
        deadline, pause = time.monotonic() + seconds, 0.05
        while not (status := self._line.ask("guest-exec-status", pid=process))["exited"]:
            if time.monotonic() > deadline:
                raise CommandFailed(f"{self.name}: not done within {seconds:.0f} s: {script}")
            time.sleep(pause)
            pause = min(2 * pause, 1.0)
        output = base64.b64decode(status.get("out-data", "")).decode(errors="replace").strip()
        if status.get("exitcode") or status.get("signal"):
            how = status.get("exitcode") or f"signal {status['signal']}"
            raise CommandFailed(f"{self.name}: {script}\nended with {how}:\n{output}")
        return output

    def put(self, file: Path, destination: str) -> None:
        """Copy a file of the host's onto it; this needs no network."""
        with tempfile.TemporaryDirectory(dir=self._inbox) as folder:
            shutil.copy(file, folder)
            source = f"/mnt/{Path(folder).name}/{file.name}"
            copy = f"mount -t hostfs -o ro none /mnt; {shlex.join(('cp', source, destination))}"
            self.run(f"unshare --mount sh -ec {shlex.quote(copy)}")

    def type(self, text: str, folder: str = "/root") -> str:
        """Type a block of the manual at root's shell, in a folder; what it prints. Raises CommandFailed."""
        shell = f"export HOME=/root; cd {folder}; bash -eo pipefail -c {shlex.quote(text)}"
        return self.run(shell, INSTALLATION_SECONDS)


class _Line:
    """The serial line to the guest agent, which speaks JSON: a command a line, an answer a line."""

    def __init__(self, end: socket.socket | None = None) -> None:
        self._end = end
        self._unread = b""
        self._turn = threading.Lock()

    def ask(self, command: str, **arguments: Any) -> Any:
        """The answer to a command."""
        with self._turn:
            self.tell(command, **arguments)
            answer = self._answer(COMMAND_SECONDS)
        if "error" in answer:
            raise CommandFailed(f"{command}: {answer['error']}")
        return answer["return"]

    def tell(self, command: str, **arguments: Any) -> None:
        """Send a command."""
        self._send(json.dumps({"execute": command, "arguments": arguments}).encode() + b"\n")

    def _send(self, data: bytes) -> None:
        assert self._end is not None, "the machine has no power"
        self._end.sendall(data)

    def synchronize(self) -> None:
        """Wait until the agent answers, and drop what it still had to say. Raises TimeoutError."""
        deadline, patience = time.monotonic() + BOOT_SECONDS, 3.0
        while time.monotonic() < deadline:
            mark = time.monotonic_ns()
            try:
                with self._turn:
                    self._send(_MARK)
                    self.tell("guest-sync-delimited", id=mark)
                    while True:
                        if self._answer(patience).get("return") == mark:
                            return
            except TimeoutError:  # it did not listen yet; a full line would never move again
                patience = min(2 * patience, 30.0)
        raise TimeoutError(f"no answer within {BOOT_SECONDS:.0f} s")

    def _answer(self, seconds: float) -> dict[str, Any]:
        """The next line that is an answer. Raises TimeoutError."""
        assert self._end is not None, "the machine has no power"
        deadline = time.monotonic() + seconds
        while True:
            line, found, rest = self._unread.partition(b"\n")
            if found:
                self._unread = rest
                try:
                    answer: dict[str, Any] = json.loads(line.rpartition(_MARK)[2])
                except ValueError:  # what the line had from before the agent listened
                    continue
                if "return" in answer or "error" in answer:
                    return answer
                continue
            self._end.settimeout(max(deadline - time.monotonic(), 0.001))
            more = self._end.recv(1 << 20)
            if not more:
                raise ConnectionError("the machine has no power")
            self._unread += more

    def close(self) -> None:
        """End the connection."""
        if self._end is not None:
            self._end.close()
            self._end = None
