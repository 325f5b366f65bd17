"""These metrics describe scheduled backups. Only the leader tells them. Pure."""

from collections.abc import Iterator

from prometheus_client.metrics_core import Metric

from cluster.objects.backup import BACKUP, CHECK
from cluster.seams import SECOND
from cluster.telemetry.metrics import gauge
from manager.store import View


def backup_metrics(view: View) -> Iterator[Metric]:
    """Yield the time of the newest complete backup, and the failures in a row."""
    cluster = view.cluster()
    backups = [cluster.backups] if cluster and cluster.backups else []
    yield gauge(
        "shoal_backup_last_success_timestamp_seconds",
        "When the newest backup without a failed part began; 0 if there is none",
        [((), each.complete_at // SECOND) for each in backups],
        (),
    )
    runs = [(kind, each.last(kind)) for each in backups for kind in (BACKUP, CHECK)]
    yield gauge(
        "shoal_backup_failures",
        "Backups, or checks of them, that failed in a row",
        [((kind,), run.failures if run else 0) for kind, run in runs],
        ("kind",),
    )
