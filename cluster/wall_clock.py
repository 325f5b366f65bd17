"""The wall clock may be wrong, and may have been wrong when a time was stored. These rules limit the harm.

1. A wait for a wall-clock time ends when the clock is set: `sleep_until`, `StepDetector`.
2. The stored time of a past event that lies in the future counts as the moment at which that was noticed.
   A stored deadline is no further away than its own duration: `is_future`, `PastTimes`.
"""

from collections.abc import Hashable

from cluster.seams import SECOND, Clock

CHECK_INTERVAL = 20 * SECOND
"""A wait reads the wall clock so often."""
MIN_STEP = 2 * SECOND
"""The wall clock was set if it has moved by more than this against the monotonic clock."""
MAX_SKEW = 60 * SECOND
"""A time that another node has stored may be so far ahead without counting as wrong."""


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

    def deadline(self, key: Hashable, at: int, duration: int, now: int) -> int:
        """Return when a deadline comes that was set `duration` ahead."""
        return self.past(key, at - duration, now) + duration

    def forget(self, key: Hashable) -> None:
        """Drop what is known of an event."""
        self._noticed.pop(key, None)
