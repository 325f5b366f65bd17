"""The leader samples the nodes each minute. The other managers copy its day, and each keeps it in a file."""

import asyncio
import logging
from collections.abc import Awaitable, Callable, Mapping
from contextlib import suppress
from itertools import count
from pathlib import Path

from cluster.errors import ShoalError
from cluster.objects import Node, Service
from cluster.protocol.usage import NodeUsage
from cluster.seams import SECOND, Clock
from cluster.system.state_files import write_durably
from manager.store import Store
from manager.trends.day import STEP, Day
from manager.trends.samples import INTERVAL, Reading, first_restarts, samples

log = logging.getLogger("shoal.trends")

ANSWER_TIME = 5 * SECOND
"""Nodes have this long to send their counters."""
COPY_TIMEOUT_SECONDS = 20.0


class Recorder:
    """The recorder keeps `day` up to date. No failure of it ends the manager."""

    def __init__(
        self,
        store: Store,
        clock: Clock,
        file: Path,
        leading: Callable[[], bool],
        poll: Callable[[], Mapping[str, NodeUsage]],
        of_leader: Callable[[], Awaitable[bytes]],
    ) -> None:
        """`poll` returns the nodes' recent counters and asks for new ones. `of_leader` fetches its day."""
        self.day = Day()
        self._store = store
        self._clock = clock
        self._file = file
        self._leading = leading
        self._poll = poll
        self._of_leader = of_leader
        self._before: Reading | None = None
        self._counted_until = clock.now()

    async def run(self) -> None:
        """Record until cancelled, and then save."""
        await self._load()
        try:
            for turn in count(1):
                try:
                    await self._turn(saves=turn % (STEP // INTERVAL) == 0)
                except Exception:
                    self._before = None
                    log.exception("could not record the trends")
                await self._clock.sleep(INTERVAL - ANSWER_TIME)
        finally:
            self._save(self.day)

    async def _turn(self, *, saves: bool) -> None:
        self._poll()
        await self._clock.sleep(ANSWER_TIME)
        if self._leading():
            await self._sample()
        else:
            self._before = None
            if saves:
                await self._copy()
        self._counted_until = self._clock.now()
        if saves:
            await asyncio.to_thread(self._save, self.day.copy())

    async def _sample(self) -> None:
        before, now = self._before, Reading(self._store.view(), self._poll())
        self._before = now
        time = self._clock.now()
        sampled = await asyncio.to_thread(samples, before, now, time)
        self.day.keep({each.id for each in (*now.view.all(Node), *now.view.all(Service))})
        self.day.add(time, sampled)
        if before is None:  # a reboot restarts tasks before the first reading
            self.day.add(time, await asyncio.to_thread(first_restarts, now.view, self._counted_until))

    async def _copy(self) -> None:
        try:
            async with asyncio.timeout(COPY_TIMEOUT_SECONDS):
                day = await asyncio.to_thread(Day.decoded, await self._of_leader())
        except (ShoalError, TimeoutError, ValueError) as error:  # as from a leader of an older release
            log.debug("could not copy the leader's trends", extra={"reason": str(error)})
            return
        await asyncio.to_thread(day.fill_from, self.day)
        self.day = day

    async def _load(self) -> None:
        try:
            with suppress(FileNotFoundError):
                self.day = await asyncio.to_thread(lambda: Day.decoded(self._file.read_bytes()))
        except (OSError, ValueError) as error:
            log.warning("the trends begin anew", extra={"file": str(self._file), "reason": str(error)})

    def _save(self, day: Day) -> None:
        try:
            write_durably(self._file, day.encoded())
        except OSError as error:
            log.warning("could not save the trends", extra={"file": str(self._file), "reason": str(error)})
