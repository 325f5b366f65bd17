"""Keeps the daemon small by returning freed memory to the system.

glibc raises its thresholds once a large block was freed (an image load frees many), and from then on keeps
what is freed (mallopt(3)). The fixed ones are above the buffers of streams: where each of these is given back
and fetched anew, `docker cp` takes twice as long.
"""

import asyncio
import ctypes
import time

_M_TRIM_THRESHOLD, _M_MMAP_THRESHOLD, _M_ARENA_MAX = -1, -3, -8
_BYTES = 1 << 20
STREAMING_BYTES = 4 << 20
"""A backup's buffers come and go by this much. A process that keeps it should run `trim_after_work`."""
_LOOK_SECONDS = 3.0
_WORK_SECONDS = 0.1
"""A process that took less processor time between two looks is quiet."""


def return_freed_memory(keep: int = _BYTES) -> None:
    """Fix malloc's thresholds, where the C library has them. The heap's end keeps `keep` free bytes."""
    mallopt = getattr(ctypes.CDLL(None), "mallopt", None)
    if mallopt is not None:
        mallopt(_M_TRIM_THRESHOLD, keep)
        mallopt(_M_MMAP_THRESHOLD, _BYTES)
        mallopt(_M_ARENA_MAX, 1)  # or each thread keeps a heap; Python's lock makes them take turns anyway


def trim() -> None:
    """Return the free pages amid the heap, which no threshold reaches (malloc_trim(3))."""
    malloc_trim = getattr(ctypes.CDLL(None), "malloc_trim", None)
    if malloc_trim is not None:
        malloc_trim(0)


async def trim_after_work() -> None:
    """Trim whenever this process has worked and become quiet again, until cancelled."""
    trimmed = 0.0
    while True:
        before = time.process_time()
        await asyncio.sleep(_LOOK_SECONDS)
        now = time.process_time()
        if now - before < _WORK_SECONDS < now - trimmed:
            await asyncio.to_thread(trim)
            trimmed = now
