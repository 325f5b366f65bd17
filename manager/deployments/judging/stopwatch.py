"""Times a deployment's waits by the monotonic clock, so that wall-clock jumps cannot fail a release."""

from collections.abc import Callable

from cluster.seams import Clock

Mark = tuple[int, ...]


class Stopwatch:
    """A set of named timers for one deployment.

    The timers are only in memory, so they start from zero after a change of leader.
    """

    def __init__(self, clock: Clock, time: Callable[[int], int] = int) -> None:
        """Create a stopwatch that reads the monotonic time from `clock`.

        The function `time` converts each reading, and by default leaves it unchanged. Pass `ClusterTime.at`
        to make the timers leave out the periods in which the cluster was off.
        """
        self._clock, self._time = clock, time
        self._waits: dict[str, tuple[Mark, int]] = {}

    def elapsed(self, wait: str, progress: Mark = ()) -> int:
        """Return the ns on the timer named `wait`, which starts at the first call.

        The timer restarts whenever `progress` is greater than every value passed before.
        """
        now = self._time(self._clock.monotonic())
        if wait not in self._waits or progress > self._waits[wait][0]:
            self._waits[wait] = progress, now
        return now - self._waits[wait][1]

    def stop(self, wait: str) -> None:
        """Discard the timer named `wait`, so that the next call of `elapsed` starts it from zero."""
        self._waits.pop(wait, None)
