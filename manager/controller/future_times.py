"""The leader rewrites the stored times that lie in its future, so that what waits on them goes on.

Its own clock may be the wrong one. So it rewrites only times that do no harm if they turn out too early, and
leaves history and jobs' last runs alone. A deadline keeps its former values, so that a correction can be
taken back. `cluster.system.wall_clock` has the rules.
"""

import logging
from collections.abc import Callable, Mapping
from functools import partial
from typing import Any, TypeVar

from msgspec.structs import replace

from cluster.objects import Cluster, ClusterImage, DataMove, Node, ReplicatedVolume, StoreObject, Task
from cluster.objects.user import User
from cluster.seams import SECOND, Clock
from cluster.states import NodeState
from cluster.system.wall_clock import CHECK_INTERVAL, StepDetector, fitting_deadline, is_future
from manager.controller.loop import PeriodicController
from manager.stacks.records import all_expiries, read_stack, write_stack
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


def _bring_expiry_forward(name: str, now: int, tx: Transaction) -> None:
    """If this clock is behind, `manager.removals.expiry` returns to the former deadline once that fits."""
    stack = read_stack(tx, name)
    if (expiry := stack.expiry) is not None and is_future(expiry.at - expiry.after, now):
        at = now + expiry.after
        later = sorted({each for each in (expiry.at, *expiry.other_deadlines) if each > at})
        write_stack(tx, replace(stack, expiry=replace(expiry, at=at, other_deadlines=tuple(later))))


def _with_fitting_deadline(user: User, now: int) -> User:
    """A token keeps one deadline for each clock, so that jumping to and fro does not renew it."""
    if not user.lifetime or not user.expires_at:
        return user
    known = {user.expires_at, *user.other_deadlines}
    at = fitting_deadline(known, user.lifetime, now) or now + user.lifetime
    return replace(user, expires_at=at, other_deadlines=tuple(sorted(known - {at})))


def _kept_expired(user: User, now: int) -> User:
    """Drop a later deadline that has come to fit without a jump, as it would revive an expired token."""
    at = fitting_deadline(user.other_deadlines, user.lifetime, now)
    if at <= user.expires_at or not user.expired(now):
        return user
    return replace(user, other_deadlines=tuple(each for each in user.other_deadlines if each != at))


class TimeCorrector(PeriodicController):
    """This controller reads the state once after its start, and once after each jump of the clock."""

    name = "clock"

    def __init__(self, store: Store, clock: Clock) -> None:
        super().__init__(store, clock)
        self._detector = StepDetector(clock)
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
            self._due = self.clock.monotonic() + SETTLES_WITHIN
        if self._due is None:
            await self._change_users(_kept_expired)
        elif self.clock.monotonic() >= self._due:
            await self._correct()
            await self._correct_deadlines()
            self._due = None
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

    async def _correct_deadlines(self) -> None:
        view, now = self.store.view(), self.clock.now()
        if ahead := [
            name for name, each in all_expiries(view).items() if is_future(each.at - each.after, now)
        ]:
            log.warning("expiries are dated ahead, and count from now", extra={"stacks": len(ahead)})
            await self.store.batch(
                self.retries.guarded((name, partial(_bring_expiry_forward, name, now)) for name in ahead)
            )
        await self._change_users(_with_fitting_deadline)

    async def _change_users(self, change: Callable[[User, int], User]) -> None:
        cluster, now = self.store.view().cluster(), self.clock.now()
        users = cluster.users if cluster else ()
        changed = {user: new for user in users if (new := change(user, now)) != user}

        def write(tx: Transaction) -> None:
            if (stored := tx.cluster()) is not None:
                tx.update(replace(stored, users=tuple(changed.get(each, each) for each in stored.users)))

        if changed:
            await self.store.update_retrying(write)
