"""Caches slow answers of the nodes, and refreshes them only while a caller polls."""

import asyncio
import logging
from collections.abc import Callable, Coroutine
from typing import Any, Generic, TypeVar

from cluster.seams import SECOND, Clock

log = logging.getLogger("shoal.dispatcher.looking")

STALE = 60 * SECOND
"""An answer is discarded when its refresh is overdue by this long."""
T = TypeVar("T")


class PolledValue(Generic[T]):
    """This cache holds the last answer and the pending request for the next."""

    def __init__(self, clock: Clock, every: int, nothing: T) -> None:
        """Args: every: the age of an answer, in ns, from which `look` requests a new one."""
        self._clock = clock
        self._every = every
        self._nothing = nothing
        self.answer, self._answered = nothing, 0
        self._asking: asyncio.Task[None] | None = None

    def look(self, ask: Callable[[], Coroutine[Any, Any, T]], *, anew: bool = False) -> T:
        """Return the cached answer, and refresh it with `ask` if it is old, or at once with `anew`."""
        age = self._clock.monotonic() - self._answered
        if age >= self._every + STALE:
            self.answer = self._nothing
        if self._asking is None and (anew or self.answer is self._nothing or age >= self._every):
            self._asking = asyncio.create_task(self._ask(ask), name="looking")
            self._asking.add_done_callback(self._ended)
        return self.answer

    def close(self) -> None:
        """Cancel the pending request."""
        if self._asking is not None:
            self._asking.cancel()

    async def _ask(self, ask: Callable[[], Coroutine[Any, Any, T]]) -> None:
        self.answer = await ask()
        self._answered = self._clock.monotonic()

    def _ended(self, asking: "asyncio.Task[None]") -> None:
        self._asking = None
        if not asking.cancelled() and (error := asking.exception()) is not None:
            log.error("the nodes could not be asked", exc_info=error)
