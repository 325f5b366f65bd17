"""When a route's requests make it a problem, and what ends that."""

from collections import Counter

import pytest

from cluster.protocol.usage import NO_ANSWER, NodeUsage, ProbeResult, RequestUsage
from cluster.seams import SECOND
from manager.deployments.judging.failing_routes import route_failure
from manager.dispatcher.queries.answers import AnswerLog, Answers
from manager.dispatcher.queries.stalls import STALL_PROBE
from netplane.model import ABANDONED, BEGUN, Requested
from shoal.daemon.metrics.node import http_metrics
from worker.usage import ErrorHistory, by_service

SERVED, ERROR, OPEN, LEFT = (BEGUN, "2xx"), (BEGUN, "5xx"), (BEGUN,), (BEGUN, ABANDONED, "4xx")
REDIRECT = (BEGUN, "3xx")


class Site:
    """A node reports after each request. Probes get the status `probed`; None: they time out."""

    def __init__(self, probed: int | None = 200) -> None:
        self.probed, self.probes, self.answers = probed, 0, Answers()
        self._log, self._counts, self._sample = AnswerLog(), Counter[Requested](), NodeUsage(SECOND)
        self.visit(SERVED, 30)

    def visit(self, codes: tuple[str, ...], times: int, every: int = 1) -> str:
        for _ in range(times):
            before, now, probed = self._sample, self._sample.at + every * SECOND, {}
            self._counts.update(Requested("web", "web", code) for code in codes)
            if self.answers.stall.needs_probe(now):
                self.probes += 1
                probed["web" + STALL_PROBE] = ProbeResult(self.probed or NO_ANSWER, now, self.probed is None)
            self._sample = NodeUsage(now, requests=by_service(self._counts), probed=probed)
            self._log.add("host1", before, self._sample, now)
            self.answers = self._log.recent(now)["web"]
        return route_failure(self.answers, 0, self._sample.at)


@pytest.mark.parametrize("codes", [OPEN, LEFT])
def test_a_hang_lasts_until_a_visitor_is_served(codes):
    site = Site(probed=None)
    assert not site.visit(codes, 25)
    assert "hangs" in site.visit(codes, 10)
    assert not site.visit(SERVED, 1)


@pytest.mark.parametrize("redirects", [1, 2, 5])
def test_redirects_do_not_hide_a_failing_page(redirects):
    site = Site()
    assert "5xx" in site.visit(REDIRECT * redirects + ERROR, 15)
    assert not site.visit(REDIRECT * redirects + SERVED, 3)


def test_redirects_do_not_hide_a_hanging_page():
    assert "hangs" in Site(probed=None).visit(REDIRECT + OPEN, 35)


def test_a_route_that_only_redirects_neither_fails_nor_hangs():
    site = Site(probed=None)
    for _ in range(30):  # each request begins in one count and ends in the next
        assert not site.visit(OPEN, 1)
        assert not site.visit(("3xx",), 1)
    assert not site.visit(REDIRECT * 50 + ERROR, 30), "a link shortener may have a few errors"
    assert site.probes == 0
    assert site.visit(ERROR, 30)
    assert not site.visit(REDIRECT, 30)


def test_a_hang_ends_without_visitors():
    site = Site(probed=None)
    assert site.visit(OPEN, 4, every=15)
    site.probed = 200
    assert not site.visit((), 1)


@pytest.mark.parametrize("probed", [200, 426, 500, NO_ANSWER])
@pytest.mark.parametrize("codes", [OPEN, LEFT])
def test_long_requests_are_no_hang_while_the_server_reacts(codes, probed):
    site = Site(probed)
    assert not any(site.visit(codes, 1) for _ in range(100))
    assert site.probes == 5
    assert not site.answers.probes


def test_a_working_or_idle_site_is_not_probed():
    site = Site()
    site.visit((), 100)
    assert not site.probes


def test_successes_end_the_errors():
    site = Site()
    assert "5xx" in site.visit(ERROR, 45)
    assert not site.visit(SERVED, 3, every=6)


def test_three_errors_count_unless_they_are_a_burst():
    assert "5xx" in Site().visit(ERROR, 3, every=15)
    assert not Site().visit(ERROR, 3)


def first_look(seconds: list[tuple[int, int]], *, new_leader: bool = False, started: int = 0) -> str:
    """Judge two nodes by one sample each, after they had these successes and errors in each second."""
    history, log, total, now = ErrorHistory(), AnswerLog(), RequestUsage(), 0
    for served, failed in seconds:
        total, now = RequestUsage(total.requests + served + failed, total.failed + failed), now + SECOND
        history.record({"web": total}, now)
    sample = NodeUsage(now, requests={"web": total}, error_readings=history.recent(now))
    for node in ("host1", "host2"):
        log.add(node, None if new_leader else NodeUsage(0), sample, now)
    return route_failure(log.recent(now)["web"].since(started * SECOND), 0, now)


@pytest.mark.parametrize("new_leader", [False, True])
def test_earlier_successes_hide_no_errors_from_the_first_look(new_leader):
    assert "5xx" in first_look([(50, 0)] * 40 + [(0, 3)] * 10, new_leader=new_leader)


def test_the_first_look_reports_no_errors_that_are_over_or_rare():
    assert not first_look([(0, 50)] * 40 + [(1, 0)] * 5)
    assert not first_look([(50, 6)] * 50)


def test_the_first_look_counts_only_errors_of_the_present_tasks():
    burst = [(0, 0)] * 20 + [(0, 10)] + [(0, 0)] * 20
    assert "5xx" in first_look(burst, started=10)
    assert not first_look(burst, started=30)


def test_metrics_have_only_status_classes():
    assert not list(http_metrics({Requested("web", "web", code): 1 for code in (BEGUN, ABANDONED)}))
