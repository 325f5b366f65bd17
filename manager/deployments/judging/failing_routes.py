"""Decides from recent requests and probes whether a route is failing or hanging. Pure.

Such a route is reported to the user as the problem `route-errors`.
"""

from itertools import takewhile

from cluster.seams import SECOND
from manager.deployments.judging.routes import MIN_ERRORS
from manager.dispatcher.queries.answers import Answers
from manager.orchestrator.updates.request_errors import mostly_fail

_LATEST_REQUESTS, _MIN_ERRORS = 20, 5
_IN_A_ROW = 3
"""This many successful requests in a row show that a route has recovered.

The same number of errors in a row show that the route is failing, if they span at least `_BURST`.
"""
_BURST = 20 * SECOND


def route_failure(answers: Answers, released_at: int, now: int) -> str:
    """Return a phrase that says how a service's routes have failed since `released_at`, or "" if they work.

    The phrase continues a sentence about the route, as in "answers most requests with a server error (5xx)".
    """
    if _fails_visitors(answers, released_at) or _fails_probes(answers.since(released_at)):
        return "answers most requests with a server error (5xx)"
    if answers.stall.hangs(now, released_at):
        return "hangs: it answers neither its visitors nor Shoal's own GET requests"
    return ""


def _fails_visitors(answers: Answers, released_at: int) -> bool:
    if not answers.latest(_IN_A_ROW, heard_after=released_at).failed:
        return False
    requests = answers.latest(_LATEST_REQUESTS, heard_after=released_at)
    if requests.failed >= _MIN_ERRORS and mostly_fail(requests):
        return True
    newest_first = (count for count in reversed(answers.counts) if count.ended > released_at)
    streak = list(takewhile(lambda count: count.usage.failed == count.usage.visits, newest_first))
    errors = sum(count.usage.failed for count in streak)
    return errors >= _IN_A_ROW and streak[0].ended - streak[-1].began >= _BURST


def _fails_probes(answers: Answers) -> bool:
    """Return whether Shoal's latest probes of a route all got a 5xx, and no real client was served since."""
    probes = answers.probes[-MIN_ERRORS:]
    if len(probes) < MIN_ERRORS or any(status < 500 for _, status in probes):
        return False
    visits = answers.latest(_LATEST_REQUESTS, heard_after=probes[0][0])
    return not visits.served
