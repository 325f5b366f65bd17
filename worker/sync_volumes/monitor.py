"""All devices of a node share the processes that read DRBD's state.

DRBD 8.4 sends each reader the state and the events of every resource, so readers of their own would make the
work grow with the square of the volumes.
"""

import asyncio
from collections.abc import AsyncGenerator
from contextlib import suppress

from cluster.cancellation import cancel_and_wait, whole
from worker.runtime.spawn import ENVIRONMENT, find_program
from worker.sync_volumes import programs, status
from worker.sync_volumes.programs import DrbdFailed
from worker.sync_volumes.status import Observed


class Monitor:
    """A monitor tells each resource's state and changes. Methods raise ShoalError, OSError."""

    def __init__(self) -> None:
        self._turn = asyncio.Lock()
        self._begun = self._read = 0
        """So many readings have begun, and `_lines` is from the one with this number."""
        self._lines: dict[str, str] = {}
        self._listeners: dict[asyncio.Event, str] = {}
        self._watch: asyncio.Task[None] | None = None

    async def state(self, resource: str) -> Observed:
        """Return a resource's state, from a reading that began after this call."""
        stale = self._begun
        async with self._turn:
            if self._read <= stale:
                self._begun += 1
                printed = await programs.run_now("drbdsetup", "events2", "--now", "--statistics", "all")
                self._lines, self._read = status.by_resource(printed), self._begun
            return status.parse(self._lines.get(resource, ""))

    async def changes(self, resource: str) -> AsyncGenerator[None, None]:
        """Yield at once, and whenever a resource's state may have changed. Close it after use."""
        if self._watch is None or self._watch.done():
            self._watch = asyncio.create_task(self._follow(), name="events of DRBD")
            self._watch.add_done_callback(lambda _: self._wake(None))
        watch, changed = self._watch, asyncio.Event()
        self._listeners[changed] = resource
        try:
            while not watch.done():
                yield
                await changed.wait()
                changed.clear()
            watch.result()
        finally:
            del self._listeners[changed]
            if not self._listeners:
                last, self._watch = self._watch, None
                await cancel_and_wait(last)

    def _wake(self, resource: str | None) -> None:
        for changed, wanted in self._listeners.items():
            if resource in (None, wanted):
                changed.set()

    async def _follow(self) -> None:
        command = (find_program("drbdsetup"), "events2", "all")
        process = await asyncio.create_subprocess_exec(
            *command, stdin=asyncio.subprocess.DEVNULL, stdout=asyncio.subprocess.PIPE, env=ENVIRONMENT
        )
        assert process.stdout is not None
        try:
            async for line in process.stdout:
                self._wake(status.resource_of(line.decode(errors="replace")))
            raise DrbdFailed(f"`drbdsetup events2` ended with code {await process.wait()}")
        finally:
            if process.returncode is None:
                with suppress(ProcessLookupError):
                    process.kill()
            await whole(process.communicate())


MONITOR = Monitor()
"""This is the monitor of the machine's kernel."""
