"""Passes calls to the loop of another thread, with one system call on each side.

`call_soon_threadsafe` empties its socket after the call has run, with two more. Raft's thread would make them
just when the store's thread has woken for the answer, and each passes the interpreter lock back and forth.
"""

import asyncio
import os
import sys
from collections import deque
from collections.abc import Callable

_ONE = (1).to_bytes(8, sys.byteorder)


class Mailbox:
    """Make and close a mailbox on the loop that is to make the calls, or while that does not run."""

    def __init__(self, loop: asyncio.AbstractEventLoop) -> None:
        self._loop = loop
        self._calls: deque[Callable[[], None]] = deque()
        self._event = os.fdopen(os.eventfd(0, os.EFD_CLOEXEC | os.EFD_NONBLOCK), "r+b", buffering=0)
        loop.add_reader(self._event, self._call)

    def post(self, call: Callable[[], None]) -> None:
        """Have the loop make a call; from any thread. Raises RuntimeError when the mailbox is closed."""
        self._calls.append(call)
        try:
            self._event.write(_ONE)
        except ValueError as error:
            raise RuntimeError("the mailbox is closed") from error

    def _call(self) -> None:
        self._event.read(len(_ONE))
        for _ in range(len(self._calls)):  # a later one has its own signal
            self._calls.popleft()()

    def close(self) -> None:
        """Take no more calls."""
        if not self._event.closed:
            self._loop.remove_reader(self._event)
            self._event.close()
