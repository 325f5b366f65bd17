"""A stack is removed when its expiry has come by the wall clock and by the time that the leader has counted.

Where the two disagree, as after a jump of the clock, the later one holds. A leader that finds an expiry long
past, as after an outage, gives the stack more time. A restored cluster counts from the start.
Only `manager.controller.future_times` brings such an expiry forward.

An expiry that deletes volumes ignores the wall clock. It comes when leaders have counted its whole duration.
They store their count now and then, and keep its date in line with that.
"""

from collections.abc import Callable
from dataclasses import dataclass

from msgspec.structs import replace

from cluster.api.deployments import WantedRemoval
from cluster.objects import Deployment, Service, Stack
from cluster.objects.stacks.expiry import ScheduledExpiry
from cluster.rbac import caller_in
from cluster.seams import SECOND, Clock, Random
from cluster.system.wall_clock import MIN_STEP, fitting_deadline
from manager.controller.base import Controller
from manager.controller.plan import Change, Plan
from manager.deployments.releases import newest
from manager.removals import start
from manager.stacks.records import all_expiries, read_expiry, read_stack, write_stack
from manager.store import Event, Store, Transaction, View
from manager.store.tables import stack_of

TOLERANCE = 300 * SECOND
"""The wall clock may differ so much from the count, or an election delay a removal."""
GRACE = 24 * 3600 * SECOND
"""An expiry that has passed unseen is postponed so long, or by its own duration if that is shorter."""
MAX_UNSTORED = 3600 * SECOND
"""A leader stores its count at least so often."""
_LOOK = 60 * SECOND
_BUSY = 5 * SECOND


@dataclass(frozen=True)
class _OfExpiry(Change):
    """A change of an expiry is dropped if a deployment has renewed or ended it."""

    stack: str
    expiry: ScheduledExpiry

    def overtaken(self, tx: Transaction) -> bool:
        """Return whether the expiry has changed since the decision."""
        return read_expiry(tx, self.stack) != self.expiry


@dataclass(frozen=True)
class Postpone(_OfExpiry):
    """This change gives an expiry another time, so many ns from `now`."""

    now: int
    left: int
    generation: int

    def apply(self, tx: Transaction) -> None:
        """Write the change."""
        postponed = replace(self.expiry, at=self.now + self.left, generation=self.generation, index=tx.index)
        if postponed.volumes:
            postponed = replace(postponed, counted=postponed.after - self.left)
        write_stack(tx, replace(read_stack(tx, self.stack), expiry=postponed))


@dataclass(frozen=True)
class StoreCount(_OfExpiry):
    """This change stores the leader's count, and the date that follows from it."""

    now: int
    left: int

    def apply(self, tx: Transaction) -> None:
        """Write the change."""
        expiry = replace(self.expiry, at=self.now + self.left, counted=self.expiry.after - self.left)
        write_stack(tx, replace(read_stack(tx, self.stack), expiry=expiry))


@dataclass(frozen=True)
class End(_OfExpiry):
    """This change deletes an expiry."""

    def apply(self, tx: Transaction) -> None:
        """Write the change."""
        write_stack(tx, replace(read_stack(tx, self.stack), expiry=None))


@dataclass(frozen=True)
class Expire(_OfExpiry):
    """This change begins the stack's removal, with the rights of its last deployer."""

    now: int
    rng: Random

    def apply(self, tx: Transaction) -> None:
        """Write the change."""
        expiry = self.expiry
        caller = replace(caller_in(expiry.caller), name="shoal", address="")
        wanted = WantedRemoval(volumes=expiry.volumes, variables=expiry.variables)
        removal = replace(start.planned(tx, self.stack, caller, wanted, self.now), expired=True)
        start.begin(tx, removal, caller, self.rng)


def _is_count_outdated(expiry: ScheduledExpiry, now: int, left: int, elapsed: int) -> bool:
    """The intervals double from a minute on, so that leaders which last only minutes still make progress."""
    unstored = expiry.after - left - expiry.counted
    return unstored >= min(max(elapsed // 2, _LOOK), MAX_UNSTORED) or abs(now + left - expiry.at) > MIN_STEP


def _deadline(expiry: ScheduledExpiry, now: int) -> int:
    """Return the expiry's time, or the one that it had before a clock that was behind brought it forward."""
    return max(expiry.at, fitting_deadline(expiry.other_deadlines, expiry.after, now))


def time_left(expiry: ScheduledExpiry, now: int) -> int:
    """Return the ns that a leader begins to count down when it first sees an expiry."""
    left = _deadline(expiry, now) - now
    return min(expiry.after, GRACE if left < -TOLERANCE else max(left, 0))


def decide(
    view: View,
    stack: str,
    expiry: ScheduledExpiry,
    now: int,
    left: int,
    elapsed: int,
    generation: int,
    leased: bool,
    rng: Random,
) -> Plan:
    """Decide about an expiry of which so many ns are `left`, after this leader has counted `elapsed`.

    `leased`: a `shoal deploy` has the stack.
    """
    plan, last = Plan(), newest(view, stack)
    services = view.of_stack(Service, stack)
    deploying = last is not None and last.status.active
    known = max(expiry.index, last.version if last else 0)
    if services and not deploying and all(each.created_version > known for each in services):
        plan.do(End(stack, expiry))  # docker's client has removed the stack, and made another of its name
    elif expiry.generation < generation:
        plan.do(Postpone(stack, expiry, now, expiry.after, generation))
    elif left <= 0 and deploying:
        plan.do(Postpone(stack, expiry, now, min(expiry.after, GRACE), expiry.generation))
    elif left <= 0 and leased:
        plan.wake(now + _BUSY, _BUSY)
    elif left > 0 and expiry.volumes and _is_count_outdated(expiry, now, left, elapsed):
        plan.do(StoreCount(stack, expiry, now, left))
    elif left > 0 and now + left - expiry.at > TOLERANCE:
        plan.do(Postpone(stack, expiry, now, left, expiry.generation))
    elif left > 0:
        plan.wake(now + min(left, _LOOK), _LOOK)
    else:
        plan.do(Expire(stack, expiry, now, rng))
    return plan


@dataclass
class _Countdown:
    """The leader has counted an expiry down since `began`, and it comes at `due`. Both are monotonic."""

    expiry: ScheduledExpiry
    began: int
    due: int

    def counts(self, expiry: ScheduledExpiry) -> bool:
        """Return whether this is the same expiry, with at most its date corrected or its count stored."""
        if expiry.volumes:
            return expiry.index == self.expiry.index
        is_corrected = expiry.index == self.expiry.index and self.expiry.at in expiry.other_deadlines
        return expiry == self.expiry or is_corrected


class Expirer(Controller):
    """This controller counts down each stack's expiry on the monotonic clock."""

    name = "expiry"
    watches = (Stack, Deployment, Service)
    works_on = (Stack,)

    def __init__(
        self, store: Store, clock: Clock, rng: Random, generation: Callable[[], int] = lambda: 0
    ) -> None:
        """`generation`: how many times a new cluster was forced or restored, by Raft's log."""
        super().__init__(store, clock)
        self._rng, self._generation = rng, generation
        self._countdowns: dict[str, _Countdown] = {}

    def clock_was_set(self) -> None:
        """Give stacks back the time that they lost if this leader has started with its clock ahead."""
        super().clock_was_set()
        now, monotonic = self.clock.now(), self.clock.monotonic()
        for each in self._countdowns.values():
            if each.expiry.volumes:
                continue
            by_this_clock = monotonic + _deadline(each.expiry, now) - now
            each.due = max(each.due, min(by_this_clock, each.began + each.expiry.after))

    def subjects(self, view: View) -> set[str]:
        """Return the stacks that expire."""
        return set(all_expiries(view))

    def touched(self, view: View, event: Event) -> set[str]:
        """Return the stack of a changed object, if it expires or did."""
        stack = stack_of(event.object)
        return {stack} if stack in self._countdowns or read_expiry(view, stack) else set()

    def decide(self, view: View, subject: str) -> Plan:
        """Decide about one stack's expiry."""
        countdown = self._countdowns.pop(subject, None)
        if (expiry := read_expiry(view, subject)) is None:
            return Plan()
        now, monotonic = self.clock.now(), self.clock.monotonic()
        if countdown is None or not countdown.counts(expiry):
            left = expiry.after - expiry.counted if expiry.volumes else time_left(expiry, now)
            countdown = _Countdown(expiry, monotonic, monotonic + left)
            if now - _deadline(expiry, now) > TOLERANCE:
                self.log.warning("an expiry has passed unseen, and is put off", extra={"stack": subject})
        countdown.expiry = expiry
        self._countdowns[subject] = countdown
        left, elapsed = countdown.due - monotonic, monotonic - countdown.began
        leased = self.board.leases.is_held(subject, monotonic)
        return decide(view, subject, expiry, now, left, elapsed, self._generation(), leased, self._rng)
