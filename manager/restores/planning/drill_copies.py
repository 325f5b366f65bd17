"""Keeps old copies of volumes from piling up when a user repeats a drill.

A *drill* is a restore with `--into`, which copies one stack's backup into another, non-production stack. Like
every restore, a drill keeps the data that it replaces as a *set-aside copy*.
"""

from msgspec.structs import replace

from cluster.objects.restore import CopyOrder, Earlier, RestoreStep, StepKind
from cluster.volumes.set_aside import copy_name
from manager.restores.planning.proposal import Proposal
from manager.store import View


def propose_discards(proposal: Proposal, present: View) -> None:
    """Mark the proposed restore as a drill, and add steps that delete the copies with an old drill's data.

    For example, drill 2 sets aside the data that drill 1 wrote to a volume, and drill 3 deletes that copy if
    it writes the same volume again. A copy with the stack's own data stays, as that data exists nowhere else.
    """
    restore, cluster = proposal.restore, present.cluster()
    volumes = {step.target or step.name for step in restore.steps if step.kind is StepKind.VOLUME}
    steps = []
    for last in cluster.undoable_restores if cluster else ():
        if last.subject != restore.subject or not last.is_drill:
            continue
        drilled = volumes.intersection(last.over_drill)
        for write in (e for e in last.origin.writes if e.volume in drilled and e.earlier is Earlier.FILES):
            copy = CopyOrder(stamp=last.origin.stamp, node_id=write.node_id)
            steps.append(RestoreStep(kind=StepKind.DISCARD, name=write.volume, copy=copy))
            name = copy_name(write.volume, copy.stamp) if write.node_id else f"{copy.stamp} of {write.volume}"
            proposal.lines.append(
                f"the copy {name}, which the last drill set aside, will be deleted: only the latest is kept"
            )
    proposal.restore = replace(restore, steps=(*restore.steps, *steps), is_drill=True)
