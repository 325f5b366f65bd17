"""Formats 1 to 3 stored only a sentence where today's objects have a field, and later ones keep such objects.

Their sentences also quote what tasks printed, which must not reach a notification. The wording here is frozen
as those versions wrote it: change nothing when a message of today is reworded.
"""

import re
from collections.abc import Mapping

from msgspec.structs import replace

from cluster.objects import Cluster, JobProblem, Service, Task
from cluster.objects.backup import BackupRun
from cluster.states import TaskReason
from manager.migrations.step import each
from manager.store import View

_TASK_MESSAGES = {
    r"^finished before it was healthy$": TaskReason.NEVER_HEALTHY,
    r"^its machine stops$": TaskReason.MACHINE_STOPS,
    r"^started with its memory": TaskReason.CONNECTIONS_LOST,
}
_TASK_ERRORS = {
    r"^task: non-zero exit \(\d+\)$": TaskReason.EXIT_CODE,
    r"^task: non-zero exit \(\d+\): out of memory$": TaskReason.OUT_OF_MEMORY,
    r"No such image": TaskReason.NO_IMAGE,
    r"is in use by": TaskReason.PORT_IN_USE,
}
_QUOTE = re.compile(r'; it wrote "|(?:exit code|exited with code) -?\d+(?P<colon>: )')
_HOOK_COMMAND = re.compile(r"(?<=: hook) .*?(?=: exit code -?\d+\.?$|$)", re.DOTALL)
_OVERLAPS = ("the run before it had not ended", "it had not ended when the next run was due, and was stopped")
_DAMAGED = "the repository is damaged, so this backup may be too, and none expires: see `shoal top`"


def without_output(message: str) -> str:
    """Return a message up to its first quote of a task's output. The rest goes too, since a program can print
    any end mark. So does a hook's command line, which may hold a password."""
    if mark := _QUOTE.search(message):
        message = message[: mark.start("colon") if mark["colon"] else mark.start()] + "."
    return _HOOK_COMMAND.sub("", message)


def _apart(message: str) -> tuple[str, str]:
    """Return a message without output, and the quote that has the rest."""
    if (plain := without_output(message)) == message:
        return message, ""
    plain = plain.removesuffix(".")
    return plain, message[_shared(plain, message) :].lstrip(";: ")


def _shared(plain: str, message: str) -> int:
    return next((at for at, character in enumerate(plain) if character != message[at]), len(plain))


def _reason(table: Mapping[str, TaskReason], text: str) -> str:
    return next((reason.value for pattern, reason in table.items() if re.search(pattern, text)), "")


def _task(_: View, task: Task) -> Task:
    status = task.status
    if not status.reason and (
        reason := _reason(_TASK_MESSAGES, status.message) or _reason(_TASK_ERRORS, status.error)
    ):
        status = replace(status, reason=reason)
    if path := not status.missing_path and status.error.partition("bind source path does not exist: ")[2]:
        status = replace(status, missing_path=path)
    if not status.quote:
        error, quote = _apart(status.error)
        status = replace(status, error=error, quote=quote)
    is_last = task.not_replaced or task.stopped_because.startswith("not replaced")
    return replace(task, status=status, not_replaced=is_last)


def _job_problem(problem: JobProblem | None) -> JobProblem | None:
    if problem is None:
        return None
    return replace(
        problem, cause=without_output(problem.cause), overlap=problem.overlap or problem.cause in _OVERLAPS
    )


def _service(_: View, service: Service) -> Service:
    if update := service.update_status:
        is_automatic = update.automatic or update.message.startswith("update rolled back")
        message, cause = without_output(update.message), without_output(update.cause)
        update = replace(update, automatic=is_automatic, message=message, cause=cause)
    if job := service.job_status:
        job = replace(job, failure=_job_problem(job.failure), missed=_job_problem(job.missed))
    return replace(service, update_status=update, job_status=job)


def _backup_run(run: BackupRun | None) -> BackupRun | None:
    if run is None:
        return None
    apart = [_apart(warning) for warning in run.warnings]
    if not run.quotes and any(quote for _, quote in apart):
        run = replace(
            run, warnings=tuple(plain for plain, _ in apart), quotes=tuple(quote for _, quote in apart)
        )
    return replace(run, error=without_output(run.error), damaged=run.damaged or _DAMAGED in run.warnings[:1])


def _cluster(_: View, cluster: Cluster) -> Cluster:
    if backups := cluster.backups:
        backups = replace(backups, last_backup=_backup_run(backups.last_backup))
    channels = tuple(
        channel
        if channel.include_output
        else replace(
            channel, told=tuple(replace(told, text=without_output(told.text)) for told in channel.told)
        )
        for channel in cluster.channels
    )
    return replace(cluster, backups=backups, channels=channels)


STEPS = (each(Task, _task), each(Service, _service), each(Cluster, _cluster))
