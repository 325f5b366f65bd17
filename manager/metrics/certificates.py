"""These metrics describe the certificates of the HTTP ingress. Only the leader tells them. Pure."""

from collections.abc import Iterator

from prometheus_client.metrics_core import Metric

from cluster.objects import Service
from cluster.seams import SECOND
from cluster.telemetry.metrics import gauge
from manager.certificate_status import statuses
from manager.store import View

_LABELS = ("host", "secret")


def certificate_metrics(view: View) -> Iterator[Metric]:
    """Yield the life of each host name's certificate, and the failed attempts to get one."""
    by_key = {(each.host, each.secret): each for each in statuses(view, view.all(Service))}
    lives = [(labels, each.validity) for labels, each in by_key.items() if each.validity]
    yield gauge(
        "shoal_http_certificate_start_timestamp_seconds",
        "When the certificate of a host name became valid",
        [(labels, life.begin // SECOND) for labels, life in lives],
        _LABELS,
    )
    yield gauge(
        "shoal_http_certificate_expiry_timestamp_seconds",
        "When the certificate of a host name expires",
        [(labels, life.end // SECOND) for labels, life in lives],
        _LABELS,
    )
    yield gauge(
        "shoal_http_certificate_failures",
        "Failed ACME attempts in a row for a host name",
        [(labels, each.record.failures) for labels, each in by_key.items() if each.acme],
        _LABELS,
    )
