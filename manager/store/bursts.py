"""While a client writes service after service, as `docker stack deploy` does, watches hear of many at once.

Waking a dozen controllers costs several times as much as the write that they hear of, and the client's next
request waits for them. So the commits of a burst are held back from readers that wait. A reader that asks
(`Watch.pending`) gets them, in their order, and views always have them.
"""

import asyncio
from collections.abc import Callable, Set

from cluster.objects import AuditRecord, Service, StoreObject
from manager.store.events import Held

PAUSE_SECONDS = 0.008
"""A burst ends when no user has begun a write for this long after the last commit."""
HOLD_SECONDS = 0.1
"""A commit is held back for at most this long."""
BEGINS_AFTER = 3
"""So many writes in a row are no burst yet."""
_HELD_KINDS = frozenset({Service, AuditRecord})
"""A commit about anything else, such as a task or a node, never waits, and takes the held ones along."""


class Bursts:
    """This class tells which commits belong to a burst, and calls `release` when they are due."""

    def __init__(self, release: Callable[[], None]) -> None:
        self.enabled = False
        """Set this where the loop's time is the store's: a test with a clock of its own can't wait for it."""
        self.held = Held()
        self._release = release
        self._in_a_row = 0
        self._ends_at = self._due_at = 0.0
        self._timer: asyncio.TimerHandle | None = None

    def note_write(self) -> None:
        """Note that a user's write is proposed: the time until its commit is no pause."""
        if self.enabled and (now := asyncio.get_running_loop().time()) < self._ends_at:
            self._ends_at = now + HOLD_SECONDS

    def holds(self, kinds: Set[type[StoreObject]], *, by_user: bool) -> bool:
        """Note a commit about these kinds of objects, and return whether it is to be held back."""
        if not self.enabled:
            return False
        loop = asyncio.get_running_loop()
        now = loop.time()
        if now >= self._ends_at:
            self._in_a_row = 0
        if by_user:
            self._in_a_row += 1
            self._ends_at = now + PAUSE_SECONDS
        if self._in_a_row <= BEGINS_AFTER or not kinds <= _HELD_KINDS:
            return False
        if not self.held.events:
            self._due_at = now + HOLD_SECONDS
        if self._timer is None:
            self._timer = loop.call_at(now + PAUSE_SECONDS, self._check, loop, now + PAUSE_SECONDS)
        return True

    def _check(self, loop: asyncio.AbstractEventLoop, at: float) -> None:
        self._timer = None
        due = min(self._ends_at, self._due_at, at + PAUSE_SECONDS)
        if at < due:
            self._timer = loop.call_at(due, self._check, loop, due)
        else:
            self._release()
