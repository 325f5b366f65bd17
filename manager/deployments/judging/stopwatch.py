"""A deployment's waits are timed by the monotonic clock: a wall clock that jumps must not fail a release."""

from collections.abc import Callable

from cluster.seams import Clock

Mark = tuple[int, ...]


class Stopwatch:
    """A stopwatch times the waits of one deployment. It is not stored, so each manager has its own."""

    def __init__(self, clock: Clock, time: Callable[[int], int] = int) -> None:
        """time: turns monotonic time into the time that counts."""
        self._clock, self._time = clock, time
        self._waits: dict[str, tuple[Mark, int]] = {}

    def elapsed(self, wait: str, progress: Mark = ()) -> int:
        """Return the ns since a wait was first asked about, or since its `progress` last set a record."""
        now = self._time(self._clock.monotonic())
        if wait not in self._waits or progress > self._waits[wait][0]:
            self._waits[wait] = progress, now
        return now - self._waits[wait][1]

    def stop(self, wait: str) -> None:
        """Forget a wait, so that it begins anew."""
        self._waits.pop(wait, None)
