"""The overview picks from a service's explanation what is wrong, and lists it among its problems."""

from collections.abc import Collection, Iterable, Iterator, Mapping
from typing import NamedTuple

from cluster.objects import Service, Task
from cluster.values.task_output import quoted, with_quote
from manager.explain import ServiceExplanation, TaskExplanation
from manager.explain.formatting import many, place, sentence
from manager.explain.jobs import job_advice, job_reasons
from manager.orchestrator.jobs.job_outcome import Problems, Run
from manager.overview.problem import Problem, capped
from manager.overview.rows import ServiceRow
from manager.store import View

_MAX_REASONS, _MAX_ADVICE = 4, 2


class Reasons(NamedTuple):
    """Reasons say why a service is not as its spec asks, and what to do."""

    why: tuple[str, ...] = ()
    advice: tuple[str, ...] = ()
    of_job: int = 0
    """So many of the first sentences tell of a job's failed or missed runs."""
    plain: tuple[str, ...] = ()
    """This is `why` without what tasks printed."""


def service_reasons(report: ServiceExplanation, lines: Mapping[str, str]) -> Reasons:
    """Return the causes in an explanation. `lines` has the last lines of ended tasks, by id; others are
    not quoted."""
    awaiting = [task for task in report.tasks if task.awaits]
    others = [task for task in report.tasks if not task.awaits]
    causes = [text for text in report.why if text not in report.background]
    why = [*_of_tasks(awaiting, lines), *causes, *_of_tasks(others, lines)][:_MAX_REASONS]
    return Reasons(tuple(map(sentence, why)), tuple(map(sentence, report.advice[:_MAX_ADVICE])))


def with_job_reasons(
    rest: Reasons, view: View, service: Service, run: Run, faults: Problems, lines: Mapping[str, str]
) -> Reasons:
    """Return a job's failed and missed runs before the `rest` of its reasons."""
    why = job_reasons(view, service, faults)
    if faults.failure is not None:
        why[0] = _with_output(why[0], view.get(Task, faults.failure.task_id), lines)
    advice = map(sentence, job_advice(view, service, faults, runs=run.active is not None))
    return Reasons(
        (*map(sentence, why), *rest.why)[:_MAX_REASONS],
        tuple(dict.fromkeys((*advice, *rest.advice)))[:_MAX_ADVICE],
        len(why) + run.unplaced,  # the next sentence says why no node takes it
    )


def _with_output(reason: str, task: Task | None, lines: Mapping[str, str]) -> str:
    if task is None or task.id not in lines:
        return reason
    line = lines[task.id]
    return with_quote(with_quote(reason, task.status.quote), line and quoted("it", line.encode()))


def _of_tasks(tasks: Iterable[TaskExplanation], lines: Mapping[str, str]) -> Iterator[str]:
    """Yield each reason once, with one of the tasks that it holds back, and what that wrote last."""
    by_reason: dict[str, list[TaskExplanation]] = {}
    for task in tasks:
        if task.why:
            by_reason.setdefault(task.why[0], []).append(task)
    for alike in by_reason.values():
        first = alike[0]
        others = f" and {many(len(alike) - 1, 'other task')}" if len(alike) > 1 else ""
        reasons = [_with_output(first.why[0], first.ended, lines)] if first.ended else first.why[:3]
        yield f"task {place(first.task)}{others}: {'; '.join(reasons)}"


def severity(running: int, desired: int, *, closed: bool) -> int:
    """Count what holds: tasks are missing, most are, all are, and requests don't reach it (`closed`)."""
    return sum((running < desired, 2 * running < desired, running == 0 < desired, closed))


def service_problems(
    services: Iterable[ServiceRow],
    reasons: Mapping[str, Reasons],
    degraded: Mapping[str, int],
    starting: Collection[str],
) -> list[Problem]:
    """Describe the services in trouble. `degraded` has their severities, and `starting` those whose new tasks
    only need time; both by id."""
    listed, unexplained = [], []
    for service in services:
        key, state = (
            f"service/{service.id}",
            f"Service {service.name}: {service.running} of {service.desired} run.",
        )
        advice = service.advice[0] if service.advice else f"`shoal service explain {service.name}` says more."
        expected, rank = service.id in starting, degraded.get(service.id, 0)
        own = reasons.get(service.id, Reasons())
        lead, count = (f"Job {service.name}:", own.of_job) if own.of_job else (state, 1)
        text, plain = (" ".join((lead, *why[:count])) for why in (service.why, own.plain))
        if own.of_job:
            listed.append(Problem(key, text, advice, plain=plain))
        elif service.why:
            listed.append(Problem(key, text, advice, expected=expected, severity=rank, plain=plain))
        elif service.id in degraded and service.id not in reasons:
            unexplained.append(Problem(key, state, advice, expected=expected, severity=rank))
    return listed + capped(
        unexplained,
        0,
        lambda more: f"The same may hold for {many(more, 'more service')}: `shoal service ls`.",
    )
