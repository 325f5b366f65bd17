"""Defines a commit's events, and the bounded watch from which a controller reads them."""

import asyncio
from collections import deque
from collections.abc import Callable, Iterator, Set
from typing import Literal

from cluster.errors import ShoalError
from cluster.objects import StoreObject

QUEUE_BOUND = 4096  # commits that a watch holds for a slow reader


class Event:
    """An event is one object's change. `old` is None for a creation, `new` for a deletion.

    `index` is the commit's place in Raft's log, `at` its proposer's wall clock in ns; all managers agree.
    """

    __slots__ = ("at", "index", "new", "object", "old")

    def __init__(self, old: StoreObject | None, new: StoreObject | None, index: int = 0, at: int = 0) -> None:
        obj = new if new is not None else old
        assert obj is not None
        self.object: StoreObject = obj
        """This is the object as it is now, or as it was before its deletion."""
        self.old = old
        self.new = new
        self.index = index
        self.at = at

    @property
    def kind(self) -> Literal["created", "updated", "deleted"]:
        """Return whether the object was created, updated or deleted."""
        if self.old is None:
            return "created"
        return "deleted" if self.new is None else "updated"

    def __repr__(self) -> str:
        return f"Event({self.kind} {self.object.kind} {self.object.id})"


class WatchLagged(ShoalError):
    """The reader fell behind and events were dropped, or the state was replaced by a snapshot: take a new
    view and watch."""


Wanted = Callable[[Event], object]
"""This filter says whether a watch's reader wants an event. It runs at commit, so it must be quick."""
Ignores = Callable[[Set[type[StoreObject]]], bool]
"""This says whether the reader wants no event of a commit about these kinds of objects, before `Wanted`."""


class Held:
    """The store holds these events back from readers that wait (`manager.store.bursts`)."""

    def __init__(self) -> None:
        self.events: list[Event] = []
        self.kinds: set[type[StoreObject]] = set()


class Watch:
    """A watch is an asynchronous iterator over the commits after the view that it was taken with.

    It has one reader, and ends when closed (it is also a context manager). It raises WatchLagged, for good,
    when more commits wait than it may hold. The commits of a burst may come as one.
    """

    def __init__(
        self,
        classes: tuple[type[StoreObject], ...],
        bound: int = QUEUE_BOUND,
        wanted: Wanted | None = None,
        held: Held | None = None,
        ignores: Ignores | None = None,
    ) -> None:
        self._ignores = ignores
        self._held = held or Held()
        self._held_taken = len(self._held.events)
        self._classes = frozenset(classes)
        self._bound = bound
        self._wanted = wanted
        self._commits: deque[tuple[Event, ...]] = deque()
        self._lagged = False
        self._closed = False
        self._waiter: asyncio.Future[None] | None = None

    def publish(self, events: tuple[Event, ...], kinds: Set[type[StoreObject]]) -> None:
        """Queue a commit's events, of the object types `kinds`. The store calls this; it never blocks."""
        if self._lagged or self._closed:
            return
        if (self._classes and self._classes.isdisjoint(kinds)) or (self._ignores and self._ignores(kinds)):
            return
        if self._classes and not self._classes.issuperset(kinds):
            events = tuple([event for event in events if type(event.object) in self._classes])
        if self._wanted is not None:
            events = tuple(_selected(events, self._wanted))
        if not events:
            return
        if len(self._commits) >= self._bound:
            self.lag()
            return
        self._commits.append(events)
        self._wake()

    def release(self) -> None:
        """Queue the events that were held back. The store calls this before it forgets them."""
        self._take_held()
        self._held_taken = 0

    def _take_held(self) -> None:
        events, begin = self._held.events, self._held_taken
        if begin < len(events):
            self._held_taken = len(events)
            self.publish(tuple(events[begin:]), self._held.kinds)

    def lag(self) -> None:
        """Mark the watch as lagged and drop its events. Only the store calls this."""
        self._lagged = True
        self._commits.clear()
        self._wake()

    def close(self) -> None:
        """Stop; a waiting reader's iteration ends."""
        self._closed = True
        self._commits.clear()
        self._wake()

    @property
    def waiting(self) -> bool:
        """Return whether a commit, or the news that the watch lags, is there for a reader that waits."""
        return bool(self._commits) or self._lagged

    async def ready(self) -> None:
        """Wait until there is something to take; returns at once when closed. Cancelling loses nothing."""
        while not (self._commits or self._lagged or self._closed):
            self._waiter = asyncio.get_running_loop().create_future()
            try:
                await self._waiter
            finally:
                self._waiter = None

    def pending(self) -> list[tuple[Event, ...]]:
        """Take, without waiting, all commits up to the store's present view. Raises WatchLagged."""
        self._take_held()
        if self._lagged:
            raise WatchLagged("the reader of a watch fell behind")
        taken = list(self._commits)
        self._commits.clear()
        return taken

    def __aiter__(self) -> "Watch":
        return self

    async def __anext__(self) -> tuple[Event, ...]:
        await self.ready()
        if self._lagged:
            raise WatchLagged("the reader of a watch fell behind")
        if not self._commits:
            raise StopAsyncIteration
        return self._commits.popleft()

    def __enter__(self) -> "Watch":
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    def _wake(self) -> None:
        """In the loop's next turn: whoever asked for the commit has its answer before others act on it."""
        if self._waiter is not None:
            self._waiter.get_loop().call_soon(_end, self._waiter)
            self._waiter = None


def _selected(events: tuple[Event, ...], wanted: Wanted) -> Iterator[Event]:
    for event in events:
        try:
            if wanted(event):
                yield event
        except Exception:  # noqa: BLE001 - this runs inside Raft's apply; the reader meets the error itself
            yield event


def _end(waiter: asyncio.Future[None]) -> None:
    if not waiter.done():
        waiter.set_result(None)
