"""Runs the operator's command, which has a cloud provider route a floating address to this node."""

import asyncio
import logging
import os
import signal
from collections.abc import Mapping
from contextlib import suppress
from typing import NamedTuple

from cluster.objects import FloatingAddress
from cluster.seams import SECOND, Clock
from cluster.system import oom_scores
from cluster.values.quantities import duration_text

log = logging.getLogger("shoal.floating")

ATTEMPTS = 3
REST = 30 * SECOND
"""After its last attempt a node leaves the address to others for this long."""
_PATH = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin"
_MAX_OUTPUT = 4096


class Failure(NamedTuple):
    """A command failed for this `reason`, and `output` is its last line."""

    reason: str
    output: str


async def run_once(wanted: FloatingAddress, variables: Mapping[str, str]) -> Failure | None:
    """Run the command in a shell. At its end, timeout or cancellation, all that it started is killed."""
    environment = {"PATH": _PATH, "HOME": os.path.expanduser("~"), "SHOAL_ADDRESS": wanted.address}
    with os.fdopen(os.memfd_create("output"), "rb") as output:
        try:
            process = await asyncio.create_subprocess_exec(
                *("/bin/sh", "-c", wanted.command),
                stdin=asyncio.subprocess.DEVNULL,
                stdout=output,
                stderr=output,
                env={**environment, **variables},
                cwd="/",
                start_new_session=True,
            )
            oom_scores.expose(process.pid)
        except OSError as error:
            return Failure("the command could not be started", str(error))
        try:
            async with asyncio.timeout(wanted.timeout / SECOND):
                status = await process.wait()
            reason = f"the command ended with status {status}" if status else ""
        except TimeoutError:
            reason = f"the command timed out after {duration_text(wanted.timeout)}"
        finally:
            with suppress(ProcessLookupError):
                os.killpg(process.pid, signal.SIGKILL)
            await process.wait()
        output.seek(max(0, output.seek(0, os.SEEK_END) - _MAX_OUTPUT))
        lines = output.read(_MAX_OUTPUT).decode(errors="replace").strip().splitlines()
    return Failure(reason, lines[-1][:300] if lines else "no output") if reason else None


class Routing:
    """This class runs one address's command, with retries, whenever the node is given the address."""

    def __init__(self, clock: Clock) -> None:
        self._clock = clock
        self._task: asyncio.Task[bool] | None = None
        self._wanted: FloatingAddress | None = None
        self._rests_until = 0
        self.failure: Failure | None = None
        """The latest attempt failed so."""

    @property
    def succeeded(self) -> bool:
        """Return whether the provider routes the address to this node."""
        return self._task is not None and self._task.done() and self._task.result()

    @property
    def resting(self) -> bool:
        """Return whether all attempts failed a short while ago."""
        return self._clock.monotonic() < self._rests_until

    async def follow(self, wanted: FloatingAddress, variables: Mapping[str, str] | None) -> None:
        """Have the command run with these variables, unless it runs or has succeeded; None stops it."""
        if self._wanted and (self._wanted.command, self._wanted.timeout) != (wanted.command, wanted.timeout):
            await self.stop()
            self._rests_until, self.failure = 0, None
        self._wanted = wanted
        if variables is None or not wanted.command:
            await self.stop()
        elif not self.resting and not self.succeeded and (self._task is None or self._task.done()):
            self._task = asyncio.create_task(self._run(wanted, variables))

    async def stop(self) -> None:
        """Kill a command that still runs, and forget a success."""
        task, self._task = self._task, None
        if task is not None and task.cancel():
            await asyncio.wait((task,))

    async def _run(self, wanted: FloatingAddress, variables: Mapping[str, str]) -> bool:
        for attempt in range(ATTEMPTS):
            await self._clock.sleep(attempt * SECOND)
            self.failure = await run_once(wanted, variables)
            if self.failure is None:
                return True
            reason, quote = self.failure
            log.warning("floating address %s: %s", wanted.address, reason, extra={"quote": quote})
        self._rests_until = self._clock.monotonic() + REST
        return False
