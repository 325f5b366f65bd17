"""Runs a relay process (`netplane.relays.redirected`) for as long as a port needs it.

The relay outlives a restart of the daemon, which finds it by a file. Run the blocking methods in a thread.
"""

import asyncio
import contextlib
import json
import os
import select
import signal
import subprocess
import threading
import time
from collections.abc import Callable, Mapping
from pathlib import Path

from cluster.children import python
from cluster.files import closing_fd
from cluster.system import oom_scores
from netplane.errors import NetworkError

_IDLE_SECONDS = 10.0  # for which it may do nothing before it listens
_POLL_SECONDS, _MAX_POLL_SECONDS = 0.01, 0.2


class Patience:
    """A process that starts is waited for as long as it works, or waits for a processor or the disk: on a
    starved machine another would only begin the same work anew. Only the time that it sleeps is limited."""

    def __init__(self, pid: int, idle_seconds: float, now: Callable[[], float] = time.monotonic) -> None:
        self._stat = Path(f"/proc/{pid}/stat")
        self._left = idle_seconds
        self._now = now
        self._asked = now()

    def is_over(self) -> bool:
        """Return whether the process has been idle for too long. Ask again and again."""
        before, self._asked = self._asked, self._now()
        try:
            state = self._stat.read_bytes().rpartition(b")")[2].split()[0]
        except (OSError, IndexError):
            state = b""
        if state not in (b"R", b"D"):
            self._left -= self._asked - before
        return self._left < 0


class ExitWatch:
    """This watch calls back once when a process exits. Create it in the event loop."""

    def __init__(self, pid: int, tell: Callable[[], object]) -> None:
        self.pid = pid
        self._tell = tell
        try:
            self._descriptor = os.pidfd_open(pid)
        except ProcessLookupError:
            self._descriptor = -1
            asyncio.get_running_loop().call_soon(tell)
        else:
            asyncio.get_running_loop().add_reader(self._descriptor, self._ended)

    def close(self) -> None:
        """Stop watching the process."""
        if self._descriptor >= 0:
            asyncio.get_running_loop().remove_reader(self._descriptor)
            os.close(self._descriptor)
            self._descriptor = -1

    def _ended(self) -> None:
        self.close()
        self._tell()


class RelaySupervisor:
    """The supervisor starts one relay process on demand, and adopts it after a restart."""

    def __init__(
        self, run_dir: Path, module: str = "netplane.relays.proxy_protocol", *arguments: str
    ) -> None:
        self._arguments = arguments
        self._module = module
        self._state = run_dir / f"{module.rpartition('.')[2].replace('_', '-')}.json"
        self._child: subprocess.Popen[bytes] | None = None
        self._descriptor = -1  # a pidfd of the process that is kept
        self.pid = 0
        """This is the relay's process id, or 0 while there is none."""

    def running_ports(self) -> Mapping[str, int]:
        """Return the ports of a running relay, also one from an earlier run; empty if there is none."""
        relay = self._adopt() if self._descriptor < 0 else self._read()
        return relay[1] if relay is not None and self._alive() else {}

    def ensure(self) -> Mapping[str, int]:
        """Start the relay unless it is running, and return its ports by name. Raises NetworkError."""
        if ports := self.running_ports():
            return ports
        try:
            return self._start()
        except OSError as error:
            raise NetworkError(f"the process {self._module} can't be started: {error}") from error

    def _start(self) -> Mapping[str, int]:
        self.forget()
        self._state.unlink(missing_ok=True)
        self._child = subprocess.Popen(
            python(self._module, str(self._state), *self._arguments),
            stdin=subprocess.PIPE,  # closed once it is known here; see netplane.relays.redirected
            stdout=subprocess.DEVNULL,
            stderr=subprocess.DEVNULL,
            start_new_session=True,
        )
        assert self._child.stdin is not None
        with self._child.stdin:
            patience, pause = Patience(self._child.pid, _IDLE_SECONDS), _POLL_SECONDS
            while (adopted := self._adopt()) is None:
                if self._child.poll() is not None or patience.is_over():
                    self._child.kill()
                    self._child.wait()
                    raise NetworkError(f"the process {self._module} did not come up")
                time.sleep(pause)
                pause = min(1.1 * pause, _MAX_POLL_SECONDS)
        threading.Thread(target=self._child.wait, name="reaper", daemon=True).start()
        return adopted[1]

    def release(self) -> None:
        """Tell the relay to exit after its last connection. A missing relay is no error."""
        if self._descriptor < 0:
            self._adopt()
        if self._descriptor >= 0:
            with contextlib.suppress(ProcessLookupError):
                signal.pidfd_send_signal(self._descriptor, signal.SIGTERM)
        self._state.unlink(missing_ok=True)
        self.forget()

    def forget(self) -> None:
        """Detach from the relay, which keeps running."""
        if self._descriptor >= 0:
            os.close(self._descriptor)
            self._descriptor = -1
        self.pid = 0

    def _adopt(self) -> tuple[int, Mapping[str, int]] | None:
        relay = self._read()
        if relay is None:
            return None
        with contextlib.suppress(OSError):
            descriptor = os.pidfd_open(relay[0])
            # Looked at after it is held, so that it is no other process by then.
            arguments = Path(f"/proc/{relay[0]}/cmdline").read_bytes().split(b"\0")
            if os.fsencode(self._state) in arguments:
                self._descriptor, self.pid = descriptor, relay[0]
                oom_scores.protect(self.pid)
                return relay
            os.close(descriptor)
        return None

    def _alive(self) -> bool:
        if self._descriptor < 0:
            return False
        waiting = select.poll()
        waiting.register(self._descriptor, select.POLLIN)
        return not waiting.poll(0)

    def _read(self) -> tuple[int, Mapping[str, int]] | None:
        try:
            state = json.loads(self._state.read_text())
            return state["pid"], state["ports"]
        except (FileNotFoundError, ValueError):  # a power loss may leave it empty
            return None


def end_all(run_dir: Path) -> None:
    """Kill every relay and proxy process that daemons left, also those that are still draining."""
    for process in Path("/proc").glob("[0-9]*"):
        with contextlib.suppress(OSError), closing_fd(os.pidfd_open(int(process.name))) as descriptor:
            arguments = process.joinpath("cmdline").read_text(errors="replace").split("\0")
            ours = any(word.startswith("netplane.") or word.endswith("/haproxy") for word in arguments)
            if ours and str(run_dir) in map(os.path.dirname, arguments):
                signal.pidfd_send_signal(descriptor, signal.SIGKILL)
