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
    """Add steps that delete the old volume data that the previous restore with `--into` has kept.

    `proposal` is for a *drill*: a restore with `--into` a non-production stack. Each drill keeps a copy of
    the data that it replaces. With repeated drills into one stack, drill 3 deletes the copies made by drill
    2, and so on, but only for the volumes that it writes again. The copies made by drill 1 stay, because they
    have the stack's own data, which exists nowhere else.
    """
    restore, cluster = proposal.restore, present.cluster()
    volumes = {step.target or step.name for step in restore.steps if step.kind is StepKind.VOLUME}
    steps = []
    for last in cluster.undoable_restores if cluster else ():
        if last.subject != restore.subject or not (last.source and last.follows_drill):
            continue
        for write in (e for e in last.origin.writes if e.volume in volumes and e.earlier is Earlier.FILES):
            copy = CopyOrder(stamp=last.origin.stamp, node_id=write.node_id)
            steps.append(RestoreStep(kind=StepKind.DISCARD, name=write.volume, copy=copy))
            name = copy_name(write.volume, copy.stamp) if write.node_id else f"{copy.stamp} of {write.volume}"
            proposal.lines.append(
                f"the copy {name}, which the last drill set aside, will be deleted: only the latest is kept"
            )
    proposal.restore = replace(restore, steps=(*restore.steps, *steps))
