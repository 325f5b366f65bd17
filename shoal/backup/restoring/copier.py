"""Plans a restore that fills one stack with the backed-up data of another stack."""

import asyncio
from collections.abc import Callable, Sequence

from cluster.api.restore import IntoRequest
from cluster.errors import together
from cluster.objects.restore import Restore
from manager.backup.manifest import Manifest
from manager.restores.planning.proposal import Proposal, Saved
from manager.restores.planning.questions import IntoRestore
from shoal.backup.node import ThisNode
from shoal.backup.restoring.planner import ask
from shoal.backup.restoring.run import PAUSE_SECONDS
from shoal.backup.restoring.source import Source
from shoal.backup.settings import read_record
from shoal.backup.volumes import list_volumes


class Copier:
    """Plans a restore of one stack's backed-up data into another stack (`--into`), for one API request.

    Its methods raise ShoalError.
    """

    def __init__(self, swarm: ThisNode, source: Source, report: Callable[[str], None]) -> None:
        self._swarm, self._source, self._report = swarm, source, report

    async def propose(self, backups: Sequence[Manifest], stack: str, asked: IntoRequest) -> Proposal:
        """Return the proposal for restoring the backed-up data of `stack` into the stack `asked.into`."""
        restore = Restore(subject=f"stack {asked.into}", backup=backups[0].id, source=stack)
        return await self._plan(backups, restore, asked)

    async def resume(self, restore: Restore) -> None:
        """Check that an unfinished restore into another stack can continue, and raise an error if it can't.

        The restore is planned again, because the target stack may have been redeployed since the restore
        began. No step is taken here.
        """
        ids = dict.fromkeys([restore.backup, *(step.backup for step in restore.steps)])
        backups = [await self._source.manifest(id) for id in ids]
        target = restore.subject.removeprefix("stack ")
        allowed = IntoRequest(into=target, allow_mismatch=True, allow_production=True)
        if obstacles := (await self._plan(backups, restore, allowed)).obstacles:
            raise together(obstacles)

    async def await_backup(self) -> None:
        """Wait until no backup or check is running.

        Other restores cancel a running backup. A restore into another stack waits instead, so that the stack
        whose data is copied does not miss a backup.
        """
        has_told = False
        while (record := await read_record(self._swarm.proxy)) and record.running:
            if not has_told:
                self._report(
                    f"waiting for the running {record.running.kind} to finish: see `shoal backup status`"
                )
            has_told = True
            await asyncio.sleep(PAUSE_SECONDS)

    async def _plan(self, backups: Sequence[Manifest], restore: Restore, asked: IntoRequest) -> Proposal:
        question = IntoRestore(
            Proposal(restore),
            await list_volumes(self._swarm),
            allow_production=asked.allow_production,
            allow_mismatch=asked.allow_mismatch,
        )
        states = {restore.backup: await self._source.state(backups[0])}
        saved = Saved({each.id: each for each in backups}, states, self._source.by_id)
        proposal = await ask(self._swarm.proxy, question, saved)
        for manifest in proposal.renamed:
            self._source.substitute(manifest)
        return proposal
