"""The overview picks from a service's explanation what is wrong, for the service's row."""

from collections.abc import Iterable, Iterator, Mapping
from typing import NamedTuple

from cluster.objects import Service
from manager.explain.formatting import sentence
from manager.explain.service import ServiceExplanation
from manager.explain.task import TaskExplanation
from manager.orchestrator.jobs.job_outcome import Problems, Run
from manager.problems.task_reasons import advice_for_job, of_job, of_tasks
from manager.store import View

_MAX_REASONS, _MAX_ADVICE = 4, 2


class Reasons(NamedTuple):
    """Reasons say why a service is not as its spec asks, and what to do."""

    why: tuple[str, ...] = ()
    advice: tuple[str, ...] = ()
    of_job: int = 0
    """So many of the first sentences tell of a job's failed or missed runs."""


def service_reasons(report: ServiceExplanation, lines: Mapping[str, str | None]) -> Reasons:
    """Return the causes in an explanation. `lines` has the last lines of ended tasks, by id; others are
    not quoted."""
    awaiting = [task for task in report.tasks if task.awaits]
    others = [task for task in report.tasks if not task.awaits]
    causes = [text for text in report.why if text not in report.background]
    why = [*_of_tasks(awaiting, lines), *causes, *_of_tasks(others, lines)][:_MAX_REASONS]
    return Reasons(tuple(map(sentence, why)), tuple(map(sentence, report.advice[:_MAX_ADVICE])))


def with_job_reasons(
    rest: Reasons, view: View, service: Service, run: Run, faults: Problems, lines: Mapping[str, str | None]
) -> Reasons:
    """Return a job's failed and missed runs before the `rest` of its reasons."""
    why, advice = of_job(view, service, faults, lines), advice_for_job(view, service, run, faults)
    return Reasons(
        (*why, *rest.why)[:_MAX_REASONS],
        tuple(dict.fromkeys((*advice, *rest.advice)))[:_MAX_ADVICE],
        len(why) + run.unplaced,  # the next sentence says why no node takes it
    )


def _of_tasks(tasks: Iterable[TaskExplanation], lines: Mapping[str, str | None]) -> Iterator[str]:
    """Yield each reason once, with one of the tasks that it holds back, and what that wrote last."""
    by_reason: dict[str, list[TaskExplanation]] = {}
    for task in tasks:
        if task.why:
            by_reason.setdefault(task.why[0], []).append(task)
    return (of_tasks(alike[0], len(alike), lines) for alike in by_reason.values())
