"""Visitors use the site without a pause, while a monitor asks for the cluster's health."""

import threading
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from itertools import pairwise
from typing import NamedTuple

from tests.apps.real.traffic import Outcome, Traffic, Visits
from tests.machines.accidents.server import Server

_VISITS_A_SECOND = 1
_PAUSE_SECONDS = 8
_VALID_SECONDS = 20
"""A status holds until the next, but no longer than this: a command that hangs does not say "healthy"."""


class Verdict(NamedTuple):
    time: float
    status: str


class Watch(NamedTuple):
    """What visitors and monitor have seen so far. Times are the tests' own, not the machine's."""

    traffic: Traffic
    visits: Visits
    verdicts: list[Verdict]

    def outages(self, since: float) -> list[tuple[float, float]]:
        """Return the periods between one acknowledged write and the next."""
        answered = self.visits.having(Outcome.ANSWERED)
        ends = (each.answer.sent + each.answer.seconds for each in answered if each.request.method == "POST")
        return list(pairwise([since, *sorted(end for end in ends if end > since), time.time()]))

    def healthy_seconds(self, start: float, end: float) -> float:
        """Return for how much of a period the status was "healthy"."""
        return sum(
            max(0, min(end, following.time, verdict.time + _VALID_SECONDS) - max(start, verdict.time))
            for verdict, following in pairwise([*self.verdicts, Verdict(end, "")])
            if verdict.status == "healthy"
        )


@contextmanager
def watching(server: Server) -> Iterator[Watch]:
    """Send visitors and ask for the health while the block runs, also while the machine has no power."""
    traffic, ended = Traffic(server, _VISITS_A_SECOND), threading.Event()
    verdicts: list[Verdict] = []

    def monitor() -> None:
        while not ended.wait(_PAUSE_SECONDS):
            try:
                status = server.health()["Status"]
            except (AssertionError, OSError) as error:  # the machine has lost its power
                status = repr(error)
            verdicts.append(Verdict(time.time(), status))

    with traffic.flowing() as visits, ThreadPoolExecutor(1) as thread:
        monitoring = thread.submit(monitor)
        try:
            yield Watch(traffic, visits, verdicts)
        finally:
            ended.set()
            monitoring.result()
