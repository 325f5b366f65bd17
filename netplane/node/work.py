"""Runs kernel work in one thread off the event loop, so that changes never interleave."""

import asyncio
from collections.abc import Callable, Coroutine
from concurrent.futures import ThreadPoolExecutor
from typing import TypeVar

from cluster.cancellation import cancel_and_wait

T = TypeVar("T")


class Work:
    """This class holds the worker thread, the lock that orders changes, and the background tasks."""

    def __init__(self) -> None:
        self.lock = asyncio.Lock()
        """This lock is held for changes of several steps that concern more than one sandbox."""
        self._executor = ThreadPoolExecutor(1, thread_name_prefix="netplane")
        self._later: set[asyncio.Task[None]] = set()

    async def run(self, work: Callable[..., T], *arguments: object) -> T:
        """Run a function in the worker thread, to its end even if the caller is cancelled."""
        future = asyncio.get_running_loop().run_in_executor(self._executor, work, *arguments)
        try:
            return await asyncio.shield(future)
        except asyncio.CancelledError:
            await asyncio.wait((future,))
            raise

    def later(self, work: Coroutine[None, None, None]) -> asyncio.Task[None]:
        """Run a coroutine as a background task, until `cancel_later`."""
        task = asyncio.create_task(work)
        self._later.add(task)
        task.add_done_callback(self._later.discard)
        return task

    async def cancel_later(self) -> None:
        """Cancel the background tasks and wait for them."""
        await cancel_and_wait(*self._later)

    def close(self) -> None:
        """End the thread."""
        self._executor.shutdown()
