"""The leader remembers how each service's HTTP routes have answered lately.

It reads that from the nodes' usage samples, whoever has asked for them. Times are the leader's, in Unix ns.
"""

from collections.abc import Iterable, Iterator, Mapping
from http import HTTPStatus
from itertools import pairwise
from typing import NamedTuple

from cluster.protocol.usage import (
    MAX_ERROR_READINGS,
    NOT_SENT,
    ErrorReading,
    NodeUsage,
    RequestUsage,
    requests_between,
)
from cluster.seams import SECOND
from manager.dispatcher.queries.stalls import STALL_PROBE, Stall

REMEMBERED = 300 * SECOND
REDIRECTED = "#"
"""The key of a probe that follows a redirect is the first probe's key, this mark, and a number."""
_SAME_ROUND = 2 * SECOND
"""Counts that are this close are taken together, so that no single node speaks for a route."""
_ERROR_READ_WITHIN = 3 * SECOND
"""A node takes an error reading this soon after a 5xx."""
_MAX_ENTRIES = 200
_MAX_SPANS = 20
_TRIM_INTERVAL = 5 * SECOND


class Count(NamedTuple):
    """One node has routed these requests between two of its samples or error readings."""

    began: int
    ended: int
    usage: RequestUsage


class Answers(NamedTuple):
    """These are one service's answers, the oldest first. Each of `probes` is a time and an HTTP status."""

    counts: tuple[Count, ...] = ()
    probes: tuple[tuple[int, int], ...] = ()
    stall: Stall = Stall()
    redirected: bool = False
    """The last probe got its status after a redirect."""

    def since(self, time: int) -> "Answers":
        """Return the answers that were certainly given after a time."""
        return Answers(
            tuple(count for count in self.counts if count.began >= time),
            tuple(probe for probe in self.probes if probe[0] >= time),
            self.stall if self.stall.visited_at >= time else Stall(),
            self.redirected and any(at >= time for at, _ in self.probes),
        )

    def latest(self, visits: int, heard_after: int = 0) -> RequestUsage:
        """Sum up the newest counts, going back until they have this many visits."""
        total = RequestUsage()
        for count in reversed(self.counts):
            has_enough = total.visits >= visits and count.ended < self.counts[-1].ended - _SAME_ROUND
            if has_enough or count.ended <= heard_after:
                break
            total += RequestUsage(count.usage.requests, count.usage.failed, redirected=count.usage.redirected)
        return total


_NO_ANSWERS = Answers()
Spans = tuple[tuple[int, int], ...]
"""A node's latest counts have begun and ended at these times, whether they had requests or not."""


class Heard(NamedTuple):
    """The leader knows these `answers` by service id, and these `spans` of each node that can be asked."""

    answers: Mapping[str, Answers] = {}
    spans: Mapping[str, Spans] = {}

    def has_counted(self, node_ids: Iterable[str], since: int, duration: int) -> bool:
        """Return whether the counts that have arrived from each node cover a duration after a time."""
        return all(
            sum(ended - began for began, ended in self.spans[id] if began >= since) >= duration
            for id in node_ids
            if id in self.spans
        )


def _dated_counts(before: NodeUsage | None, usage: NodeUsage, service_id: str, now: int) -> Iterator[Count]:
    """Split the requests between two samples at the error readings, or old successes would hide errors."""

    def reading_of(sample: NodeUsage) -> ErrorReading:
        total = sample.requests.get(service_id, RequestUsage())
        return ErrorReading(sample.at, total.requests, total.failed, total.redirected)

    readings = (usage.error_readings or {}).get(service_id, ())
    complete_since = readings[0].at if len(readings) >= MAX_ERROR_READINGS else 0
    start = before.at if before else usage.at - REMEMBERED
    points = [reading_of(before)] if before else []
    points += (each for each in readings if start < each.at < usage.at)
    offset = now - usage.at
    for old, new in pairwise([*points, reading_of(usage)]):
        requests, failed, began = new.requests - old.requests, new.failed - old.failed, old.at
        redirected = max(0, min(new.redirected - old.redirected, requests - failed))
        counted = RequestUsage(requests, failed, redirected=redirected)
        if failed == counted.visits and old.at >= complete_since:
            began = max(began, new.at - _ERROR_READ_WITHIN)
        if requests > 0 and failed >= 0:  # otherwise the proxy may have begun anew
            yield Count(began + offset, new.at + offset, counted)


class AnswerLog:
    """The log has the answers by service id. Its values are immutable, as decisions may run in threads."""

    def __init__(self) -> None:
        self._answers: dict[str, Answers] = {}
        self._spans: dict[str, Spans] = {}
        self._trimmed_at = 0

    def add(self, node_id: str, before: NodeUsage | None, usage: NodeUsage, now: int) -> None:
        """Record what a node has counted since its sample `before`, and what its probes have got."""
        self.add_probes(usage, now)
        began = now - (usage.at - (before or usage).at)
        self._spans[node_id] = (*self._spans.get(node_id, ()), (began, now))[-_MAX_SPANS:]
        for service_id in usage.requests:
            known = self._answers.get(service_id, _NO_ANSWERS)
            counts, stall = known.counts, known.stall
            routed = requests_between(before or usage, usage, service_id)
            if usage.error_readings is not None and (before is None or routed.failed):
                dated = _dated_counts(before, usage, service_id, now)
                counts = tuple(sorted((*counts, *dated), key=lambda count: count.ended))
            elif routed.requests:
                counts += (Count(began, now, routed),)
            if routed.requests or routed.begun:
                stall = stall.after_requests(routed, now)
            if counts or stall.visited_at:
                self._answers[service_id] = known._replace(counts=counts[-_MAX_ENTRIES:], stall=stall)

    def add_probes(self, usage: NodeUsage, now: int) -> None:
        """Record only the probe results of a sample, for the services at which the probes began."""
        self._trim(now)
        for key, result in sorted((usage.probed or {}).items(), key=lambda each: each[1].sent_at):
            first_key, redirected, _ = key.partition(REDIRECTED)
            service_id, sent_at = first_key.removesuffix(STALL_PROBE), now - (usage.at - result.sent_at)
            known = self._answers.get(service_id, _NO_ANSWERS)
            if first_key.endswith(STALL_PROBE):
                known = known._replace(stall=known.stall.after_probe(sent_at, timed_out=result.timed_out))
            else:
                # A redirect that could not be followed is still the service's answer.
                status = HTTPStatus.FOUND.value if redirected and result.status == NOT_SENT else result.status
                probes = (*known.probes, (sent_at, status))[-_MAX_ENTRIES:]
                known = known._replace(probes=probes, redirected=bool(redirected))
            if known != _NO_ANSWERS:
                self._answers[service_id] = known

    def recent(self, now: int) -> Mapping[str, Answers]:
        """Return the answers of the last minutes."""
        self._trim(now)
        return dict(self._answers)

    def heard(self, node_ids: Iterable[str], now: int) -> Heard:
        """Return the answers of the last minutes, and which times these nodes have counted."""
        return Heard(self.recent(now), {id: self._spans.get(id, ()) for id in node_ids})

    def _trim(self, now: int) -> None:
        if now < self._trimmed_at:  # the clock was set back, so old answers would pass for new ones
            self._answers, self._spans = {}, {}
        elif now < self._trimmed_at + _TRIM_INTERVAL:
            return
        kept = ((id, answers.since(now - REMEMBERED)) for id, answers in self._answers.items())
        self._answers = {id: answers for id, answers in kept if answers != _NO_ANSWERS}
        self._spans = {id: spans for id, spans in self._spans.items() if spans[-1][1] > now - REMEMBERED}
        self._trimmed_at = now
