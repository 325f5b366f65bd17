"""The leader notices routes at which requests arrive and none is served. Pure.

By a proxy's counts, a hang looks like websockets, streams or long polls. So a stall is only the reason to
send a probe, and the route hangs if that gets no answer either. Times are the leader's, in Unix ns.
"""

from typing import NamedTuple

from cluster.protocol.usage import RequestUsage
from cluster.seams import SECOND

STALL_PROBE = "/stall"
"""A stall's probe goes by the service's id with this suffix, so that it is no evidence for a deployment."""
_MIN_REQUESTS = 3
_PROBE_AFTER, _PROBE_PAUSE, _HANGS_AFTER = 4 * SECOND, 20 * SECOND, 30 * SECOND


class Stall(NamedTuple):
    """A service has left so many `requests` open or abandoned, and has served none `since` a time."""

    since: int = 0
    requests: int = 0
    visited_at: int = 0
    next_probe: int = 0
    timed_out_at: int = 0
    """The latest probe was sent at this time, and has timed out."""

    def after_requests(self, usage: RequestUsage, now: int) -> "Stall":
        """Return the stall after a node's count. A redirect does not wait, but its target may hang."""
        served = max(0, usage.served - usage.abandoned)
        # This is negative if a redirected request began in an earlier count.
        unanswered = max(0, usage.begun - usage.failed - served) - usage.redirected
        if served or not self.requests or self.requests + unanswered <= 0:
            return Stall(now, max(0, unanswered), now, max(self.next_probe, now + _PROBE_AFTER))
        return self._replace(requests=self.requests + unanswered, visited_at=now)

    def after_probe(self, sent_at: int, *, timed_out: bool) -> "Stall":
        """Return the stall after a probe's result."""
        if sent_at < self.since or self.requests < _MIN_REQUESTS:
            return self
        if timed_out:
            return self._replace(timed_out_at=sent_at)
        return Stall(visited_at=self.visited_at, next_probe=sent_at + _PROBE_PAUSE)

    def needs_probe(self, now: int) -> bool:
        """Return whether a probe is to tell if the service still answers, or does so again."""
        return self.requests >= _MIN_REQUESTS and now >= self.next_probe

    def hangs(self, now: int, probed_after: int = 0) -> bool:
        """Return whether neither visitors nor a probe have had an answer for long."""
        return self.timed_out_at > probed_after and now - self.since >= _HANGS_AFTER
