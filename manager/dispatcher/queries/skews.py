"""The leader notes the nodes whose clocks differ from its own."""

from collections.abc import Mapping

from cluster.seams import SECOND, Clock
from cluster.system.wall_clock import MAX_SKEW

KEPT_FOR = 90 * SECOND
"""A reading counts for so long: several heartbeats, or reports of a node without a session."""


class Skews:
    """Readings are kept against the monotonic clock, so a skew ends at once if the leader's clock is set."""

    def __init__(self, clock: Clock) -> None:
        self._clock = clock
        self._readings: dict[str, tuple[int, int]] = {}

    def note(self, node_id: str, time: int) -> None:
        """Record what a node's clock shows now; 0 says nothing."""
        if time and abs(time - self._clock.now()) > MAX_SKEW:
            self._readings[node_id] = time, self._clock.monotonic()
        else:
            self._readings.pop(node_id, None)

    def look(self) -> Mapping[str, int]:
        """Return by how many ns each differing clock is ahead of this one, by node id."""
        now, monotonic = self._clock.now(), self._clock.monotonic()
        self._readings = {id: each for id, each in self._readings.items() if monotonic - each[1] < KEPT_FOR}
        skews = {id: time + monotonic - at - now for id, (time, at) in self._readings.items()}
        return {id: skew for id, skew in skews.items() if abs(skew) > MAX_SKEW}
