"""These sentences say which run of a job failed or was missed, and what helps."""

from datetime import UTC, datetime

from cluster.extensions.cron import OVERLAP_LABEL, schedule
from cluster.objects import JobProblem, Service, Task
from cluster.seams import SECOND
from manager.explain.formatting import host, place
from manager.explain.runs import failure_advice, how_it_ended
from manager.orchestrator.jobs.job_outcome import FAILED, Problems, silent_hosts
from manager.store import View


def job_reasons(view: View, service: Service, faults: Problems) -> list[str]:
    """Return a sentence for each of a job's problems, the failure first."""
    reasons = []
    if (failure := faults.failure) is not None:
        reasons.append(f"the run at {_time(service, failure)} failed: {_cause(view, failure)}")
    if (missed := faults.missed) is not None:
        reasons.append(f"the run at {_time(service, missed)} was missed: {missed.cause}")
    return reasons


def job_advice(view: View, service: Service, faults: Problems, *, runs: bool) -> list[str]:
    """Return what to do about a job's problems. `runs`: a run is under way."""
    task = view.get(Task, faults.failure.task_id) if faults.failure is not None else None
    advice = [failure_advice(task)] if task is not None else []
    if any(each.overlap for each in faults if each is not None):
        advice.append(f"Schedule the job's runs further apart, or set the label {OVERLAP_LABEL}.")
    if any(faults) and not runs:
        hosts = ", ".join(silent_hosts(view, service))
        caution = (
            f"The job may still be running on {hosts}. When you are sure that it has stopped, "
            if hosts
            else ""
        )
        advice.append(f"{caution}`shoal service update --force {service.spec.name}` runs it again")
    return list(filter(None, advice))


def _cause(view: View, failure: JobProblem) -> str:
    task = view.get(Task, failure.task_id)
    if task is None or failure.overlap or task.status.state not in FAILED:
        return failure.cause
    name = f"task {place(task)}" if task.slot else f"its task on {host(view, task.node_id)}"
    return f"{name}: {how_it_ended(view, task)[0]}"


def _time(service: Service, problem: JobProblem) -> str:
    times = schedule(service.spec.labels)
    return f"{datetime.fromtimestamp(problem.at // SECOND, times.zone if times else UTC):%Y-%m-%d %H:%M %Z}"
