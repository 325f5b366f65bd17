"""These metrics say which jobs failed or missed their schedule. Only the leader tells them. Pure."""

from collections.abc import Iterator

from prometheus_client.metrics_core import Metric

from cluster.objects import Service
from cluster.telemetry.metrics import gauge
from manager.metrics.cluster_state import stack_of
from manager.orchestrator.jobs.job import is_job
from manager.orchestrator.jobs.job_outcome import present_run, problems
from manager.store import View

_LABELS = ("service", "stack")


def job_metrics(view: View, now: int) -> Iterator[Metric]:
    """Yield the metrics of all jobs. `now` by the wall clock, in ns."""
    jobs = [
        ((job.spec.name, stack_of(job.spec.labels)), problems(job, present_run(view, job), now))
        for job in view.all(Service)
        if is_job(job)
    ]
    yield gauge(
        "shoal_job_failed",
        "Whether a task of a job has failed, and no run has succeeded since",
        [(labels, state.failure is not None) for labels, state in jobs],
        _LABELS,
    )
    yield gauge(
        "shoal_job_missed",
        "Whether a job has missed a time of its schedule, and no run has succeeded since",
        [(labels, state.missed is not None) for labels, state in jobs],
        _LABELS,
    )
