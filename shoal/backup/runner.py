"""Gets the backup or check that is due from the leader, runs it, and reports the result.

The run is abandoned as soon as the managers no longer list it as active.
"""

import asyncio
import logging
from collections.abc import Awaitable, Callable
from functools import partial
from typing import TypeVar

import msgspec

from cluster.api.backup import RunResult
from cluster.cancellation import cancel_and_wait
from cluster.errors import Conflict, ShoalError
from cluster.objects.backup import BACKUP, BackupProgress, BackupRun, Backups
from cluster.seams import SECOND, Clock
from shoal.backup.ancestry import Comparer
from shoal.backup.contents import ClusterContents
from shoal.backup.node import Manager, ThisNode
from shoal.backup.restic import STALE_LOCK_SECONDS, Repository
from shoal.backup.run import Run
from shoal.backup.settings import open_store, read_record
from shoal.backup.storing import Control

log = logging.getLogger("shoal.daemon.backup")

_INTERVAL = 2 * SECOND
_SIZE_INTERVAL = 20 * SECOND
"""The shortest interval between progress reports for one part.

Each report is a write to the cluster's state.
"""
_ATTEMPTS = 30
"""The number of attempts for a request to the managers, enough to outlast an election."""
T = TypeVar("T")


async def run_due(swarm: ThisNode, clock: Clock) -> None:
    """Ask the leader for a backup or check that is due, and run it if there is one.

    Raises ShoalError if no manager answers.
    """
    if (membership := swarm.membership()) is None:
        return
    proxy = swarm.proxy
    claimed = await proxy.call("POST", "/shoal/backup/claim", {"NodeID": membership.node_id})
    if claimed is None:
        return
    run, control = msgspec.convert(claimed, BackupRun), Control()
    work = asyncio.create_task(_result(swarm, membership.cluster_id, run, clock, control))
    lost = asyncio.create_task(_until_lost(proxy, run.id, clock, control))
    try:
        await asyncio.wait((work, lost), return_when=asyncio.FIRST_COMPLETED)
        if not work.done():
            log.warning("a backup run was given up", extra={"id": run.id, "kind": run.kind})
            return
    finally:
        await cancel_and_wait(lost)
        if not work.done():
            await cancel_and_wait(work)
    result = work.result()
    reason = result.error or "; ".join(result.warnings)
    level = logging.WARNING if reason else logging.INFO
    log.log(level, "a backup run ended", extra={"id": run.id, "kind": run.kind, "reason": reason})
    path = f"/shoal/backup/runs/{run.id}/result"
    await _with_retries(partial(proxy.call, "POST", path, msgspec.to_builtins(result)), clock)


async def _result(
    swarm: ThisNode, cluster_id: str, claimed: BackupRun, clock: Clock, control: Control
) -> RunResult:
    async def own_record() -> Backups:
        record = await _with_retries(partial(read_record, swarm.proxy), clock)
        if record is None or not _is_running(record, claimed.id):
            raise Conflict("the managers no longer list this run as active")
        return record

    async def call(method: str, path: str, body: object = None) -> object:
        return await _with_retries(partial(swarm.proxy.call, method, path, body), clock)

    async def confirm() -> None:
        await own_record()

    try:
        record = await own_record()
        settings = record.settings
        after_break = clock.now() - record.broken_off_at < STALE_LOCK_SECONDS * SECOND
        opened = await open_store(settings.store, swarm.engine.data_root, settings.repository_id)
        unlock_error = await _unlock(opened.repository)
        damaged = bool(record.damage)
        run = Run(
            claimed.id,
            cluster_id,
            settings,
            opened,
            clock.now,
            confirm,
            after_break,
            damaged,
            control,
            claimed.stack,
            unlock_error,
            Comparer(call, opened.repository, cluster_id, swarm.engine.machine.hostname),
        )
        return await (run.back_up(ClusterContents(swarm)) if claimed.kind == BACKUP else run.check())
    except ShoalError as error:
        return RunResult(error=str(error) or type(error).__name__, error_type=type(error).__name__)
    except Exception:
        log.exception("a backup run failed", extra={"id": claimed.id})
        return RunResult(error=f"internal error. See shoald's log on {swarm.engine.machine.hostname}")


async def _unlock(repository: Repository) -> str:
    """Remove restic's stale locks. Return the error text if that fails, or else "".

    The error is not raised, because most stale locks do not block a backup.
    """
    try:
        await repository.unlock()
    except ShoalError as error:
        return str(error)
    return ""


def _is_running(record: Backups | None, id: str) -> bool:
    return record is not None and record.running is not None and record.running.id == id


async def _until_lost(proxy: Manager, id: str, clock: Clock, control: Control) -> None:
    """Return when the managers no longer list the run `id` as active, or were unreachable for about a minute.

    Meanwhile, report the run's progress to the managers, and pass a user's cancellation on to `control`.
    """
    detached, told, told_at = 0, BackupProgress(), clock.monotonic()
    while detached < _ATTEMPTS:
        await clock.sleep(_INTERVAL)
        try:
            record = await read_record(proxy)
            if record is None or record.running is None or record.running.id != id:
                return
            if record.running.cancelled:
                control.cancelled.set()
            progress, stale = control.progress or told, clock.monotonic() - told_at >= _SIZE_INTERVAL
            if progress.since != told.since or (stale and progress != told):
                await proxy.call("PUT", f"/shoal/backup/runs/{id}", msgspec.to_builtins(progress))
                told, told_at = progress, clock.monotonic()
        except ShoalError as error:
            log.debug("a backup run goes on unconfirmed", extra={"reason": str(error)})
        detached = 0 if proxy.attached else detached + 1


async def _with_retries(ask: Callable[[], Awaitable[T]], clock: Clock) -> T:
    for _ in range(_ATTEMPTS - 1):
        try:
            return await ask()
        except ShoalError as error:
            if error.status < 500:
                raise
        await clock.sleep(_INTERVAL)
    return await ask()
