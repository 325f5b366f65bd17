"""Runs blocking work in threads, and shares one task among several callers."""

import asyncio
import contextlib
import threading
from collections.abc import Callable, Coroutine, Hashable
from concurrent.futures import ThreadPoolExecutor
from contextvars import Context, ContextVar
from typing import Any, TypeVar

from cluster.cancellation import cancel_and_wait
from cluster.errors import ShoalError

_T = TypeVar("_T")
Report = Callable[[str, int, int], None]
"""A callback receives a status, the bytes done and the total bytes."""
_cancelled: ContextVar[threading.Event] = ContextVar("cancelled")


class Stopped(Exception):
    """A thread raises this when its caller no longer wants the result."""


def stop_if_cancelled() -> None:
    """Raise Stopped in the work of `Threads.run` if its caller was cancelled; elsewhere do nothing. Every
    loop over a layer's or an archive's bytes calls this, as a daemon that stops waits for those."""
    if (cancelled := _cancelled.get(None)) is not None and cancelled.is_set():
        raise Stopped


class Threads:
    """In this bounded thread pool a cancelled caller waits for its thread, so that files can be removed."""

    def __init__(self, size: int) -> None:
        self._pool = ThreadPoolExecutor(size, thread_name_prefix="images")

    async def run(self, work: Callable[[], _T], stop: threading.Event | None = None) -> _T:
        """Run `work` in a thread. When the caller is cancelled, `stop_if_cancelled` raises there, and `stop`
        is set."""
        context, cancelled = Context(), threading.Event()
        context.run(_cancelled.set, cancelled)
        future = asyncio.get_running_loop().run_in_executor(self._pool, lambda: context.run(work))
        try:
            return await asyncio.shield(future)
        except asyncio.CancelledError:
            cancelled.set()
            if stop is not None:
                stop.set()
            while not future.done():
                with contextlib.suppress(asyncio.CancelledError):
                    await asyncio.wait([future])
            if not future.cancelled():
                future.exception()
            raise

    def close(self) -> None:
        """Wait for the threads to end."""
        self._pool.shutdown(wait=True, cancel_futures=True)


class _Job:
    def __init__(self) -> None:
        self.task: asyncio.Task[Any] | None = None
        self.listeners: list[Report] = []
        self.last: tuple[str, int, int] | None = None

    def report(self, status: str, current: int = 0, total: int = 0) -> None:
        self.last = (status, current, total)
        for listener in tuple(self.listeners):
            listener(status, current, total)


class SharedWork:
    """SharedWork runs one task per key for all callers, and cancels it when the last one leaves."""

    def __init__(self) -> None:
        self._jobs: dict[Hashable, _Job] = {}

    async def do(
        self,
        key: Hashable,
        start: Callable[[Report], Coroutine[object, object, _T]],
        listener: Report = lambda *_: None,
    ) -> _T:
        """Return the result of the work for `key`, starting it unless it runs already.

        When work that someone else started fails, the caller tries by itself: the failure may lie in the
        other's credentials or registry.
        """
        while True:
            job = self._jobs.get(key)
            mine = job is None
            if job is None:
                job = self._jobs[key] = _Job()
                job.task = asyncio.create_task(start(job.report), name=f"images: {key}")
            elif job.last is not None:
                listener(*job.last)
            try:
                result: _T = await self._wait(key, job, listener)
                return result
            except (ShoalError, OSError):
                if mine:
                    raise

    async def _wait(self, key: Hashable, job: _Job, listener: Report) -> Any:
        assert job.task is not None
        job.listeners.append(listener)
        try:
            return await asyncio.shield(job.task)
        finally:
            job.listeners.remove(listener)
            if self._jobs.get(key) is job and (job.task.done() or not job.listeners):
                del self._jobs[key]
            if not job.listeners and not job.task.done():
                await cancel_and_wait(job.task)

    async def close(self) -> None:
        """Cancel everything and wait for it."""
        for job in list(self._jobs.values()):
            if job.task is not None:
                await cancel_and_wait(job.task)
        self._jobs.clear()
