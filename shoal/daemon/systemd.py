"""Notifies systemd of shoald's readiness, liveness and status (sd_notify(3), sd_watchdog_enabled(3)).

A message is a datagram to the socket that the environment names. Without systemd nothing is sent. The
watchdog is fed from shoald's own loop, so that a loop that hangs starves it.
"""

import asyncio
import logging
import os
import socket
import subprocess
from collections.abc import AsyncIterator, Callable, MutableMapping
from contextlib import asynccontextmanager

from cluster.cancellation import cancel_and_wait
from cluster.seams import SECOND, Clock

log = logging.getLogger("shoal.daemon.systemd")

STATUS_EVERY = 10 * SECOND
EXTENSION = 60 * SECOND
"""While shoald is at work on a stop, systemd is asked again and again to wait this much longer."""
_MICROSECOND = 1000
_ANSWER_SECONDS = 20


def machine_stops() -> bool:
    """Return whether systemd is shutting the machine down. This blocks."""
    return _ask("whether the machine stops", "is-system-running") == ["stopping"]


def daemon_restarts() -> bool:
    """Return whether systemd is stopping shoald in order to start it again. This blocks."""
    # The job's line has its number, unit, type and state.
    return "restart" in _ask("whether shoald restarts", "list-jobs", "--no-legend", "shoald.service")


def _ask(question: str, *arguments: str) -> list[str]:
    """Return the words that systemctl prints; none without systemd."""
    command = ("systemctl", *arguments)
    try:
        done = subprocess.run(command, capture_output=True, timeout=_ANSWER_SECONDS, check=False)
    except FileNotFoundError:
        return []
    except (OSError, subprocess.TimeoutExpired) as error:
        log.warning("can't ask systemd %s", question, extra={"error": str(error)})
        return []
    return done.stdout.decode(errors="replace").split()


class Systemd:
    """This client notifies systemd, if systemd started this process."""

    def __init__(self, environment: MutableMapping[str, str], clock: Clock) -> None:
        """Take systemd's variables out of the environment, so that children don't inherit them."""
        self._clock = clock
        self._address = environment.pop("NOTIFY_SOCKET", "")
        timeout = environment.pop("WATCHDOG_USEC", "")
        meant = environment.pop("WATCHDOG_PID", "") in ("", str(os.getpid()))
        self.watchdog = int(timeout) * _MICROSECOND if meant and timeout.isdigit() else 0
        """systemd ends this process after this many nanoseconds of silence; 0 means never."""

    def ready(self) -> None:
        """Tell systemd that start-up is complete, so that dependent units start."""
        self._tell("READY=1")

    def stopping(self) -> None:
        """Tell systemd that the shutdown has begun."""
        self._tell("STOPPING=1")

    @asynccontextmanager
    async def extending(self) -> AsyncIterator[None]:
        """Keep the unit's TimeoutStopSec from running out during the block, and for a while after it."""

        async def extend() -> None:
            while True:
                self._tell(f"EXTEND_TIMEOUT_USEC={EXTENSION // _MICROSECOND}")
                await self._clock.sleep(SECOND)

        task = asyncio.create_task(extend())
        try:
            yield
        finally:
            await cancel_and_wait(task)

    async def run(self, alive: Callable[[], bool], status: Callable[[], str]) -> None:
        """Feed the watchdog while `alive` says so, and tell `status` when it has changed. Never returns."""
        period = min(self.watchdog // 3, STATUS_EVERY) if self.watchdog else STATUS_EVERY
        told = ""
        while True:
            now = status()
            if now != told:
                self._tell(f"STATUS={now}")
                told = now
            if self.watchdog:
                if alive():
                    self._tell("WATCHDOG=1")
                else:
                    log.error("unhealthy: letting systemd's watchdog run out")
            await self._clock.sleep(period)

    def _tell(self, message: str) -> None:
        if not self._address:
            return
        name = "\0" + self._address[1:] if self._address.startswith("@") else self._address
        try:
            with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM | socket.SOCK_NONBLOCK) as sender:
                sender.connect(name)
                sender.send(message.encode())
        except OSError as error:
            log.warning("can't notify systemd", extra={"message_text": message, "error": str(error)})
