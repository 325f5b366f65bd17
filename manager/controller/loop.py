"""Every controller of the leader runs this loop: take a view and a watch, then reconcile and wait in turn."""

import asyncio
from collections.abc import Callable, Iterable, Set
from contextlib import AbstractContextManager
from typing import ClassVar, TypeVar

from cluster.cancellation import cancel_and_wait
from cluster.errors import ShoalError
from cluster.objects import StoreObject, Task
from cluster.seams import Clock
from cluster.system.wall_clock import AgeGuard
from manager.controller.board import WHOLE, Board, ControllerError
from manager.controller.retries import Isolation, Retries
from manager.store import Event, Store, View, Watch, restarting

T = TypeVar("T", bound=StoreObject)
R = TypeVar("R")

AGAIN = -1
"""`reconcile` returns this when it has more to do at once."""
Commits = list[tuple[Event, ...]]
Reading = Callable[[StoreObject], AbstractContextManager[object, bool | None]]
"""Gives the context in which one object is read: `ControlLoop.reading`, or `nullcontext` to let errors
pass."""


class Restart(Exception):
    """What a controller keeps in memory may be wrong: it starts again from a new view."""


class ControlLoop:
    """This is the base of all controllers. `run` is cancelled when leadership is lost."""

    name: ClassVar[str]
    watches: ClassVar[tuple[type[StoreObject], ...]] = ()
    works_on: ClassVar[tuple[type[StoreObject], ...]] = ()
    """If kinds are named here, the controller hears of no others while the state has none of these."""
    deletes_by_age: ClassVar[str] = ""
    """A controller that deletes things by their age names them here, and asks `age_guard` first."""
    watch: Watch

    def __init__(self, store: Store, clock: Clock) -> None:
        self.store = store
        self.clock = clock
        self._post_on(Board())

    def wanted(self, event: Event) -> object:
        """Return whether an event should wake the controller. Asked at the commit, so it must be quick."""
        return True

    async def start(self, view: View) -> None:
        """Read the state that the watch begins with."""

    def note(self, event: Event) -> None:
        """Take in one wanted event."""

    def retry(self, subject: str) -> None:
        """Include a failed subject in the next `reconcile`: its back-off is over."""

    async def reconcile(self) -> int | None:
        """Do one round of work. Return when the next is due by the monotonic clock; None: at an event."""
        return None

    async def wait(self, until: int | None) -> Commits:
        """Wait for the next round, and return the commits that came meanwhile."""
        times = (at for at in (until, self.retries.retry_at()) if at is not None)
        return await next_commits(self.watch, self.clock, min(times, default=None))

    async def run(self, board: Board | None = None) -> None:
        """Work until cancelled. Without a board, the first failure ends the controller."""
        if board is not None:
            self._post_on(board)
        await restarting(self.name, self._attempt, self.clock)

    async def session(self) -> None:
        """Reconcile from one view on, until the watch lags or an error ends it."""
        wanted = None if type(self).wanted is ControlLoop.wanted else self.wanted
        ignores = self._has_no_work if self.works_on else None
        watched = self.store.watch(*self.watches, wanted=wanted, ignores=ignores) if self.watches else None
        # A controller that watches nothing gets a watch that the store does not feed.
        view, self.watch = watched or (self.store.view(), Watch(()))
        with self.watch:
            self._begin_retries(fresh=True)
            await self.start(view)
            while True:
                until = await self.reconcile()
                if until != AGAIN and not self.watch.waiting:
                    self.retries.settle()
                self.take(self.watch.pending() if until == AGAIN else await self.wait(until))
                self._begin_retries(fresh=False)

    def take(self, commits: Commits) -> None:
        """Pass the events of commits to `note`."""
        for events in commits:
            for event in events:
                try:
                    self.note(event)
                except Exception:  # the context is entered only now, as this loop is hot
                    with self.reading(event.object):
                        raise

    def reading(self, obj: StoreObject) -> Isolation:
        """Return a context for reading one object. After an error in it, the retry starts from a new view."""
        return self.retries.isolated(subject_of(obj), self._unread.add)

    def each(self, objects: Iterable[T], read: Callable[[T], R | None]) -> list[tuple[T, R]]:
        """Read each object in isolation; return those whose result is true, with the results."""
        results = []
        for obj in objects:
            with self.reading(obj):
                if result := read(obj):
                    results.append((obj, result))
        return results

    def _post_on(self, board: Board) -> None:
        self.board = board
        self.reasons = board.reasons[self.name]
        """What `explain` shows of this controller, by subject."""
        self.retries = Retries(self.name, self.clock, board)
        self._unread: set[str] = set()
        if self.deletes_by_age:
            self.age_guard = board.age_guards[self.name] = AgeGuard(self.clock, self.deletes_by_age)

    def _has_no_work(self, kinds: Set[type[StoreObject]]) -> bool:
        return kinds.isdisjoint(self.works_on) and not any(map(self.store.view().count, self.works_on))

    def _begin_retries(self, *, fresh: bool) -> None:
        due = self.retries.due()
        unread = self._unread.intersection(due)
        self._unread.difference_update(unread)
        if unread and not fresh:
            raise Restart
        for subject in () if fresh else due:
            with self.retries.isolated(subject):
                self.retry(subject)

    async def _attempt(self) -> None:
        try:
            await self.session()
        except Restart:
            return
        except (ShoalError, ControllerError):
            raise
        except Exception as error:  # noqa: BLE001 - a bug in one controller must not end the leader
            self.retries.fail(WHOLE, error)
            await self.clock.sleep((self.retries.retry_at(WHOLE) or 0) - self.clock.monotonic())
            self.retries.begin(WHOLE)


class PeriodicController(ControlLoop):
    """A timer drives this controller: once a round has named the next one's time, nothing wakes it
    earlier."""

    async def wait(self, until: int | None) -> Commits:
        """Sleep until that time; without one, wait for an event."""
        if until is None:
            return await super().wait(None)
        await self.clock.sleep(until - self.clock.monotonic())
        return self.watch.pending()

    def ready(self, objects: Iterable[T]) -> list[T]:
        """Return the objects that are not backing off after a failure."""
        return [obj for obj in objects if not self.retries.backing_off(obj.id)]


def subject_of(obj: StoreObject) -> str:
    """Return the subject under which an object fails: its id; for a task, that of its service."""
    return obj.service_id or obj.id if isinstance(obj, Task) else obj.id


async def next_commits(watch: Watch, clock: Clock, until: int | None) -> Commits:
    """Return the next commits of a watch, or those held back when the monotonic clock reaches `until` first.

    Raises WatchLagged; a closed watch has no next commit, which is an error here.
    """
    if watch.waiting:
        return watch.pending()
    if until is None:
        return [await anext(watch), *watch.pending()]
    first = asyncio.ensure_future(anext(watch))
    alarm = asyncio.ensure_future(clock.sleep(until - clock.monotonic()))
    try:
        await asyncio.wait((first, alarm), return_when=asyncio.FIRST_COMPLETED)
        # A commit that arrives while `first` is cancelled stays in the watch.
        return [first.result(), *watch.pending()] if first.done() else watch.pending()
    finally:
        await cancel_and_wait(first, alarm)
