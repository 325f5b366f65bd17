"""These are the problems of scheduled backups. A cluster that has not set them up has none."""

from collections.abc import Iterator, Sequence
from functools import partial

from cluster.objects import ClusterImage, Node, ReplicatedVolume, Service
from cluster.objects.backup import BACKUP, BackupRun, Backups, ended_by, was_stopped
from cluster.objects.notifications import Told
from cluster.objects.restore import Restore
from cluster.seams import SECOND
from cluster.states import NodeState
from cluster.system.wall_clock import is_doubtful
from cluster.values.problem import AFTER_NODE_DOWN, Area, Kind, Level, Problem
from cluster.values.quantities import span
from manager.backup.schedule import AFTER_FAILURE, can_run, next_time
from manager.explain.formatting import host, sentence
from manager.problems.snapshot import Detector, Snapshot
from manager.restores.origins import WRITES
from manager.store import View

LATE = 15 * 60 * SECOND
"""How long a backup may be overdue, or a restore may report no progress, before it is a problem."""
TOO_LONG = 24 * 3600 * SECOND
_NAMED = 3
RESTORE_KEY = "backup/restore"
_PAUSED_FOR = 3600 * SECOND

_kind = partial(Kind, noun="backup", area=Area.DATA, level=Level.WARNING, admins_only=True)
RESTORE = _kind(
    "restore-unfinished",
    noun="restore",
    level=Level.CRITICAL,
    meaning="A restore or a database upgrade has stopped, or has reported no progress for 15 minutes. "
    "One that is making "
    "progress is listed as planned work. Services and volumes that wait for the restore are listed under "
    "this problem.",
    cure="Run `shoal restore status` to see the cause. Fix it, then run `shoal restore resume`.",
    ended="The restore of {subject} is no longer pending: it has finished or was abandoned.",
)
PAUSED = _kind(
    "backups-paused",
    meaning="Backups are paused because the cluster was restored from a backup. For the first hour after "
    "the restore, this problem has the severity `info`, and no notification is sent.",
    cure="Once the original cluster is permanently shut down, resume backups with `shoal backup setup`.",
    ended="Backups are resumed.",
)
OVERDUE = _kind(
    "backup-late",
    meaning="A backup is 15 minutes overdue or has been running for a day, or the manager that stores the "
    "backup folder is unavailable.",
    cure="Check `shoal backup status`, and the log of shoald on the manager that runs the backups.",
    ended="Backups are no longer delayed.",
)
FAILED = _kind(
    "backup-failed",
    meaning="The last backup failed or is incomplete. The problem is critical if nothing was stored. A "
    "backup that was cancelled, or interrupted by a restore, is listed as planned work for a day, unless "
    "the previous backup failed.",
    cure="Fix the cause, then run `shoal backup now`.",
    ended="A backup has succeeded.",
    hold=AFTER_NODE_DOWN,
    critical_from=1,
)
DAMAGED = _kind(
    "backup-damaged",
    level=Level.CRITICAL,
    meaning="A check found damage in the backup repository.",
    cure="Repair the repository with restic and run `shoal backup check`, or set up a new repository.",
    ended="A check of the backups has found no damage.",
    hold=0,
)
UNCHECKED = _kind(
    "backup-check-failed",
    meaning="The last check of the backups could not be finished.",
    cure="Fix the cause, then run `shoal backup check`.",
    ended="A check of the backups has passed.",
    hold=AFTER_NODE_DOWN,
)


def backup_notes(view: View, now: int) -> Iterator[str]:
    """Yield what a running backup or check is doing."""
    if (cluster := view.cluster()) and cluster.backups and cluster.backups.running:
        yield _running(view, cluster.backups.running, now)


def _running(view: View, run: BackupRun, now: int) -> str:
    text = f"a {run.kind} has run on {host(view, run.node_id)} for {span(now - run.started_at)}"
    if (at := run.progress) is None:
        return text
    number = f" (part {at.number} of {at.total})" if at.total else ""
    return f"{text}, and has spent the last {span(now - at.since)} on {at.part}{number}"


def is_held(view: View, service: Service) -> bool:
    """Return whether a service waits for a restore."""
    cluster = view.cluster()
    return bool(cluster and cluster.restore and service.spec.name in cluster.restore.held)


def is_held_as_planned(view: View, service: Service, now: int) -> bool:
    """Return whether a service waits for a restore that is making progress."""
    return is_held(view, service) and restore_goes_on(view, now)


def is_restored(view: View, volume: str) -> bool:
    """Return whether the unfinished restore writes the volume of this name."""
    cluster = view.cluster()
    steps = cluster.restore.steps if cluster and cluster.restore else ()
    return any(each.kind in WRITES and (each.target or each.name) == volume for each in steps)


def restore_goes_on(view: View, now: int) -> bool:
    """Tell whether a restore has not stopped. One whose command has died only shows by its silence.

    The record of the message about that is a write to the cluster too, and no sign of life.
    """
    cluster = view.cluster()
    if cluster is None or cluster.restore is None or cluster.restore.waits:
        return False
    told = (each for channel in cluster.channels if not channel.paused for each in channel.told)
    alarmed = any(each.key == RESTORE_KEY and not each.ended_at for each in told)
    return not alarmed and now - cluster.updated_at < LATE


def _problem(which: str, kind: Kind, text: str, advice: str = "") -> Problem:
    return Problem(f"backup/{which}", text, advice or kind.cure, kind=kind, subject="backups")


def backup_problems(view: View, now: int) -> Iterator[Problem]:
    """Yield the problems of backups that are late, incomplete or damaged, and of an unfinished restore."""
    if (cluster := view.cluster()) is None:
        return
    if (restore := cluster.restore) is not None:
        yield _of_restore(restore, goes_on=restore_goes_on(view, now))
    if (backups := cluster.backups) is None or (backups.paused and restore):
        return
    if backups.paused:
        advice = (
            "Once the data is restored and the original cluster is permanently shut down, resume backups "
            "with `shoal backup setup`."
        )
        text = "Backups are paused, because the cluster was restored."
        yield _problem("paused", PAUSED, text, advice).planned(_PAUSED_FOR)
        return
    if restore is None:
        yield from _not_running(view, backups, now)
    if backups.last_backup:
        yield from _of_last_backup(view, backups, backups.last_backup, now)
    if backups.damage:
        yield _problem(
            "damaged",
            DAMAGED,
            f"The backup repository is damaged: {backups.damage.rstrip('.')}. New backups may be damaged "
            "too, and old backups are no longer deleted.",
            "Run `restic check --read-data`, follow the repair steps that it prints, then run `shoal "
            "backup check`. Alternatively, run `shoal backup setup` with a new repository, and do not "
            "delete the damaged repository.",
        )
    elif (check := backups.last_check) and check.error:
        text = sentence(f"the check of the backups {ended_by(check.error)}")
        yield _of_error(_problem("check", UNCHECKED, text), backups, check)


def _of_restore(restore: Restore, *, goes_on: bool) -> Problem:
    state = f"is not finished: {restore.waits}" if restore.waits else "is not finished"
    if goes_on:
        state, advice = "is under way", "`shoal restore status` shows its progress."
    elif restore.awaits_nodes:
        advice = sentence(restore.next_step)
    else:
        advice = f"See `shoal restore status`. To continue it, run `{restore.resume_command}`."
    problem = _problem("restore", RESTORE, sentence(f"{restore.title} {state}"), advice)
    causes = tuple(each.name for each in restore.steps if each.failed and not each.done)
    return problem._replace(subject=restore.subject, expected=goes_on, causes=causes)


def _age_of_newest(backups: Backups, now: int) -> str:
    if not backups.stored_at:
        return "No backup has been stored since backups were set up."
    if is_doubtful(backups.stored_at, backups.dates, now):
        return "The age of the newest backup is uncertain because a clock was wrong."
    return f"The newest backup is {span(now - backups.stored_at)} old."


def _of_last_backup(view: View, backups: Backups, last: BackupRun, now: int) -> Iterator[Problem]:
    failed, again = partial(_problem, "failed", FAILED), "Run `shoal backup now`."
    if last.error:
        text = f"The last backup {ended_by(last.error).rstrip('.')}. {_age_of_newest(backups, now)}"
        yield _of_error(failed(text, FAILED.cure if last.failures else again), backups, last)._replace(
            severity=1
        )
    elif faults := last.warnings[(first := last.damaged) :]:
        more = f"; and {len(faults) - _NAMED} more" if faults[_NAMED:] else ""
        text, plain = (
            sentence(f"the last backup had errors: {'; '.join(warnings[first:][:_NAMED])}{more}")
            for warnings in (last.quoting_warnings, last.warnings)
        )
        problem = failed(text, "See `shoal backup status`, then run `shoal backup now`.")
        nodes = _lost_with(view, last.causes) if len(last.causes) == len(faults) else ()
        causes = tuple(key.partition("@")[0] for key in last.causes)  # an image's digest comes and goes
        yield problem._replace(plain=plain, since=last.ended_at, causes=causes, nodes=nodes)
    elif last.warnings and not backups.damage:
        yield failed("The last backup was made while the repository was damaged.", again)


def _of_error(problem: Problem, backups: Backups, run: BackupRun) -> Problem:
    problem = problem._replace(since=run.ended_at, causes=run.causes)
    if AFTER_FAILURE in run.causes:
        return problem._replace(text=f"{problem.text} The previous backup had failed.")
    if was_stopped(run.error):
        return problem.planned(TOO_LONG)
    broke_off = 0 < backups.broken_off_at == run.ended_at
    return problem._replace(causes=("broken-off",), nodes=(run.node_id,)) if broke_off else problem


def _lost_with(view: View, parts: Sequence[str]) -> tuple[str, ...]:
    """Return the down nodes that hold these failed parts, or nothing if some part is on no down node."""
    lost: dict[str, str] = {}
    for node in (each for each in view.all(Node) if each.status.state is NodeState.DOWN):
        own = [key for key in parts if key.split(" ")[::2] == ["local", node.display_name]]
        own += (f"replicated {each.id}" for each in view.all(ReplicatedVolume) if each.node_id == node.id)
        own += (f"dump:{task.service_name}" for task in view.tasks_on_node(node.id))
        own += (f"image {each.id}" for each in view.all(ClusterImage) if node.id in each.copies)
        lost |= dict.fromkeys(own, node.id)
    return tuple(sorted({lost[key] for key in parts})) if lost.keys() >= set(parts) else ()


def _not_running(view: View, backups: Backups, now: int) -> Iterator[Problem]:
    pinned, running, late = backups.settings.node_id, backups.running, partial(_problem, "late", OVERDUE)
    if pinned and not can_run(view, pinned):
        text = (
            f"Backups cannot run: the backup folder is on node {host(view, pinned)}, which is down or is "
            "not a manager."
        )
        advice = (
            "Make that node available as a manager again, or run `shoal backup setup REPOSITORY` on "
            "another manager."
        )
        yield late(text, advice)._replace(nodes=(pinned,), causes=("folder",))
    elif running is not None and now - running.started_at > TOO_LONG:
        text = sentence(_running(view, running, now))
        advice = "No new backup can start until this run ends. To stop it, run `shoal backup cancel`."
        yield late(text, advice)._replace(causes=("running",))
    elif running is None:
        runs = (backups.last_backup, backups.last_check, *backups.restore_points)
        free = max(run.ended_at if run else 0 for run in runs)
        if (delay := now - max(free, next_time(backups, BACKUP))) > LATE:
            where = host(view, pinned) if pinned else "the leader"
            text = f"A backup is overdue by {span(delay)}."
            if is_doubtful(backups.stored_at, backups.dates, now):
                text = f"A backup is due. {_age_of_newest(backups, now)}"
            yield late(text, f"See the log of shoald on {where}.")


def _hides(snapshot: Snapshot, told: Told) -> bool:
    """Return whether a pause, a restore or repository damage may be masking a reported problem."""
    cluster = snapshot.view.cluster()
    if cluster is None or (backups := cluster.backups) is None or told.kind == RESTORE.name:
        return False
    last = backups.last_backup
    return (
        backups.paused
        or (told.kind == OVERDUE.name and cluster.restore is not None)
        or (told.kind == UNCHECKED.name and bool(backups.damage))
        or (told.kind == FAILED.name and bool(last and last.warnings))
    )


def _outcome(snapshot: Snapshot, told: Told) -> str:
    cluster = snapshot.view.cluster()
    if told.kind == RESTORE.name and told.subject.startswith("service "):  # only upgrades have this subject
        return f"The upgrade of {told.subject} is no longer pending: it has finished or was taken back."
    if cluster is None or told.kind == RESTORE.name:
        return ""
    if (backups := cluster.backups) is None:
        return "Backups were switched off."
    if told.kind == FAILED.name and backups.last_backup is None:
        return "Backups were set up again. No backup has run since then."
    if told.kind in (DAMAGED.name, UNCHECKED.name) and backups.last_check is None:
        return "Backups were set up again. The repository has not been checked since then."
    if told.kind == DAMAGED.name and backups.last_check and backups.last_check.error:
        return "The backup repository is no longer marked as damaged, but its last check failed."
    return ""


DETECTOR = Detector(
    (RESTORE, PAUSED, OVERDUE, FAILED, DAMAGED, UNCHECKED),
    lambda at: backup_problems(at.view, at.now),
    _outcome,
    _hides,
)
