"""A node counts the crashes of Shoal's own processes, and reports those that repeat.

The count lies in the run directory and goes by the monotonic clock, so it outlasts shoald, but not a boot.
"""

import asyncio
import logging
from collections.abc import Callable
from pathlib import Path

import msgspec

from cluster.cancellation import race
from cluster.objects.node import ProcessCrashes
from cluster.seams import SECOND, Clock
from cluster.system.boot import boot_id
from cluster.system.state_files import json_of, read_or_report, write_durably

log = logging.getLogger("shoal.daemon")

SHOALD, MANAGER, HAPROXY = "shoald", "the manager", "HAProxy"
MIN_CRASHES, WINDOW = 3, 3600 * SECOND
"""So many crashes of one process within this time are reported."""
REPORTED_FOR = 600 * SECOND
"""The report ends this long after the last crash."""
_MAX_CRASHES = 20
"""The count stops here, as each change of it is a write to the cluster's state."""


class _Saved(msgspec.Struct):
    boot: str
    running: bool = False
    """shoald has started, and was not asked to stop."""
    times: dict[str, list[int]] = {}
    endings: dict[str, str] = {}


class CrashLog:
    """The log has the recent crashes by process. Without a path, it is kept in memory only."""

    def __init__(self, clock: Clock, path: Path | None = None) -> None:
        self._clock, self._path = clock, path
        self._saved = _Saved(boot_id())
        self._crashed = asyncio.Event()

    def daemon_starts(self) -> None:
        """Load the log, and count the last shoald's end unless it was asked to stop."""
        saved = self._path and read_or_report(self._path, json_of(_Saved), "earlier crashes are forgotten")
        if saved and saved.boot == self._saved.boot:
            self._saved = saved
        if self._saved.running:
            log.warning("the last shoald ended without being asked to")
            self.add(SHOALD)
        self._saved.running = True
        self._save()

    def daemon_stops(self) -> None:
        """Note that shoald was asked to stop."""
        self._saved.running = False
        self._save()

    def add(self, process: str, ending: str = "") -> None:
        """Count a crash."""
        now = self._clock.monotonic()
        recent = [at for at in self._saved.times.get(process, ()) if 0 <= now - at < WINDOW]
        self._saved.times[process] = [*recent, now][-_MAX_CRASHES:]
        self._saved.endings[process] = ending
        self._save()
        self._crashed.set()

    def repeated(self) -> tuple[ProcessCrashes, ...]:
        """Return the processes that keep crashing."""
        now = self._clock.monotonic()
        return tuple(
            ProcessCrashes(process=process, count=len(times), ending=self._saved.endings.get(process, ""))
            for process, times in sorted(self._saved.times.items())
            if len(times) >= MIN_CRASHES and 0 <= now - times[-1] < REPORTED_FOR
        )

    async def run(self, changed: Callable[[], None]) -> None:
        """Call `changed` whenever `repeated` may have changed, until cancelled."""
        while True:
            ends = (self._saved.times[each.process][-1] + REPORTED_FOR for each in self.repeated())
            await race(
                self._crashed.wait(), *(self._clock.sleep(at - self._clock.monotonic()) for at in ends)
            )
            self._crashed.clear()
            changed()

    def _save(self) -> None:
        if self._path is None:
            return
        try:
            write_durably(self._path, msgspec.json.encode(self._saved), 0o600, wait=False)
        except OSError as error:
            log.warning("the count of crashes will not outlast shoald: %s", error)
