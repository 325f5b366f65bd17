"""Repairs what others change: at once, and with exponential backoff if the change recurs, so that
two programs that disagree do not keep the machine busy."""

import asyncio
import logging
from collections.abc import Awaitable, Callable

from netplane.errors import NetworkError

log = logging.getLogger("shoal.netplane")

_MIN_BACKOFF, _MAX_BACKOFF = 0.02, 30.0  # seconds until it is put back
_CALM = 10.0  # after so many seconds without a change, the next one is the first again
_INSISTING = 5  # changes without such a pause: somebody means it


class Restorer:
    """This class schedules the repairs of one watched resource."""

    def __init__(self, what: str, restore: Callable[[], Awaitable[None]], advice: str) -> None:
        """Args: what: the resource's name in messages; advice: what to do if the changes recur."""
        self._what = what
        self._restore = restore
        self._advice = advice
        self._how = ""
        self._due = False
        self._times = 0
        self._restored = 0.0
        self._failure = ""
        self._task: asyncio.Task[None] | None = None

    def notice(self, how: str = "") -> None:
        """Schedule a repair after a change. Args: how: a description of the damage, for messages."""
        self._due, self._how = True, how
        if self._task is None or self._task.done():
            self._task = asyncio.create_task(self._answer())

    @property
    def calm(self) -> bool:
        """Return whether the resource has been unchanged for a while."""
        idle = self._task is None or self._task.done()
        return idle and asyncio.get_running_loop().time() - self._restored > _CALM

    @property
    def contested(self) -> str:
        """Return how another program keeps changing the resource, or "" if none does."""
        return (self._how or "it is changed") if self._times >= _INSISTING and not self.calm else ""

    def cancel(self) -> None:
        """Cancel the pending repair."""
        if self._task is not None:
            self._task.cancel()

    async def close(self) -> None:
        """Cancel the pending repair, and wait until it has ended."""
        self.cancel()
        if self._task is not None:
            await asyncio.gather(self._task, return_exceptions=True)

    async def _answer(self) -> None:
        loop = asyncio.get_running_loop()
        while self._due:
            if loop.time() - self._restored > _CALM:
                self._times = 0
            await asyncio.sleep(min(_MIN_BACKOFF * 2**self._times, _MAX_BACKOFF))
            self._due = False
            self._times = min(self._times + 1, 32)
            self._tell()
            try:
                await self._restore()
            except (NetworkError, OSError) as error:
                if str(error) != self._failure:
                    log.error("%s can't be put back: %s; it is tried again", self._what, error)
                self._failure, self._due = str(error), True
            else:
                self._failure = ""
            self._restored = loop.time()

    def _tell(self) -> None:
        how = f" ({self._how})" if self._how else ""
        if self._times == 1:
            log.warning("somebody changed %s%s: put back", self._what, how)
        elif self._times == _INSISTING:
            log.warning(
                "somebody changes %s again and again%s: it is put back ever later, at most every %d s; %s",
                self._what,
                how,
                _MAX_BACKOFF,
                self._advice,
            )
