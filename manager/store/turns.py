"""Schedules long computations fairly on the manager's event loop.

All of a manager's work shares one loop. Where every controller computes for some milliseconds in each of its
rounds, whoever waits for an answer that takes several rounds waits for all of them several times. So those
take turns, one of them in each round; and what takes much longer is done beside the loop.
"""

import asyncio
from collections import deque
from collections.abc import AsyncIterator, Callable, Iterable, Iterator
from contextlib import contextmanager
from typing import TypeVar

from cluster.seams import MILLISECOND, Clock

T = TypeVar("T")

LARGE = 500
"""A computation over more objects than this is large: it takes some ten milliseconds."""
AT_ONCE = 4 * MILLISECOND
"""Work that takes longer than this is done in steps, so that others have their turn."""
HELD_SECONDS = 0.015
"""Turns are held back for at most this many seconds for the sake of a single write."""


class Turns:
    """This class gives one turn in each iteration of the running loop, first come, first served."""

    def __init__(self) -> None:
        self.threads = False
        """If set, large computations run in threads; a simulation leaves it off."""
        self._waiting: deque[asyncio.Future[None]] = deque()
        self._giving = False
        self._held = False
        self._free_until = 0.0

    @contextmanager
    def held(self) -> Iterator[None]:
        """Give no turn while somebody waits for an answer; but for half of the time at most."""
        loop = asyncio.get_running_loop()
        begun = loop.time()
        if self._held or begun < self._free_until:
            yield
            return

        def release() -> None:
            if not timer.cancelled():
                timer.cancel()
                self._held, self._free_until = False, 2 * loop.time() - begun
                loop.call_soon(self._begin, loop)

        self._held, timer = True, loop.call_later(HELD_SECONDS, release)
        try:
            yield
        finally:
            release()

    async def take(self) -> None:
        """Return when it is the caller's turn, which is over when it next awaits something."""
        loop = asyncio.get_running_loop()
        turn: asyncio.Future[None] = loop.create_future()
        self._waiting.append(turn)
        self._begin(loop)
        await turn

    def _begin(self, loop: asyncio.AbstractEventLoop) -> None:
        if not self._giving:
            self._giving = True
            self._give(loop)

    def _give(self, loop: asyncio.AbstractEventLoop) -> None:
        while self._waiting and not self._held:
            turn = self._waiting.popleft()
            if not turn.done():  # who waited for it may have been cancelled
                turn.set_result(None)
                loop.call_soon(self._give, loop)
                return
        self._giving = False

    async def paced(self, steps: Iterable[T], clock: Clock, at_once: int = AT_ONCE) -> AsyncIterator[T]:
        """Yield the results of these steps, and give others a turn whenever `at_once` has passed."""
        begun = clock.monotonic()
        for step in steps:
            yield step
            if clock.monotonic() - begun >= at_once:
                await asyncio.sleep(0)
                await self.take()
                begun = clock.monotonic()

    async def compute(self, work: Callable[[], T], size: int) -> T:
        """Run `work` over `size` objects, in a thread if large; nothing it uses may change meanwhile."""
        return await asyncio.to_thread(work) if self.threads and size > LARGE else work()
