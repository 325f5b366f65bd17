"""The loops of sync volumes do their blocking work outside of asyncio's few shared threads.

Whatever touches a suspended volume holds its thread until the loop resumes that volume. If the loop had to
wait for such a thread, neither would ever go on.
"""

import asyncio
import contextvars
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from typing import ParamSpec, TypeVar

from cluster.cancellation import whole

P = ParamSpec("P")
T = TypeVar("T")


async def in_own_thread(work: Callable[P, T], *arguments: P.args, **named: P.kwargs) -> T:
    """Do as `asyncio.to_thread` does, in a thread that ends with the work."""
    thread, call = ThreadPoolExecutor(1, "sync-volume"), partial(work, *arguments, **named)
    try:
        return await asyncio.get_running_loop().run_in_executor(thread, contextvars.copy_context().run, call)
    finally:
        thread.shutdown(wait=False)


async def blocking(work: Callable[P, T], *arguments: P.args, **named: P.kwargs) -> T:
    """Run work in a thread of its own, to its end even if the caller is cancelled."""
    return await whole(in_own_thread(work, *arguments, **named))
