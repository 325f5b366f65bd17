"""A restore names the jobs that have not run on its data, and waits for those that the leader runs again."""

import asyncio
from collections.abc import Callable, Sequence
from typing import NamedTuple

import msgspec

from cluster.api.restore import MigrationReport, MigrationState
from cluster.errors import ShoalError
from cluster.objects import Service
from cluster.objects.restore import Restore, RestoreStep
from manager.store import View
from shoal.backup.node import Manager

PAUSE_SECONDS = 0.5
START_SECONDS = 300.0
"""The wait ends when no migration has been running for this time. A running migration has no timeout."""
STATE_ONLY = (
    "the services are restored to their definitions in the backup, but the data on the workers is newer. "
    "If a later release migrated the data or upgraded a database, the older images may be unable to read "
    "it. Run `shoal deploy` in each project that was deployed after the backup"
)
_PATH = "/shoal/backup/restore/migrations"
_EARLIER_LEADER = (404, 405)


class Outcome(NamedTuple):
    """With `errors`, the data is back but a migration has not completed."""

    errors: list[str]
    warnings: list[str]


async def plan_lines(proxy: Manager, plan: Restore, state: View | None = None) -> list[str]:
    """Return a line for each job that has not run on a plan's data. Raises ShoalError.

    `state` is the backup's, if the plan also brings back the specs.
    """
    lines = []
    for job in await _ask(proxy, plan.steps):
        if state is not None:
            if state.by_name(Service, job.name) is None:
                lines.append(_left(job.name, "it was added after the backup"))
            else:
                lines.append(f"job {job.name} ran after the backup, so the restore undoes its changes")
        elif job.state is MigrationState.LEFT:
            lines.append(_left(job.name, job.reason))
        elif job.state is MigrationState.DUE:
            lines.append(f"migration {job.name} will run again, because the restored data lacks its changes")
    return lines


async def finish(proxy: Manager, steps: Sequence[RestoreStep], report: Callable[[str], None]) -> Outcome:
    """Wait for the migrations that run again after these steps. Raises ShoalError."""
    announced: set[str] = set()
    idle_seconds = 0.0
    while True:
        try:
            jobs = await _ask(proxy, [step for step in steps if step.done])
        except ShoalError as error:  # as during an election
            if error.status < 500 or idle_seconds >= START_SECONDS:
                raise
        else:
            unfinished = [
                job for job in jobs if job.state in (MigrationState.WAITING, MigrationState.RUNNING)
            ]
            for job in unfinished:
                if job.name not in announced:
                    announced.add(job.name)
                    report(f"running migration {job.name} on the restored data")
            states = {job.state for job in jobs}
            if MigrationState.RUNNING in states:
                idle_seconds = 0.0
            elif not unfinished or MigrationState.FAILED in states or idle_seconds >= START_SECONDS:
                return _outcome(jobs)
        await asyncio.sleep(PAUSE_SECONDS)
        idle_seconds += PAUSE_SECONDS


def _outcome(jobs: Sequence[MigrationReport]) -> Outcome:
    outcome = Outcome([], [])
    for job in jobs:
        if job.state is MigrationState.LEFT:
            outcome.warnings.append(_left(job.name, job.reason))
        elif job.state is MigrationState.WAITING:
            outcome.errors.append(
                f"migration {job.name} has not started: {job.reason}. It will run as soon as it can start. "
                f"See `shoal service explain {job.name}`"
            )
        elif job.state in (MigrationState.FAILED, MigrationState.SKIPPED):
            lines = outcome.errors if job.state is MigrationState.FAILED else outcome.warnings
            lines.append(
                f"migration {job.name} has failed on the restored data: {job.reason}. See `shoal service "
                f"logs {job.name}`. To run it again, run `shoal service update --force {job.name}`"
            )
    return outcome


def _left(name: str, reason: str) -> str:
    return (
        f"job {name} has not run on the restored data. The restore does not run it because {reason}. The "
        "next deployment that includes the job will run it"
    )


async def _ask(proxy: Manager, steps: Sequence[RestoreStep]) -> list[MigrationReport]:
    try:
        answer = await proxy.call("POST", _PATH, {"steps": msgspec.to_builtins(steps)})
    except ShoalError as error:
        if error.status in _EARLIER_LEADER:
            return []
        raise
    return msgspec.convert(answer, list[MigrationReport])
