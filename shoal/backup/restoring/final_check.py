"""A restore has succeeded only when its services are ready.

The wait comes after the restore's record has ended, so it holds up neither backups nor another restore.
"""

import asyncio
import time
from collections.abc import Callable, Collection, Sequence
from typing import NamedTuple

import msgspec
from msgspec.structs import replace

from cluster.engine_json import Json
from cluster.errors import ShoalError, Unavailable
from cluster.objects.restore import Restore
from cluster.seams import SECOND
from manager.backup.recovery import Phase, Recovery
from manager.deployments.judging.deadlines import MAX_CRASHES, TIMEOUT
from manager.planning.comparison import listed
from shoal.backup.node import Manager
from shoal.backup.restoring import migrations
from shoal.backup.restoring.plan import CLUSTER

POLL_SECONDS = 0.25
BLOCKED_SECONDS = 10.0
"""Nodes have this long to reconnect and to report their data, before a wait for them counts as lasting."""
CONFIRM_SECONDS = 5.0
"""Restored managers remember the backup's tasks as running. Their workers have this long to object."""
_RECOVERIES = "/shoal/backup/restore/recoveries"


class Verdict(NamedTuple):
    """These services have `failed`, and those are `waiting` for a node or for data."""

    failed: Sequence[Recovery] = ()
    waiting: Sequence[Recovery] = ()


class Judge:
    """A judge follows the services' recoveries, and says when the wait is over. Times are in seconds. Pure.

    Without a `timeout`, the wait may go as long without a further ready task as a deployment's.
    Success counts once it has lasted for `confirm`.
    """

    def __init__(self, now: float, timeout: float, confirm: float = 0.0) -> None:
        self._timeout, self._confirm = timeout, confirm
        self._progressed_at = self._unblocked_at = self._behind_at = now
        self._ready_tasks = 0
        self._first: dict[str, Recovery] = {}

    def is_late(self, now: float) -> bool:
        """Return whether the time is up."""
        return now - self._progressed_at >= (self._timeout or TIMEOUT / SECOND)

    def verdict(self, recoveries: Sequence[Recovery], now: float) -> Verdict | None:
        """Return the end of the wait, or None while it is worth going on."""
        ready_tasks = sum(each.ready_tasks for each in recoveries)
        if ready_tasks > self._ready_tasks and not self._timeout:
            self._ready_tasks, self._progressed_at = ready_tasks, now
        behind = [each for each in map(self._since_restore, recoveries) if each.phase is not Phase.READY]
        # A service may crash or stay unready only because another one of its stack is blocked.
        blocked = {each.stack or each.service for each in behind if each.phase is Phase.BLOCKED}
        waiting = [each for each in behind if (each.stack or each.service) in blocked]
        others = [each for each in behind if each not in waiting]
        starting = [each for each in others if each.phase is Phase.STARTING and each.crashes < MAX_CRASHES]
        if not waiting:
            self._unblocked_at = now
        may_follow = bool(others) and all(each.phase is Phase.FOLLOWING for each in others)
        may_unblock = bool(waiting) and now - self._unblocked_at < BLOCKED_SECONDS
        if behind:
            self._behind_at = now
        is_unconfirmed = not behind and now - self._behind_at < self._confirm
        if (starting or may_follow or may_unblock or is_unconfirmed) and not self.is_late(now):
            return None
        return Verdict(others, waiting)

    def _since_restore(self, recovery: Recovery) -> Recovery:
        """Leave out the crashes, and a job's failure, from before the restore."""
        first = self._first.setdefault(recovery.service, recovery)
        if recovery.is_job and first.phase is recovery.phase is Phase.FAILED:
            return replace(recovery, phase=Phase.READY)
        earlier = first.crashes if recovery.crashes >= first.crashes else 0
        return replace(recovery, crashes=recovery.crashes - earlier)


async def conclude(
    proxy: Manager,
    restore: Restore,
    services: Collection[str],
    next_steps: Sequence[str],
    timeout_seconds: float,
    report: Callable[[str], None],
) -> Json:
    """Wait for a restore's migrations and services, and return the API's fields for the result.

    Services that wait are no failure in a recovery that has further parts: the nodes of a restored cluster,
    a lost image to build, or the volumes of `next_steps`. Raises ShoalError.
    """
    migrated = migrations.Outcome([], [])
    if not next_steps:  # else a migration may wait for one of those volumes
        try:
            async with asyncio.timeout(timeout_seconds or None):
                migrated = await migrations.finish(proxy, restore.steps, report)
        except TimeoutError:
            migrated.errors.append("the migrations have not ended in time, and go on: see `shoal service ls`")
    if migrated.errors:
        return {"Errors": migrated.errors, "Warnings": migrated.warnings, "Ready": False}
    is_state_only = restore.subject == CLUSTER and not any(step.node_id for step in restore.steps)
    confirm = CONFIRM_SECONDS if is_state_only else 0.0
    failed, waiting = await await_services(proxy, services, timeout_seconds, report, confirm)
    has_further_parts = restore.subject == CLUSTER or next_steps or any(each.lacks_image for each in waiting)
    if not has_further_parts:
        failed, waiting = [*failed, *waiting], ()
    return {
        "Errors": list(map(described, failed)),
        "Waiting": [*map(described, waiting), *next_steps],
        "Warnings": migrated.warnings,
        "Ready": not failed and not waiting,
    }


async def await_services(
    proxy: Manager,
    names: Collection[str],
    timeout_seconds: float,
    report: Callable[[str], None],
    confirm: float = 0.0,
) -> Verdict:
    """Wait until these services are ready, or won't be without a person. Raises ShoalError."""
    if not names:
        return Verdict()
    report(f"waiting for {listed(sorted(names))} to be ready")
    judge = Judge(time.monotonic(), timeout_seconds, confirm)
    while True:
        try:
            recoveries = msgspec.convert(await proxy.call("POST", _RECOVERIES, sorted(names)), list[Recovery])
        except ShoalError as error:
            is_temporary = error.status == Unavailable.status  # as while the leader changes
            if not is_temporary or judge.is_late(time.monotonic()):
                raise
        else:
            if (verdict := judge.verdict(recoveries, time.monotonic())) is not None:
                return verdict
        await asyncio.sleep(POLL_SECONDS)


def described(recovery: Recovery) -> str:
    """Say why a service is not ready, and what to do next."""
    name = recovery.service
    if recovery.phase is Phase.FAILED:
        advice = f"See `shoal service logs {name}`; `shoal service update --force {name}` runs it again"
    elif recovery.crashes:
        advice = f"See `shoal service logs {name}`"
    else:
        advice = f"See `shoal service explain {name}`"
    return f"service {name} is not ready: {recovery.text}. {advice}"
