"""The leader rewrites the stored times that lie in its future, so that what waits on them goes on.

Its own clock may be the wrong one. So it rewrites only times that do no harm if they turn out too early, and
leaves history, jobs' last runs and expiries alone. `cluster.system.wall_clock` has the rules.
"""

import logging
from collections.abc import Callable, Mapping
from functools import partial
from typing import Any, TypeVar

from msgspec.structs import replace

from cluster.objects import Cluster, ClusterImage, DataMove, Node, ReplicatedVolume, StoreObject, Task
from cluster.seams import SECOND, Clock
from cluster.states import NodeState
from cluster.system.wall_clock import CHECK_INTERVAL, PastTimes, StepDetector, is_future
from manager.controller.loop import PeriodicController
from manager.store import Store, Transaction, View

log = logging.getLogger("shoal.clock")

T = TypeVar("T", bound=StoreObject)
SETTLES_WITHIN = 30 * SECOND
"""The leader waits so long after its start or a jump, as NTP often corrects a clock soon after a boot."""

_IN_A_TURN = 500
_RUNS = ("running", "last_backup", "last_check", "restore_points")
_PAST_EVENTS: Mapping[type[StoreObject], tuple[str, ...]] = {
    Cluster: (
        "updated_at",
        "key_epochs.since",
        "channels.told.since",
        "channels.told.ended_at",
        *(
            f"backups.{name}"
            for name in ("since", "stored_at", "complete_at", "broken_off_at", "volumes.time")
        ),
        *(f"backups.{run}.{name}" for run in _RUNS for name in ("started_at", "ended_at")),
    ),
    ClusterImage: ("published_at", "inputs.refreshed_at"),
    DataMove: ("since",),
    Node: ("updated_at",),
    ReplicatedVolume: ("copies.at", "sync.troubled_at"),
    Task: ("running_at", "restarts.times"),
}
"""These are the paths of the fields. A tuple on the way stands for each of its items."""


def redated(obj: T, correct: Callable[[int], int]) -> T:
    """Return the object with `correct` applied to the times that something may be waiting on."""
    if _is_waited_on(obj):
        for path in _PAST_EVENTS[type(obj)]:
            obj = _mapped(obj, path, correct)
    return obj


def future_times(obj: StoreObject, now: int) -> set[int]:
    """Return those of an object's times that need a correction."""
    found: set[int] = set()

    def note(at: int) -> int:
        if is_future(at, now):
            found.add(at)
        return at

    redated(obj, note)
    return found


def _is_waited_on(obj: StoreObject) -> bool:
    match obj:
        case Task():
            return not obj.status.state.terminal
        case Node():
            return obj.status.state is NodeState.DOWN
        case ReplicatedVolume():
            return not obj.lost_at  # a failover compares the copies' times with that one
    return True


def _mapped(value: Any, path: str, correct: Callable[[int], int]) -> Any:
    if not value:
        return value
    if isinstance(value, tuple):
        return tuple(_mapped(each, path, correct) for each in value)
    if not path:
        return correct(value)
    name, _, rest = path.partition(".")
    old = getattr(value, name)
    new = _mapped(old, rest, correct)
    return value if new == old else replace(value, **{name: new})


def _rewrite(obj: StoreObject, corrections: Mapping[int, int], tx: Transaction) -> None:
    stored = tx.get(type(obj), obj.id)
    if stored is not None and (new := redated(stored, lambda at: corrections.get(at, at))) != stored:
        tx.update(new)


class TimeCorrector(PeriodicController):
    """This controller reads the state once after its start, and once after each jump of the clock."""

    name = "clock"

    def __init__(self, store: Store, clock: Clock) -> None:
        super().__init__(store, clock)
        self._detector, self._tokens = StepDetector(clock), PastTimes()
        self._due: int | None = clock.monotonic() + SETTLES_WITHIN

    async def start(self, view: View) -> None:
        """Repeat a correction that has failed."""
        self.retry("")

    def retry(self, subject: str) -> None:
        """Read the state again."""
        if self._due is None:
            self._due = self.clock.monotonic()

    async def reconcile(self) -> int:
        """Notice a jump, and correct the state once the clock has settled."""
        for guard in self.board.age_guards.values():
            guard.watch_clock()
        if step := self._detector.step():
            log.warning("the leader's clock has jumped", extra={"seconds": round(step / SECOND)})
            self._due, self._tokens = self.clock.monotonic() + SETTLES_WITHIN, PastTimes()
        if self._due is not None and self.clock.monotonic() >= self._due:
            await self._correct()
            self._due = None
        await self._expire_tokens()
        next_check = self.clock.monotonic() + CHECK_INTERVAL
        return next_check if self._due is None else min(self._due, next_check)

    async def _correct(self) -> None:
        view, now = self.store.view(), self.clock.now()
        objects = [obj for kind in _PAST_EVENTS for obj in view.all(kind)]
        found = []
        for first in range(0, len(objects), _IN_A_TURN):
            await self.store.turns.take()
            found += self.each(objects[first : first + _IN_A_TURN], partial(future_times, now=now))
        if not found:
            return
        latest_first = sorted({at for _, times in found for at in times}, reverse=True)
        corrections = {at: now - rank for rank, at in enumerate(latest_first)}  # they keep their order
        log.warning("stored times lie in the future, and count as now", extra={"objects": len(found)})
        await self.store.batch(
            self.retries.guarded((obj.id, partial(_rewrite, obj, corrections)) for obj, _ in found)
        )

    async def _expire_tokens(self) -> None:
        """End each token that is dated ahead once this leader has seen all of its lifetime pass."""
        cluster, now = self.store.view().cluster(), self.clock.now()
        over = [
            user
            for user in (cluster.users if cluster else ())
            if user.lifetime
            and self._tokens.deadline(user.name, user.expires_at, user.lifetime, now) <= now < user.expires_at
        ]

        def expire(tx: Transaction) -> None:
            if (stored := tx.cluster()) is not None:
                users = (replace(each, expires_at=now) if each in over else each for each in stored.users)
                tx.update(replace(stored, users=tuple(users)))

        if over:
            await self.store.update_retrying(expire)
