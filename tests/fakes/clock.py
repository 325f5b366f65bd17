"""Virtual time: it stands still until a test moves it."""

import asyncio
import heapq
import sys
import time
from concurrent.futures import ThreadPoolExecutor

THREAD_SECONDS = 0.0005
"""`settle` waits this long for a busy thread."""


class ManualClock:
    """A Clock whose time passes only by `advance`; sleepers wake in the order of their deadlines."""

    def __init__(self, start: int = 1_700_000_000_000_000_000) -> None:
        self._start = start
        self._passed = 0
        self._sleepers: list[tuple[int, int, asyncio.Future[None]]] = []
        self._number = 0

    def now(self) -> int:
        """Nanoseconds since the epoch."""
        return self._start + self._passed

    def monotonic(self) -> int:
        """Nanoseconds since the clock was made."""
        return self._passed

    def jump(self, nanoseconds: int) -> None:
        """The wall clock is set to another time."""
        self._start += nanoseconds

    async def sleep(self, nanoseconds: int) -> None:
        """Wait until that much time was advanced."""
        if nanoseconds <= 0:
            await asyncio.sleep(0)
            return
        future: asyncio.Future[None] = asyncio.get_running_loop().create_future()
        self._number += 1
        heapq.heappush(self._sleepers, (self._passed + nanoseconds, self._number, future))
        await future

    def skip(self, nanoseconds: int) -> bool:
        """Let time pass without a turn of the loop, if nothing could happen in it. Return whether it did."""
        end = self._passed + nanoseconds
        while self._sleepers and self._sleepers[0][2].done():
            heapq.heappop(self._sleepers)
        if (self._sleepers and self._sleepers[0][0] <= end) or not is_idle():
            return False
        self._passed = end
        return True

    async def advance(self, nanoseconds: int) -> None:
        """Let time pass, waking sleepers one after the other; what they do first runs to its next wait."""
        end = self._passed + nanoseconds
        await settle()
        while self._sleepers and self._sleepers[0][0] <= end:
            deadline, _, future = heapq.heappop(self._sleepers)
            self._passed = max(self._passed, deadline)
            if not future.done():
                future.set_result(None)
                await settle()
        self._passed = end
        await settle()


async def settle(rounds: int = 50) -> None:
    """Let every ready task run to its next wait, for at most `rounds` turns of the loop.

    It returns after three idle turns in a row, which have also polled the sockets. A thread that is at work
    may be about to answer, so the loop first leaves the processor to it for a moment.
    """
    state = vars(asyncio.get_running_loop())  # asyncio has no public way to ask whether a loop is idle
    idle_turns = 0
    for _ in range(rounds):
        await asyncio.sleep(0)
        if idle_turns == 1 and _is_busy(state.get("_default_executor")):
            time.sleep(THREAD_SECONDS)
        idle_turns = 0 if state["_ready"] else idle_turns + 1
        if idle_turns == 3:
            return


def is_idle() -> bool:
    """Return whether no other task is ready to run, and none of the loop's threads is at work."""
    state = vars(asyncio.get_running_loop())
    return not state["_ready"] and not _is_busy(state.get("_default_executor"))


def _is_busy(executor: ThreadPoolExecutor | None) -> bool:
    """Return whether a job is queued or running. An idle thread waits in the executor's `_worker`."""
    if executor is None:
        return False
    if not executor._work_queue.empty():
        return True
    frames = sys._current_frames()
    running = (frames[thread.ident] for thread in executor._threads if thread.ident in frames)
    return any(frame.f_code.co_name != "_worker" for frame in running)
