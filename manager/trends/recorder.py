"""The leader samples the nodes each minute. The other managers copy its day, and each keeps it in a file."""

import asyncio
import logging
from collections.abc import Awaitable, Callable, Mapping
from contextlib import suppress
from itertools import chain, count
from pathlib import Path

from cluster.errors import ShoalError
from cluster.objects import Node, Service, Task
from cluster.protocol.usage import NodeUsage
from cluster.seams import SECOND, Clock
from cluster.system.state_files import write_durably
from manager.store import Store, Watch, WatchLagged
from manager.trends.day import STEP, Day, Sample
from manager.trends.samples import INTERVAL, Reading, is_restart, samples

log = logging.getLogger("shoal.trends")

ANSWER_TIME = 5 * SECOND
"""Nodes have this long to send their counters."""
COPY_TIMEOUT_SECONDS = 20.0
_RESTART_COMMITS = 1 << 16
"""More commits than a leader makes between two readings."""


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
        self._restarts = self._watch_restarts()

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
            self._count_restarts()
            self._save(self.day)

    async def _turn(self, *, saves: bool) -> None:
        self._poll()
        await self._clock.sleep(ANSWER_TIME)
        self._count_restarts()
        if self._leading():
            await self._sample()
        else:
            self._before = None
            if saves:
                await self._copy()
        if saves:
            await asyncio.to_thread(self._save, self.day.copy())

    async def _sample(self) -> None:
        before, now = self._before, Reading(self._store.view(), self._poll())
        self._before = now
        time = self._clock.now()
        sampled = await asyncio.to_thread(samples, before, now, time)
        self.day.keep({each.id for each in (*now.view.all(Node), *now.view.all(Service))})
        self.day.add(time, sampled)

    def current(self) -> Day:
        """Return the day, with the restarts up to now."""
        self._count_restarts()
        return self.day

    def _watch_restarts(self) -> Watch:
        return self._store.watch(
            Task, bound=_RESTART_COMMITS, wanted=lambda event: is_restart(event) and self._leading()
        )[1]

    def _count_restarts(self) -> None:
        try:
            commits = self._restarts.pending()
        except WatchLagged:  # as when a snapshot has replaced the state
            self._restarts = self._watch_restarts()
            return
        for event in chain.from_iterable(commits):
            if isinstance(task := event.new, Task):
                self.day.add(
                    event.at, {id: Sample(restarts=1) for id in (task.service_id, task.node_id) if id}
                )

    async def _copy(self) -> None:
        try:
            async with asyncio.timeout(COPY_TIMEOUT_SECONDS):
                day = await asyncio.to_thread(Day.decoded, await self._of_leader())
        except (ShoalError, TimeoutError, ValueError) as error:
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
