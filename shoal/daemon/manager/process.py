"""Runs the manager as a child process, and restarts it when it dies."""

import asyncio
import ctypes
import logging
import os
import signal
import socket
from collections.abc import Callable, Sequence
from pathlib import Path
from typing import Protocol

import aiohttp

from cluster.cancellation import cancel_and_wait
from cluster.children import python
from cluster.errors import ShoalError
from cluster.seams import SECOND, Clock
from manager.exits import EXIT_FAIL_STOP, EXIT_REFUSED, exit_reason_file
from shoal.daemon.manager.dns_command import serve_dns_command
from shoal.daemon.manager.lock_pipe import Locks, serve_locks

log = logging.getLogger("shoal.daemon.manager")

READY_TIMEOUT_SECONDS = 50.0
"""A manager that is idle for this long without answering has failed to start."""
BUSY_TIMEOUT_SECONDS = 600.0
"""`swarm init` and `join` wait this long for a manager that is at work, as on a starved machine. `shoal`
waits longer, so that users read what failed."""
READY_POLL_SECONDS = 0.02
STOP_TIMEOUT_SECONDS = 10.0
RESTART_DELAY = SECOND // 5
RESTART_DELAY_MAX = 10 * SECOND
REFUSED_DELAY_MAX = 60 * SECOND
"""A manager that refuses to run is still retried this often, as a disk may have been emptied since."""
REMEMBERED = 3600 * SECOND
"""`docker info` shows a manager's failure for this long after the restart: a disk may be dying."""
STEADY = 30 * SECOND  # after this long a manager counts as having started well
_PR_SET_PDEATHSIG = 1
_PING_TIMEOUT = aiohttp.ClientTimeout(total=10)


class ManagerFailed(ShoalError):
    """The manager process ended before it answered."""


class Files(Locks, Protocol):
    """This protocol prepares the manager's files and unlocks them."""

    socket: Path

    def hand_over(self) -> None:
        """Create the manager's folders and give them to its user, before each start."""

    def share_certificates(self) -> None:
        """Let the manager read renewed certificates."""


class ManagerProcess:
    """The supervisor runs one manager process at a time, which always ends with shoald: Raft's files have one
    owner."""

    def __init__(self, command: Callable[[], Sequence[str]], files: Files, clock: Clock) -> None:
        """`command` returns the manager's arguments for each start; `files` prepares its files."""
        self._command = command
        self._files = files
        self._socket = files.socket
        self._clock = clock
        self._process: asyncio.subprocess.Process | None = None
        self._watch: asyncio.Task[None] | None = None
        self._pipe: asyncio.Task[None] | None = None
        self._dns: asyncio.Task[None] | None = None
        self._stopping = False
        self.error = ""
        """This says why the manager does not run; it is empty when the manager runs, as far as is known."""
        self._ended = (0, "")
        self.crashed: Callable[[int], None] = lambda status: None
        """This callback gets the return code of a manager that was neither stopped nor refused to start."""

    @property
    def exit_reason(self) -> str:
        """Return why the previous manager process failed, if that was recently; otherwise ""."""
        at, reason = self._ended
        ago = self._clock.monotonic() - at
        if not reason or ago > REMEMBERED:
            return ""
        return f"{ago // SECOND} s ago the manager ended and was started again: {reason}"

    @property
    def pid(self) -> int | None:
        """Return the id of the running process, if there is one."""
        return self._process.pid if self._process and self._process.returncode is None else None

    async def start(self, extra: Sequence[str] = (), told: bytes = b"") -> None:
        """Start the manager and wait until it answers. `extra` arguments are for this start alone (--init -).

        `told` is what it reads from its standard input: every user of the machine sees arguments (proc(5)).
        Raises ManagerFailed with the reason.
        """
        self._stopping = False
        await self._start(extra, told, BUSY_TIMEOUT_SECONDS)
        reason = self.error
        if reason:
            await self.stop()
            raise ManagerFailed(reason)
        self._watch = asyncio.create_task(self._keep(), name="manager process")

    async def resume(self) -> None:
        """Start the manager after a restart of shoald, and keep trying; `error` says why it does not run."""
        self._stopping = False
        await self._start()
        if self.error:
            log.error("the manager does not start", extra={"reason": self.error})
        self._watch = asyncio.create_task(self._keep(), name="manager process")

    def reload(self) -> None:
        """Make the manager read the renewed certificate."""
        if self.pid is not None:
            self._files.share_certificates()
            os.kill(self.pid, signal.SIGHUP)

    async def stop(self) -> None:
        """Stop the manager, which hands leadership over first. It is killed after a timeout."""
        exit_reason_file(self._socket).unlink(missing_ok=True)
        self._stopping = True
        self.error = ""
        if self._watch is not None:
            await cancel_and_wait(self._watch)
            self._watch = None
        await self._end()
        if self._pipe is not None:
            await cancel_and_wait(self._pipe)
            self._pipe = None
        await self._end_dns()

    async def _end_dns(self) -> None:
        if self._dns is not None:
            await cancel_and_wait(self._dns)
            self._dns = None

    async def _end(self) -> None:
        process = self._process
        if process is None or process.returncode is not None:
            return
        process.send_signal(signal.SIGTERM)
        try:
            async with asyncio.timeout(STOP_TIMEOUT_SECONDS):
                await process.wait()
        except TimeoutError:
            log.warning("the manager did not stop in time: killing it", extra={"pid": process.pid})
            process.kill()
            await process.wait()

    async def _start(self, extra: Sequence[str] = (), told: bytes = b"", busy: float = 0.0) -> None:
        exit_reason_file(self._socket).unlink(missing_ok=True)
        self._process = None
        try:
            await self._spawn(extra, told)
            await self._ready(busy)
        except (ManagerFailed, OSError) as error:
            self.error = str(error)
        else:
            self.error = ""

    async def _spawn(self, extra: Sequence[str], told: bytes) -> None:
        self._files.hand_over()
        await self._end_dns()
        ours, theirs = socket.socketpair()
        our_dns, their_dns = socket.socketpair(type=socket.SOCK_SEQPACKET)
        extra = [*extra, f"--dns-fd={their_dns.fileno()}"]
        stdin = os.memfd_create("told")
        try:
            os.write(stdin, told)
            os.lseek(stdin, 0, os.SEEK_SET)
            self._process = await asyncio.create_subprocess_exec(
                *python("manager", *self._command(), *extra, f"--lock-fd={theirs.fileno()}"),
                stdin=stdin,
                pass_fds=(theirs.fileno(), their_dns.fileno()),
                preexec_fn=_die_with_parent,
                start_new_session=True,  # what a terminal sends to shoald's group is for shoald
            )
        except OSError:
            ours.close()
            our_dns.close()
            raise
        finally:
            os.close(stdin)
            theirs.close()
            their_dns.close()
        if self._pipe is not None:
            self._pipe.cancel()
        self._pipe = asyncio.create_task(serve_locks(ours, self._files), name="manager's lock")
        self._dns = asyncio.create_task(serve_dns_command(our_dns), name="DNS command")
        self._dns.add_done_callback(lambda _: our_dns.close())
        log.info("manager started", extra={"pid": self._process.pid})

    async def _ready(self, busy: float) -> None:
        """Wait for the manager's first answer; up to `busy` seconds in which it works don't count."""
        process = self._process
        assert process is not None, "_spawn came first"
        loop = asyncio.get_running_loop()
        begun = now = loop.time()
        async with aiohttp.ClientSession(connector=aiohttp.UnixConnector(path=str(self._socket))) as http:
            try:
                async with asyncio.timeout(READY_TIMEOUT_SECONDS) as limit:
                    while process.returncode is None:
                        before, now = now, loop.time()
                        if now - begun < busy and _at_work(process.pid):
                            limit.reschedule((limit.when() or now) + now - before)
                        try:
                            async with http.get("http://manager/_ping", timeout=_PING_TIMEOUT):
                                return
                        except (aiohttp.ClientError, OSError):
                            await asyncio.sleep(max(READY_POLL_SECONDS, (now - begun) / 100))
            except TimeoutError:
                raise ManagerFailed(
                    f"the manager did not answer within {loop.time() - begun:.0f} s; see shoald's log"
                ) from None
        raise ManagerFailed(self._reason(process.returncode))

    def _reason(self, status: int | None) -> str:
        try:
            return f"the manager can't run: {exit_reason_file(self._socket).read_text()}"
        except OSError:
            return f"the manager ended with status {status}; see shoald's log"

    async def _keep(self) -> None:
        delay = RESTART_DELAY
        while True:
            begun = self._clock.monotonic()
            status = await self._process.wait() if self._process is not None else None
            if self._stopping:
                return
            self.error = self.error or self._reason(status)
            if status and status != EXIT_REFUSED:
                self.crashed(status)
            if status == EXIT_FAIL_STOP:
                self._ended = (self._clock.monotonic(), self.error)
            if self._clock.monotonic() - begun > STEADY:
                delay = RESTART_DELAY
            else:
                longest = REFUSED_DELAY_MAX if status == EXIT_REFUSED else RESTART_DELAY_MAX
                delay = min(2 * delay, longest)
            log.error(
                "the manager does not run: starting it again",
                extra={"reason": self.error, "after_seconds": delay / SECOND},
            )
            await self._clock.sleep(delay)
            await self._start()


def _at_work(pid: int) -> bool:
    """Return whether a process runs, or waits for a processor or a disk (proc_pid_stat(5))."""
    try:
        return Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()[0] in "RD"
    except OSError:
        return False


def _die_with_parent() -> None:
    """Runs in the child: the kernel sends SIGTERM when shoald's main thread is gone (prctl(2))."""
    ctypes.CDLL(None).prctl(_PR_SET_PDEATHSIG, signal.SIGTERM)
