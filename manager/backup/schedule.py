"""Decides which backup or check is due and which manager runs it, and records how it ended. Pure."""

from msgspec.structs import replace

from cluster.api.backup import RunResult
from cluster.objects import Node
from cluster.objects.backup import (
    BACKUP,
    CANCELLED,
    CHECK,
    GAVE_WAY,
    MAX_LINES,
    BackupRun,
    Backups,
    VolumeBackup,
    was_stopped,
)
from cluster.seams import SECOND
from cluster.states import NodeState, Role
from cluster.system.wall_clock import is_doubtful
from cluster.validation.backup import schedule_of
from manager.store import View

RETRY_DELAYS = tuple(minutes * 60 * SECOND for minutes in (1, 5, 30, 120, 360))
"""The delays in ns before successive retries of a failed run. Further retries use the last delay."""
PARTIAL_RETRIES = 2
"""Maximum retries of a backup with warnings. Each attempt is stored, and takes room."""
MAX_LINE_LENGTH = 800
MAX_VOLUMES = 2000
_DATES_KEPT = 16
_RESULTS_KEPT = 5
"""The number of restore point results kept in the record. A deployment reads its own result at once."""
BROKEN_OFF = "it broke off, because its manager was stopped or lost"
AFTER_FAILURE = "after-failure"
"""A cause that is recorded for a stopped run if an earlier run had failed, and no run has succeeded since."""


def next_time(backups: Backups, kind: str) -> int:
    """Return when the next backup or check (`kind`) is due, by its schedule or as a retry.

    The result lies in the past if that run is overdue.
    """
    last = backups.last(kind)
    regular = schedule_of(backups.settings, kind).following(
        max(backups.since, last.started_at if last else 0)
    )
    if last is None or not last.failures:
        return regular
    failures = last.failures if last.error else _partial_failures(backups, last)
    if not last.error and failures > (0 if backups.damage else PARTIAL_RETRIES):
        return regular
    return min(regular, last.ended_at + RETRY_DELAYS[min(failures, len(RETRY_DELAYS)) - 1])


def _partial_failures(backups: Backups, last: BackupRun) -> int:
    """Return how many attempts count against the retry limit of `last`, a backup that ended with warnings.

    The result is the larger of two counts, but at least 1 and at most `last.failures`:

    - The backups stored since the parts that now fail were last saved. So a part that has only just begun to
      fail, as when its node restarts, gets its retries even if earlier runs were interrupted, or another part
      fails every night.
    - The backups stored since the last scheduled time. This count limits the retries of one scheduled backup.
    """
    if not backups.dates:
        return last.failures
    saved = [each.time for each in backups.volumes if each.key in last.causes]
    missed = sum(date > max([backups.complete_at, *saved]) for date in backups.dates)
    following = schedule_of(backups.settings, BACKUP).following
    stored = sum(following(date) == following(last.started_at) for date in backups.dates)
    return min(last.failures, max(missed, stored, 1))


def asking(backups: Backups, run: BackupRun) -> Backups:
    """Return `backups` with `run`, a full backup or a check, added to the queue.

    The queue stays unchanged if it already has a run of the same kind.
    """
    return backups if asked_run(backups, run.kind) else replace(backups, asked=(*backups.asked, run))


def asked_run(backups: Backups, kind: str) -> str:
    """Return the id of the queued full backup or check of this `kind`, or "" if none is queued."""
    return next((each.id for each in backups.asked if each.kind == kind and not each.stack), "")


def due(backups: Backups, now: int) -> BackupRun | None:
    """Return the run that should begin now, or None.

    The run has an id only if it was requested rather than scheduled.
    """
    if backups.paused or backups.running is not None:
        return None
    if backups.asked:
        return backups.asked[0]
    # The one that waits longest goes first, so that slow backups in a row don't put off checks for ever.
    time, kind = min((next_time(backups, kind), kind) for kind in (BACKUP, CHECK))
    return BackupRun(kind=kind) if time <= now else None


def can_run(view: View, node_id: str) -> bool:
    """Return whether a node is a manager that is not known to be down."""
    node = view.get(Node, node_id)
    return node is not None and node.role is Role.MANAGER and node.status.state is not NodeState.DOWN


def claimed(view: View, backups: Backups, node_id: str, leads: bool, new_id: str, now: int) -> Backups:
    """Return `backups` with the run that is due, if any, assigned to `node_id`, a manager that asks for work.

    Only the manager named in the settings gets runs, or the leader if none is named. `leads` says whether
    `node_id` is the leader, and `new_id` becomes the id of a scheduled run.

    First, the run that is recorded as active is ended as interrupted in two cases:

    - The run belongs to `node_id`. A manager asks for work only when it is idle.
    - `node_id` is the leader, and the run's node is down or no longer a manager.
    """
    running, pinned = backups.running, backups.settings.node_id
    if running is not None and (running.node_id == node_id or (leads and not can_run(view, running.node_id))):
        backups = _interrupted(backups, BROKEN_OFF, now)
    if not (node_id == pinned if pinned else leads) or (run := due(backups, now)) is None:
        return backups
    begun = replace(run, id=run.id or new_id, node_id=node_id, started_at=now)
    return replace(backups, running=begun, asked=backups.asked[1:])


def ended(backups: Backups, result: RunResult, now: int) -> Backups:
    """Return `backups` updated with the `result` of the running backup or check."""
    assert backups.running is not None
    if backups.running.stack:
        return _restore_point_ended(backups, backups.running, result, now)
    before = backups.last(backups.running.kind)
    again = (result.error or result.warnings) and not backups.running.cancelled
    result = _with_bounded_flaws(result)
    run = replace(
        backups.running,
        progress=None,
        ended_at=now,
        error=result.error[:MAX_LINE_LENGTH],
        warnings=_bounded(result.warnings),
        left_out=_bounded(result.left_out),
        failures=(before.failures if before else 0) + 1 if again else 0,
        damaged=result.damaged,
        quotes=_bounded(result.quotes[:MAX_LINES]),
        causes=_bounded(tuple(filter(None, (result.error_type, *result.failed)))),
    )
    if was_stopped(run.error) and before and (before.failures or AFTER_FAILURE in before.causes):
        run = replace(run, causes=(AFTER_FAILURE,))
    if run.kind == CHECK:
        damage = run.error if result.damaged or not run.error else backups.damage
        return replace(backups, running=None, last_check=run, damage=damage)
    backups = replace(backups, running=None, last_backup=run)
    if result.error:
        return backups
    volumes = {each.key: each for each in backups.volumes if each.key in result.failed}
    volumes |= {each.key: each for each in result.volumes}
    return replace(
        backups,
        stored_at=run.started_at,
        dates=(*backups.dates, run.started_at)[-_DATES_KEPT:],
        complete_at=run.started_at if result.complete else backups.complete_at,
        volumes=tuple(volumes.values())[:MAX_VOLUMES],
    )


def _with_bounded_flaws(result: RunResult) -> RunResult:
    """Return the result with the volumes' inconsistency texts shortened, so that the record stays small."""
    flawed = [each for each in result.volumes if each.inconsistent or each.near_limit]
    first = {each.key for each in flawed[:MAX_LINES]}

    def bounded(volume: VolumeBackup, reason: str) -> str:
        return reason[:MAX_LINE_LENGTH] if volume.key in first else reason and "see `shoal backup ls`"

    volumes = (
        replace(
            each, inconsistent=bounded(each, each.inconsistent), near_limit=bounded(each, each.near_limit)
        )
        for each in result.volumes
    )
    return replace(result, volumes=tuple(volumes))


def _restore_point_ended(backups: Backups, run: BackupRun, result: RunResult, now: int) -> Backups:
    """Return `backups` with the result of a restore point's backup added.

    The schedule and the results of full backups stay unchanged. A restore point counts as failed if it has
    warnings, or lacks a volume in `run.needs`.
    """
    lacking = sorted(set(run.needs) - {each.name for each in result.volumes})
    faults = result.warnings or [f"the backup does not include volume {name}" for name in lacking]
    error = (result.error or "; ".join(faults))[:MAX_LINE_LENGTH]
    over = replace(run, progress=None, needs=(), ended_at=now, error=error, left_out=_bounded(result.unsaved))
    return replace(backups, running=None, restore_points=(*backups.restore_points, over)[-_RESULTS_KEPT:])


def cancelled(view: View, backups: Backups, now: int) -> Backups:
    """Return `backups` with the queue emptied, and the active run marked as cancelled.

    Normally the run stays active until its manager has stopped it. The run is ended immediately if it was
    already cancelled once, or if its manager is down. The next backup then deletes the data that the
    cancelled run has stored.
    """
    backups = replace(backups, asked=())
    if (running := backups.running) is None:
        return backups
    told = replace(backups, running=replace(running, cancelled=True))
    patient = not running.cancelled and can_run(view, running.node_id)
    return told if patient else _interrupted(told, CANCELLED, now)


def before_restore(backups: Backups | None, now: int) -> Backups | None:
    """Return the record with any running backup ended, because that backup would store half-restored data."""
    if backups is None or backups.running is None or backups.running.kind != BACKUP:
        return backups
    return _interrupted(backups, CANCELLED if backups.running.cancelled else GAVE_WAY, now)


def _interrupted(backups: Backups, why: str, now: int) -> Backups:
    return replace(ended(backups, RunResult(error=why), now), broken_off_at=now)


def is_last_date_doubtful(backups: Backups, now: int) -> bool:
    """Return whether the clock may have been wrong at the last backup run.

    The result is True if the run's date is in the future, or is before the date of a backup that was made
    earlier. The date that the run originally got is used, even if `started_at` has been corrected since.
    """
    if (run := backups.last_backup) is None:
        return False
    date = backups.dates[-1] if backups.dates and not run.error else run.started_at
    return is_doubtful(date, backups.dates, now)


def last_backed_up(backups: Backups | None, name: str, hostname: str = "") -> int | None:
    """Return when the volume `name` was last backed up, or None.

    For a local volume, pass its node's `hostname`.
    """
    volumes = backups.volumes if backups else ()
    return next((each.time for each in volumes if (each.name, each.node) == (name, hostname)), None)


def after_restore(backups: Backups | None) -> Backups | None:
    """Return `backups` for a cluster that was just restored: paused, and with no run queued or active."""
    return backups and replace(backups, paused=True, asked=(), running=None)


def _bounded(lines: tuple[str, ...]) -> tuple[str, ...]:
    more = [f"and {len(lines) - MAX_LINES} more"] if len(lines) > MAX_LINES else []
    return (*(line[:MAX_LINE_LENGTH] for line in lines[:MAX_LINES]), *more)
