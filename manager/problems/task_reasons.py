"""These sentences say why a service lacks tasks, or why a job's run has failed."""

from collections.abc import Mapping
from typing import NamedTuple

from cluster.objects import Service, Task
from cluster.values.task_output import quoted, with_quote
from manager.explain.formatting import many, place, sentence
from manager.explain.jobs import job_advice, job_reasons
from manager.explain.task import TaskExplanation
from manager.orchestrator.jobs.job_outcome import Problems, Run
from manager.rbac.task_secrets import WITHHELD
from manager.store import View


class Reason(NamedTuple):
    """`plain` is `text` without what tasks printed."""

    text: str
    plain: str
    advice: str


def of_tasks(first: TaskExplanation, count: int, lines: Mapping[str, str | None]) -> str:
    """Return the reason that holds back so many tasks, with what the first wrote last if it is in `lines`."""
    others = f" and {many(count - 1, 'other task')}" if count > 1 else ""
    reasons = [with_output(first.why[0], first.ended, lines)] if first.ended else first.why[:3]
    return sentence(f"task {place(first.task)}{others}: {'; '.join(reasons)}")


def of_job(view: View, service: Service, faults: Problems, lines: Mapping[str, str | None]) -> list[str]:
    """Return a sentence for a job's failed run, and one for its missed run."""
    why = job_reasons(view, service, faults)
    if faults.failure is not None:
        why[0] = with_output(why[0], view.get(Task, faults.failure.task_id), lines)
    return list(map(sentence, why))


def advice_for_job(view: View, service: Service, run: Run, faults: Problems) -> list[str]:
    """Return what to do about a job's failed and missed runs."""
    return list(map(sentence, job_advice(view, service, faults, runs=run.active is not None)))


def with_output(reason: str, task: Task | None, lines: Mapping[str, str | None]) -> str:
    """Add what a task printed last. `lines` has that by task id, or None if it is withheld; other tasks
    are not quoted."""
    if task is None or task.id not in lines:
        return reason
    if (line := lines[task.id]) is None:
        return with_quote(reason, WITHHELD)
    return with_quote(with_quote(reason, task.status.quote), line and quoted("it", line.encode()))
