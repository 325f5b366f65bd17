"""Shoal's processes expose their metrics in Prometheus' text format, version 0.0.4."""

from collections.abc import Iterable, Sequence

from prometheus_client.exposition import generate_latest
from prometheus_client.metrics import disable_created_metrics
from prometheus_client.metrics_core import CounterMetricFamily, GaugeMetricFamily, Metric

CONTENT_TYPE = "text/plain; version=0.0.4; charset=utf-8"
Values = Iterable[tuple[Sequence[str], float]]
"""Each sample has the values of the labels, and the metric's value."""

disable_created_metrics()  # a line for each counter and histogram that says when it began


def gauge(name: str, meaning: str, values: Values, labels: Sequence[str] = ()) -> Metric:
    """Return a gauge: a metric that goes up and down."""
    return _with(GaugeMetricFamily(name, meaning, labels=labels), values)


def counter(name: str, meaning: str, values: Values, labels: Sequence[str] = ()) -> Metric:
    """Return a counter: a metric that only rises, or restarts at zero."""
    return _with(CounterMetricFamily(name, meaning, labels=labels), values)


def alone(value: float) -> Values:
    """Return the single sample of a metric without labels."""
    return (((), value),)


def text(metrics: Iterable[Metric]) -> bytes:
    """Encode metrics in Prometheus' text format."""
    return generate_latest(_Collected(metrics))


def _with(family: GaugeMetricFamily | CounterMetricFamily, values: Values) -> Metric:
    for labels, value in values:
        family.add_metric(labels, value)
    return family


class _Collected:
    """Metrics that were collected already."""

    def __init__(self, metrics: Iterable[Metric]) -> None:
        self._metrics = metrics

    def collect(self) -> Iterable[Metric]:
        return self._metrics
