"""Keeps the daemon small by returning freed memory to the system.

glibc raises its thresholds once a large block was freed (an image load frees many), and from then on keeps
what is freed (mallopt(3)). The fixed ones are above the buffers of streams: where each of these is given back
and fetched anew, `docker cp` takes twice as long.
"""

import ctypes

_M_TRIM_THRESHOLD, _M_MMAP_THRESHOLD = -1, -3
_BYTES = 1 << 20


def return_freed_memory() -> None:
    """Fix malloc's thresholds, where the C library has them."""
    mallopt = getattr(ctypes.CDLL(None), "mallopt", None)
    if mallopt is not None:
        mallopt(_M_TRIM_THRESHOLD, _BYTES)
        mallopt(_M_MMAP_THRESHOLD, _BYTES)


def trim() -> None:
    """Return the free pages amid the heap, which no threshold reaches (malloc_trim(3))."""
    malloc_trim = getattr(ctypes.CDLL(None), "malloc_trim", None)
    if malloc_trim is not None:
        malloc_trim(0)
