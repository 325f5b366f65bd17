"""The wall clock may be wrong, and may have been wrong when a time was stored. These rules limit the harm.

1. A wait for a wall-clock time ends when the clock is set: `sleep_until`, `StepDetector`.
2. The stored time of a past event that lies in the future counts as the moment at which that was noticed.
   A stored deadline is no further away than its own duration: `is_future`, `PastTimes`, `fitting_deadline`.
3. Nothing is deleted for an age that it may only seem to have: `AgeGuard`.
"""

import logging
from collections.abc import Hashable, Iterable

from cluster.seams import SECOND, Clock

log = logging.getLogger("shoal.clock")

CHECK_INTERVAL = 20 * SECOND
"""A wait reads the wall clock so often."""
MIN_STEP = 2 * SECOND
"""The wall clock was set if it has moved by more than this against the monotonic clock."""
MAX_SKEW = 60 * SECOND
"""A time that another node has stored may be so far ahead without counting as wrong."""
MAX_GAP = 2 * 3600 * SECOND
"""A reboot or an election explains that a deletion was overdue by so much when its owner started."""
GRACE = 6 * 3600 * SECOND
"""After a jump or a longer gap, deletion by age waits for so much running time."""


class StepDetector:
    """A detector notices that the wall clock was set, or that the machine was suspended."""

    def __init__(self, clock: Clock) -> None:
        self._clock = clock
        self._offset = clock.now() - clock.monotonic()

    def step(self) -> int:
        """Return by how many ns the clock was set forward since the last step, negative if back, or 0."""
        moved = self._clock.now() - self._clock.monotonic() - self._offset
        if abs(moved) <= MIN_STEP:
            return 0
        self._offset += moved
        return moved


async def sleep_until(clock: Clock, at: int) -> bool:
    """Sleep until a wall-clock time. Return False early if the clock is set: the caller then plans again."""
    detector = StepDetector(clock)
    while True:
        await clock.sleep(min(at - clock.now(), CHECK_INTERVAL))
        if detector.step():
            return False
        if clock.now() >= at:
            return True


def is_future(at: int, now: int) -> bool:
    """Return whether the time of a past event proves that a clock is wrong, or was."""
    return at > now + MAX_SKEW


def is_recent(at: int, now: int, duration: int) -> bool:
    """Return whether an event is younger than `duration`. A time in the future does not prove that."""
    return now - at < duration and not is_future(at, now)


def dates_after(at: int, dates: Iterable[int]) -> tuple[int, ...]:
    """Return those dates of earlier events that contradict an event's date."""
    return tuple(sorted({each for each in dates if is_future(each, at)}))


def is_doubtful(at: int, earlier: Iterable[int], now: int) -> bool:
    """Return whether an event's date lies in the future, or before a credible date of an earlier event."""
    return is_future(at, now) or any(not is_future(each, now) for each in dates_after(at, earlier))


def fitting_deadline(deadlines: Iterable[int], duration: int, now: int) -> int:
    """Return the latest of the deadlines that is no further away than its `duration`, or 0."""
    return max((at for at in deadlines if not is_future(at - duration, now)), default=0)


class PastTimes:
    """This corrects stored times that lie in the future, for an owner that does not rewrite them.

    `min(at, now)` would move on with the clock, so that nothing that is due some time after `at` ever came.
    """

    def __init__(self) -> None:
        self._noticed: dict[Hashable, tuple[int, int]] = {}

    def past(self, key: Hashable, at: int, now: int) -> int:
        """Return when the event of that key happened: at `at`, or when that was first seen to be future."""
        stored, noticed = self._noticed.pop(key, (at, at))
        corrected = noticed if stored == at else at
        if is_future(corrected, now):
            corrected = now
        if corrected != at:
            self._noticed[key] = at, corrected
        return corrected

    def forget(self, key: Hashable) -> None:
        """Drop what is known of an event."""
        self._noticed.pop(key, None)


class AgeGuard:
    """A guard holds back deletions by age for `GRACE` after the clock has jumped forward.

    A jump before the guard's start, which can't be told from a long time switched off, shows in a deletion
    that was long overdue by then. So does a time that was stored while the clock was behind.
    """

    def __init__(self, clock: Clock, what: str, first_pass: int = 60 * SECOND) -> None:
        """`what` names the things, in the plural. Within `first_pass` ns, the owner asks about all that was
        overdue at its start. Later ones may have been in use until now, and say nothing about the clock."""
        self._clock, self._what, self._first_pass = clock, what, first_pass
        self._detector = StepDetector(clock)
        self._started = self._held_until = self._announced_until = clock.monotonic()

    def watch_clock(self) -> None:
        """Notice a jump. Call this regularly, or a jump back and its correction would cancel out."""
        if self._detector.step() > MAX_SKEW:
            self._held_until = self._clock.monotonic() + GRACE

    def delay(self, due: int) -> int:
        """Return for how many ns to put off a deletion whose wall-clock time `due` has come, or 0."""
        self.watch_clock()
        monotonic = self._clock.monotonic()
        uptime = monotonic - self._started
        if uptime <= self._first_pass and self._clock.now() - due > uptime + MAX_GAP:
            self._held_until = max(self._held_until, self._started + GRACE)
        if self._held_until > max(monotonic, self._announced_until):
            self._announced_until = self._held_until
            log.warning("deletion by age is put off", extra={"reason": self.note()})
        return max(0, self._held_until - monotonic)

    def note(self) -> str:
        """Say what is held back now, or return ""."""
        if (left := self._announced_until - self._clock.monotonic()) <= 0:
            return ""
        hours = -(-left // (3600 * SECOND))
        return f"{self._what} are kept for another {hours} h: the clock has jumped, or Shoal was off for long"
