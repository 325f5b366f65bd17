"""Finds the database migrations that must run again on restored data, as jobs or when a server starts."""

import msgspec

from cluster.api.restore import MigrationReport, MigrationState
from cluster.objects import Service
from cluster.objects.restore import Restore
from manager.deployments.restored.application import Member, question_for
from manager.deployments.restored.migrations import left_text
from manager.store import View
from shoal.backup.node import Manager
from shoal.backup.restoring.run import PRIVATE

STATE_ONLY = (
    "the services are restored to their definitions in the backup, but the data on the workers is newer. "
    "If a later release migrated the data or upgraded a database, the older images may be unable to read "
    "it. Run `shoal deploy` in each project that was deployed after the backup"
)


async def plan_lines(proxy: Manager, plan: Restore, state: View | None = None) -> list[str]:
    """Return the lines of a restore's plan that tell the user about database migration jobs.

    A job gets a line if the restored data lacks the job's changes. `state` is the managers' state in the
    backup. Pass `state` only if the restore also brings back the services' specs. Raises ShoalError.
    """
    lines = []
    jobs = await _ask(proxy, "migrations", {"steps": plan.steps})
    for job in msgspec.convert(jobs, list[MigrationReport]):
        if state is not None:
            if state.by_name(Service, job.name) is None:
                lines.append(left_text(job.name, "it was added after the backup"))
            else:
                lines.append(f"job {job.name} ran after the backup, so the restore undoes its changes")
        elif job.state is MigrationState.LEFT:
            lines.append(left_text(job.name, job.reason))
        elif job.state is MigrationState.DUE:
            lines.append(f"migration {job.name} will run again, because the restored data lacks its changes")
    return lines


async def servers_to_restart(proxy: Manager, restore: Restore) -> list[str]:
    """Return the names of the services that need a restart after a restore. Raises ShoalError.

    These services may migrate their database on startup, and started after the restored data was saved. The
    restored data may therefore lack their migrations.
    """
    question = question_for(restore.steps, {name for step in restore.steps for name in step.services})
    members = msgspec.convert(await _ask(proxy, "members", question), list[Member])
    return sorted(each.service for each in members if each.needs_restart)


async def _ask(proxy: Manager, path: str, body: object) -> object:
    return await proxy.call("POST", f"{PRIVATE}/{path}", msgspec.to_builtins(body))
