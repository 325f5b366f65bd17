"""Routes are still probed after their release, as a proxy's counts can't tell a hang from a long poll. Pure.

Only routes whose probe got an answer during the release are asked, so one that always waits raises no alarm.
"""

from collections.abc import Sequence

from cluster.extensions.autoscaling import scaling
from cluster.objects import Deployment
from cluster.objects.deployment import DeploymentStatus
from cluster.seams import SECOND
from manager.deployments.judging.routes import (
    MIN_ERRORS,
    Traffic,
    fault_of_probes,
    is_bad_status,
    is_judged,
    request_probe,
)
from manager.deployments.releases import services_of
from manager.dispatcher.queries.answers import Answers
from manager.store import View

_SHORT_INTERVAL = 10 * SECOND
"""Routes are looked at this often while a release is new, or a probe has ended badly."""
_LONG_INTERVAL = 60 * SECOND
_APPLIED = (DeploymentStatus.DEPLOYED, DeploymentStatus.CRASHING)


def keep_probing(view: View, releases: Sequence[Deployment], traffic: Traffic, *, is_new: bool) -> None:
    """Ask for the counts and probes of a stack that has no active deployment."""
    expected = expected_to_answer(view, releases)
    for service_id in expected:
        request_probe(view, service_id, traffic)
    latest = [
        probe for id in traffic.probes for probe in traffic.heard.answers.get(id, Answers()).probes[-1:]
    ]
    if (is_new and releases[0].routes) or any(is_bad_status(status) for _, status in latest):
        traffic.next_look = _SHORT_INTERVAL
    elif expected:
        traffic.next_look = _LONG_INTERVAL


def lasting_fault(answers: Answers) -> str:
    """Return what a service's latest probes prove, by the rule that judges a release; "" if nothing."""
    if not (probes := answers.probes[-MIN_ERRORS:]):
        return ""
    first_sent_at, _ = probes[0]
    fault = fault_of_probes([status for _, status in probes], answers.since(first_sent_at))
    return fault.text if fault and fault.is_proven else ""


def expected_to_answer(view: View, releases: Sequence[Deployment]) -> tuple[str, ...]:
    """Return the ids of the services that are still probed, from a stack's history."""
    judged = next((each for each in releases if each.status in _APPLIED and each.routes), None)
    if judged is None or not releases[0].safe:
        return ()
    # A probed page may call a service that scales to zero, which would then never sleep.
    services = services_of(view, judged.stack)
    if any(settings and not settings.least for settings in (scaling(each.spec) for each in services)):
        return ()
    return tuple(each.id for each in services if each.id in judged.answered and is_judged(each.spec))
