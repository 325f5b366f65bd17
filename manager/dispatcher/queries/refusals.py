"""Tracks nodes whose certificate or its renewal was refused. They retry within half a minute."""

import logging
from collections.abc import Mapping

from cluster.seams import SECOND, Clock

log = logging.getLogger("shoal.dispatcher.refusals")

REPORTED_FOR = 90 * SECOND
"""A refusal is reported for this long after the node's last attempt."""


class Refusals:
    """This class keeps each node's latest refusal reason, by node id."""

    def __init__(self, clock: Clock) -> None:
        self._clock = clock
        self._last: dict[str, tuple[str, int]] = {}

    def note(self, node_id: str, reason: str) -> None:
        """Record that a node's certificate was just refused."""
        if node_id not in self.look():
            log.warning("a certificate was refused", extra={"node": node_id, "reason": reason})
        self._last[node_id] = reason, self._clock.monotonic()

    def forget(self, node_id: str) -> None:
        """Drop the refusal of a node that reconnected or was removed."""
        self._last.pop(node_id, None)

    def look(self) -> Mapping[str, str]:
        """Return the reasons of recent refusals, by node id."""
        now = self._clock.monotonic()
        return {node_id: reason for node_id, (reason, at) in self._last.items() if now - at < REPORTED_FOR}
