"""Runs restores in the background of a manager's daemon (shoald), one at a time.

A client requests a restore, or the leader has this manager continue an unfinished restore.
"""

import asyncio
import logging
from collections.abc import AsyncIterator, Awaitable, Callable
from typing import TYPE_CHECKING

from cluster.engine_json import Json

if TYPE_CHECKING:
    from shoal.backup.node import ThisNode
    from shoal.backup.restoring.restorer import Restorer

log = logging.getLogger("shoal.daemon.backup")

Work = Callable[["Restorer"], Awaitable[Json]]


class Job:
    """A restore that runs as a background task, so that a slow or disconnected client does not delay it."""

    def __init__(self, swarm: "ThisNode", work: Work) -> None:
        from shoal.backup.restoring.restorer import Restorer  # an idle shoald does not load that code

        self._lines: list[Json] = []
        self._changed = asyncio.Event()
        self._restorer = Restorer(
            swarm,
            lambda text: self._add({"Status": text}),
            lambda text: self._add({"Status": f"warning: {text}", "Warning": text}),
        )
        self.outcome = asyncio.ensure_future(work(self._restorer))
        self.outcome.add_done_callback(lambda _: self._changed.set())

    @property
    def is_writing(self) -> bool:
        """Return whether the restore may still write data.

        That is False once the restore has ended, or only waits for its services to become ready.
        """
        return not (self.outcome.done() or self._restorer.only_waits)

    async def lines(self) -> AsyncIterator[Json]:
        """Yield all of the job's progress messages, from the first one, until the job ends."""
        count = 0
        while count < len(self._lines) or not self.outcome.done():
            if count < len(self._lines):
                yield self._lines[count]
                count += 1
            else:
                self._changed.clear()
                await self._changed.wait()

    def _add(self, line: Json) -> None:
        self._lines.append(line)
        self._changed.set()


class RestoreWork:
    """Tracks this manager's latest restore. `job` is that restore's `Job`, or None if none has started."""

    def __init__(self) -> None:
        self.job: Job | None = None

    @property
    def writing(self) -> Job | None:
        """Return this manager's restore job if it may still write data, or else None."""
        return self.job if self.job is not None and self.job.is_writing else None

    def take_over(self, swarm: "ThisNode") -> None:
        """Start a job that continues the cluster's unfinished restore on this manager.

        Nothing happens if this manager has a job that may still write data.
        """
        if self.writing is None and (membership := swarm.membership()) is not None:
            self.job = Job(swarm, lambda restorer: restorer.take_over(membership.node_id))
            self.job.outcome.add_done_callback(_log_failure)


def _log_failure(outcome: asyncio.Future[Json]) -> None:
    if not outcome.cancelled() and (error := outcome.exception()) is not None:
        log.warning("a restore could not be continued", extra={"reason": str(error)})
