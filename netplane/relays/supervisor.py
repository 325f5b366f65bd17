"""Runs a relay process (`netplane.relays.redirected`) for as long as a port needs it.

The relay outlives a restart of the daemon, which finds it by a file. To replace a relay, a second one starts
on ports of its own, the rules follow, and the first ends with its last connection. Run the blocking methods
in a thread, one at a time.
"""

import asyncio
import contextlib
import json
import logging
import os
import select
import signal
import subprocess
import threading
import time
from collections.abc import Callable, Mapping
from pathlib import Path
from typing import NamedTuple

from cluster.children import python
from cluster.files import closing_fd
from cluster.system import oom_scores
from cluster.system.replaced_files import replaced_files
from cluster.values import version
from netplane.errors import NetworkError
from netplane.relays.http_launch import marked

log = logging.getLogger("shoal.netplane")

_IDLE_SECONDS = 10.0  # for which it may do nothing before it listens
_POLL_SECONDS, _MAX_POLL_SECONDS = 0.01, 0.2
DRAIN_SECONDS = 3600.0
"""The connections of a replaced relay may go on for so long, as those of a replaced HAProxy."""
OTHER_SHOAL = "version of Shoal"
"""This stands among the replaced files of a relay that another installation of Shoal has started."""


def _installation() -> str:
    """Tell this installation of Shoal from others, also from a package that it has replaced in place."""
    file = os.stat(version.__file__)
    return f"{version.VERSION} {file.st_ino} {file.st_mtime_ns}"


INSTALLATION = _installation()


class _State(NamedTuple):
    """A relay's file has these. The daemon adds the installation when the relay listens."""

    pid: int
    ports: Mapping[str, int]
    installation: str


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
        self._replaced: _State | None = None
        self._former: dict[int, float] = {}  # when each was first told to exit
        self._unsought = True  # there may be others than those
        self._descriptor = -1  # a pidfd of the process that is kept
        self.pid = 0
        """This is the relay's process id, or 0 while there is none."""

    def running_ports(self) -> Mapping[str, int]:
        """Return the ports of a running relay, also one from an earlier run; empty if there is none."""
        relay = self._adopt() if self._descriptor < 0 else self._read()
        return relay.ports if relay is not None and self._alive() else {}

    def ensure(self) -> Mapping[str, int]:
        """Start the relay unless it is running, and return its ports by name. Raises NetworkError."""
        if ports := self.running_ports():
            return ports
        self.forget()
        try:
            self._state.unlink(missing_ok=True)
            return self._start()
        except OSError as error:
            raise NetworkError(f"the process {self._module} can't be started: {error}") from error

    def outdated(self) -> tuple[str, ...]:
        """Return the replaced files that the relay still runs; none if there is no relay."""
        if not self._alive() or (relay := self._read()) is None:
            return ()
        return (*replaced_files(self.pid), *(() if relay.installation == INSTALLATION else (OTHER_SHOAL,)))

    def replace(self) -> Mapping[str, int]:
        """Start another relay, and return its ports. The former one serves until `end_former`.

        Raises NetworkError, and then nothing has changed.
        """
        self._replaced, self._unsought = self._read(), True
        try:
            return self._start()
        except (NetworkError, OSError) as error:
            self.revert()
            raise NetworkError(str(error)) from error

    def revert(self) -> None:
        """Go back to the relay that the last `replace` has found; `end_former` then ends the newer one."""
        with contextlib.suppress(OSError):  # then the file names the newer one, or none
            if self._replaced is not None:
                self._write(self._replaced)
        self._adopt()

    def end_former(self, now: float) -> None:
        """Have former relays exit after their last connection, also those of earlier daemons, and kill
        those that have had `DRAIN_SECONDS` for that. Call it regularly; `now` is monotonic."""
        if self._unsought:
            self._unsought = False
            current = self._read()
            others = set(marked(str(self._state))) - {current.pid if current is not None else 0}
            self._former = {pid: self._former.get(pid, now) for pid in others}
        for pid, since in list(self._former.items()):
            overdue = now - since >= DRAIN_SECONDS
            if (descriptor := self._hold(pid)) < 0:
                del self._former[pid]
                continue
            with closing_fd(descriptor), contextlib.suppress(ProcessLookupError):
                signal.pidfd_send_signal(descriptor, signal.SIGKILL if overdue else signal.SIGTERM)
            if overdue:
                log.warning("a replaced process of %s is ended with its connections", self._module)

    def _start(self) -> Mapping[str, int]:
        """Start a relay. Until it listens, `pid` and the file stay those of the one that runs."""
        child = subprocess.Popen(
            python(self._module, str(self._state), *self._arguments),
            stdin=subprocess.PIPE,  # closed once it is known here; see netplane.relays.redirected
            stdout=subprocess.DEVNULL,
            stderr=subprocess.DEVNULL,
            start_new_session=True,
        )
        assert child.stdin is not None
        with child.stdin:
            patience, pause = Patience(child.pid, _IDLE_SECONDS), _POLL_SECONDS
            while (relay := self._read()) is None or relay.pid != child.pid or self._adopt() is None:
                if child.poll() is not None or patience.is_over():
                    child.kill()
                    child.wait()
                    raise NetworkError(f"the process {self._module} did not come up")
                time.sleep(pause)
                pause = min(1.1 * pause, _MAX_POLL_SECONDS)
        threading.Thread(target=child.wait, name="reaper", daemon=True).start()
        with contextlib.suppress(OSError):  # it serves all the same, and counts as outdated
            self._write(relay._replace(installation=INSTALLATION))
        return relay.ports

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

    def _adopt(self) -> _State | None:
        relay = self._read()
        if relay is None or (descriptor := self._hold(relay.pid)) < 0:
            return None
        former, self._descriptor, self.pid = self._descriptor, descriptor, relay.pid
        if former >= 0:
            os.close(former)
        oom_scores.protect(self.pid)
        return relay

    def _hold(self, pid: int) -> int:
        """Return a pidfd of the process if it is one of these relays, or else -1."""
        with contextlib.suppress(OSError), closing_fd(os.pidfd_open(pid)) as descriptor:
            # Looked at after it is held, so that it is no other process by then.
            words = Path(f"/proc/{pid}/cmdline").read_bytes().split(b"\0")
            if os.fsencode(self._state) in words and any(each.startswith(b"netplane.") for each in words):
                return os.dup(descriptor)
        return -1

    def _alive(self) -> bool:
        if self._descriptor < 0:
            return False
        waiting = select.poll()
        waiting.register(self._descriptor, select.POLLIN)
        return not waiting.poll(0)

    def _read(self) -> _State | None:
        try:
            state = json.loads(self._state.read_text())
            return _State(state["pid"], state["ports"], state.get("installation", ""))
        except (FileNotFoundError, ValueError):  # a power loss may leave it empty
            return None

    def _write(self, relay: _State) -> None:
        written = self._state.with_suffix(".new")
        written.write_text(json.dumps(relay._asdict()))
        written.replace(self._state)


def end_all(run_dir: Path) -> None:
    """Kill every relay and proxy process that daemons left, also those that are still draining."""
    for process in Path("/proc").glob("[0-9]*"):
        with contextlib.suppress(OSError), closing_fd(os.pidfd_open(int(process.name))) as descriptor:
            arguments = process.joinpath("cmdline").read_text(errors="replace").split("\0")
            ours = any(word.startswith("netplane.") or word.endswith("/haproxy") for word in arguments)
            if ours and str(run_dir) in map(os.path.dirname, arguments):
                signal.pidfd_send_signal(descriptor, signal.SIGKILL)
