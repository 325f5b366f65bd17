"""/shoal/backup has the settings and results of scheduled backups. A manager's shoald runs them."""

from collections.abc import Callable

import msgspec
from aiohttp import web
from msgspec.structs import replace

from cluster.api.backup import Claim, RunRequest, RunResult
from cluster.api.documented import documented
from cluster.api.request import body
from cluster.engine_json import Json
from cluster.errors import Conflict, FailedPrecondition, NotFound
from cluster.ids import new_id
from cluster.objects import Service
from cluster.objects.ancestry import Ancestry
from cluster.objects.backup import (
    BACKUP,
    CHECK,
    ID_LENGTH,
    NOT_SET_UP,
    BackupProgress,
    BackupRun,
    Backups,
    BackupSettings,
    VolumeBackup,
)
from cluster.rbac import UserRole
from cluster.validation.backup import check_settings
from cluster.values.timestamps import rfc3339
from cluster.volumes.replicated import DRIVER
from manager.api.access import ACCESS, cluster_of
from manager.api.answer import answer
from manager.api.caller import caller, writes
from manager.api.reads import read, seen
from manager.backup.schedule import (
    asked_run,
    asking,
    can_run,
    cancelled,
    claimed,
    due,
    ended,
    is_last_date_doubtful,
    last_backed_up,
    next_time,
)
from manager.data.copies import last_backup_of
from manager.explain.formatting import host
from manager.notifications.pausing import resume
from manager.problems.backup_data import rival_problem
from manager.problems.backups import restore_goes_on
from manager.replicated_volumes.survey import survey
from manager.restores.progress import is_due
from manager.store import Transaction, View

_RESTORING = "a restore or a database upgrade is not finished: see `shoal restore status`"


@documented(returns=Json)
async def inspect_backups(request: web.Request) -> web.Response:
    """Show the settings of backups, without passphrase and credentials, and the latest results.

    `Rival` is a backup of this cluster that other managers have made, or null.
    """
    view = (await read(request)).view
    backups = _set_up(cluster_of(view).backups)
    settings, keep = backups.settings, backups.settings.keep
    return answer(
        {
            "Repository": settings.store.repository,
            "Node": host(view, settings.node_id) if settings.node_id else "",
            "Schedule": settings.schedule,
            "CheckSchedule": settings.check_schedule,
            "Timezone": settings.timezone,
            "Keep": {"Last": keep.last, "Daily": keep.daily, "Weekly": keep.weekly, "Monthly": keep.monthly},
            "Expiry": not settings.keeps_all,
            "PartTimeout": settings.limits.timeout,
            "DumpTimeout": settings.limits.dump_timeout,
            "DumpSize": settings.limits.dump_size,
            "Paused": backups.paused,
            "Damage": backups.damage,
            "NextBackupAt": None if backups.paused else rfc3339(next_time(backups, BACKUP)),
            "NextCheckAt": None if backups.paused else rfc3339(next_time(backups, CHECK)),
            "Waiting": [_shown(view, run) for run in backups.asked],
            "Running": _shown(view, backups.running),
            "LastBackup": _shown(view, backups.last_backup),
            "LastBackupTimeDoubtful": is_last_date_doubtful(backups, request.app[ACCESS].clock.now()),
            "LastCheck": _shown(view, backups.last_check),
            "RestorePoints": [_shown(view, run) for run in backups.restore_points],
            "Volumes": [_volume(each) for each in backups.volumes],
            "Rival": _rival(view, cluster_of(view).ancestry),
        }
    )


@documented(status=204)
async def remove_settings(request: web.Request) -> web.Response:
    """Stop making backups, and forget the passphrase and credentials. The repository stays as it is."""

    def remove(view: View, backups: Backups | None) -> None:
        _set_up(backups)
        if _restoring(view):  # it may need the passphrase to resume
            raise Conflict(_RESTORING)

    await _change(request, remove)
    return web.Response(status=204)


@documented(body=RunRequest, returns=Json, status=202)
async def ask_for_run(request: web.Request) -> web.Response:
    """Ask for a backup or a check, and return its `ID`. `GET /shoal/backup` shows how it goes."""
    run = BackupRun(id=_new_id(request), kind=(await body(request, RunRequest)).kind)

    def ask(view: View, current: Backups | None) -> Backups:
        backups = _set_up(current)
        if _awaits_restore(view, request.app[ACCESS].clock.now()):
            raise Conflict(_RESTORING)
        if backups.paused:
            raise Conflict(
                "backups are paused because the cluster was restored. To resume them, run `shoal backup "
                "setup`"
            )
        if (pinned := backups.settings.node_id) and not can_run(view, pinned):
            raise FailedPrecondition(
                f"the backups' folder is on {host(view, pinned)}, which is down or is not a manager"
            )
        return asking(backups, run)

    return answer({"ID": asked_run(_set_up(await _change(request, ask)), run.kind)}, 202)


@documented(returns=Json)
async def cancel_runs(request: web.Request) -> web.Response:
    """Cancel the running backup or check, and those that wait. Returns their `IDs`.

    A backup is shown as running until it has removed what it stored. A second request does not wait for that.
    """
    ids: list[str] = []

    def cancel(view: View, current: Backups | None) -> Backups:
        backups = _set_up(current)
        ids[:] = [run.id for run in (backups.running, *backups.asked) if run]
        return cancelled(view, backups, request.app[ACCESS].clock.now())

    await _change(request, cancel)
    return answer({"IDs": ids})


async def note_progress(request: web.Request) -> web.Response:
    """Record what a run works on, unless it was given up meanwhile."""
    progress = await body(request, BackupProgress)

    def note(view: View, backups: Backups | None) -> Backups | None:
        running = backups.running if backups else None
        if backups and running and running.id == request.match_info["id"]:
            return replace(backups, running=replace(running, progress=progress))
        return backups

    await _change(request, note)
    return web.Response(status=204)


async def set_settings(request: web.Request) -> web.Response:
    """Store settings whose repository shoald has opened. Another repository starts without results.

    This says that a restored cluster is no trial, so its notification channels resume too.
    """
    settings, now = await body(request, BackupSettings), request.app[ACCESS].clock.now()
    check_settings(settings)

    def store(tx: Transaction, old: Backups | None) -> Backups:
        resume(tx, {each.name for each in cluster_of(tx).channels})
        if old is None or old.settings.repository_id != settings.repository_id:
            old = Backups()
            if (cluster := cluster_of(tx)).ancestry.rival:  # the next run looks into this repository
                tx.update(replace(cluster, ancestry=replace(cluster.ancestry, rival=None)))
        return replace(old, settings=settings, since=now, paused=False)

    await _change(request, store)
    return web.Response(status=204)


async def claim_run(request: web.Request) -> web.Response:
    """Give a manager's idle shoald the run that is due, or null."""
    access, node_id, id = request.app[ACCESS], (await body(request, Claim)).node_id, _new_id(request)
    leads, now = node_id == access.node_id, access.clock.now()

    def claim(view: View, old: Backups | None) -> Backups | None:
        if old is None or _awaits_restore(view, now):
            return old
        return claimed(view, old, node_id, leads, id, now)

    backups = await _change(request, claim)
    return answer(
        backups.running if backups and backups.running and backups.running.node_id == node_id else None
    )


async def end_run(request: web.Request) -> web.Response:
    """Record a run's result, unless the run was given up meanwhile."""
    result, now = await body(request, RunResult), request.app[ACCESS].clock.now()

    def end(view: View, backups: Backups | None) -> Backups | None:
        if backups and backups.running and backups.running.id == request.match_info["id"]:
            return ended(backups, result, now)
        return backups

    await _change(request, end)
    return web.Response(status=204)


async def has_work(request: web.Request) -> web.Response:
    """GET /internal/backup/due tells an idle shoald, from this manager's own state, whether to claim.

    The answer is true for a backup or a check, and "restore" for a restore.
    """
    access = request.app[ACCESS]
    view, now = access.store.view(), access.clock.now()
    if is_due(view, access.node_id, leads=access.leading()):
        return answer("restore")
    cluster = view.cluster()
    if cluster is None or (backups := cluster.backups) is None or not (backups.running or due(backups, now)):
        return answer(False)
    if _awaits_restore(view, now):
        return answer(False)
    return answer(claimed(view, backups, access.node_id, access.leading(), "", now) is not backups)


async def own_record(request: web.Request) -> web.Response:
    """GET /internal/backup gives this manager's shoald the confirmed record with its secrets, or null."""
    return answer(cluster_of(await request.app[ACCESS].confirmed()).backups)


async def _change(
    request: web.Request, change: Callable[[Transaction, Backups | None], Backups | None]
) -> Backups | None:
    caller(request).require(UserRole.ADMIN)

    def write(tx: Transaction) -> Backups | None:
        before = cluster_of(tx).backups
        if (backups := change(tx, before)) != before:
            tx.update(replace(cluster_of(tx), backups=backups))
        return backups

    return await writes(request).update_retrying(write)


def _new_id(request: web.Request) -> str:
    return new_id(request.app[ACCESS].rng)[:ID_LENGTH]


def _set_up(backups: Backups | None) -> Backups:
    if backups is None:
        raise NotFound(NOT_SET_UP)
    return backups


def _shown(view: View, run: BackupRun | None) -> Json | None:
    if run is None:
        return None
    return {
        "ID": run.id,
        "Kind": run.kind,
        "Stack": run.stack,
        "Node": host(view, run.node_id) if run.node_id else "",
        "StartedAt": rfc3339(run.started_at) if run.started_at else None,
        "EndedAt": rfc3339(run.ended_at) if run.ended_at else None,
        "Error": run.error,
        "Warnings": run.quoting_warnings,
        "LeftOut": run.left_out,
        "Cancelled": run.cancelled,
        "Progress": run.progress and _progress(run.progress),
    }


def _volume(volume: VolumeBackup) -> Json:
    shown = {"Name": volume.name, "Node": volume.node, "Time": rfc3339(volume.time)}
    return shown | {"Inconsistent": volume.inconsistent, "NearLimit": volume.near_limit}


def _rival(view: View, ancestry: Ancestry) -> Json | None:
    if (rival := ancestry.rival) is None:
        return None
    shown = {"ID": rival.backup, "Node": rival.node, "Time": rfc3339(rival.time)}
    return shown | {"TakesPrecedence": ancestry.stale, "Message": str(rival_problem(view, ancestry, rival))}


def _progress(progress: BackupProgress) -> Json:
    shown = {"Part": progress.part, "Since": rfc3339(progress.since), "Size": progress.size}
    return shown | {"Number": progress.number, "Total": progress.total}


def _restoring(view: View) -> bool:
    return (cluster := view.cluster()) is not None and cluster.restore is not None


def _awaits_restore(view: View, now: int) -> bool:
    """Return whether runs wait for a restore: a backup would lack data, and might expire the one in use.

    A copy into another stack that has stopped must not cost production its backups.
    """
    restore = cluster.restore if (cluster := view.cluster()) else None
    return restore is not None and (not restore.source or restore_goes_on(view, now))


class VolumeRow(msgspec.Struct, frozen=True, kw_only=True, rename="pascal"):
    """This row describes a volume. `last_backup`: null if it has none. `left_out`: why backups skip it."""

    name: str
    node: str
    replicated: bool
    services: tuple[str, ...]
    last_backup: str | None
    left_out: str
    stack: str = ""


@documented(returns=list[VolumeRow])
async def list_volumes(request: web.Request) -> web.Response:
    """List the volumes that services use or have used, each with the time of its last backup, if any."""
    view, stacks = (await read(request)).view, caller(request).stacks
    backups = cluster_of(view).backups
    visible = {each.spec.name for each in seen(request, view).all(Service)}
    rows = []
    for volume in survey(view).volumes:
        services = tuple(name for name in volume.services if name in visible)
        if stacks and not services and volume.stack not in stacks:
            continue
        replicated = volume.driver == DRIVER
        if replicated:
            time = last_backed_up(backups, volume.name)
        else:
            time = last_backup_of(view, volume.name, volume.node_id, volume.hostname)
        rows.append(
            VolumeRow(
                name=volume.name,
                node=volume.hostname,
                replicated=replicated,
                services=services,
                last_backup=rfc3339(time) if time is not None and (replicated or volume.node_id) else None,
                left_out=volume.left_out,
                stack=volume.stack,
            )
        )
    return answer(rows)
