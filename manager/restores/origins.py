"""Maintains a restore's undo log, `Origin`: the state before the restore, and what was changed. Pure.

The leader records each change in the origin before the change is made, so that an abort or an undo can revert
the change.
"""

from collections.abc import Collection

from msgspec.structs import replace

from cluster.objects import DataClaim, Node, ReplicatedVolume, Service
from cluster.objects.data_claim import slot_name
from cluster.objects.restore import (
    CLUSTER,
    Earlier,
    Origin,
    Restore,
    RestoreStep,
    StepKind,
    Write,
)
from cluster.volumes.holdings import holdings
from cluster.volumes.local_data import has_local_volumes
from cluster.volumes.set_aside import stamp_at
from manager.data.host_names import names_of
from manager.store import View
from manager.store.tables import stack_of

WRITES = (StepKind.VOLUME, StepKind.PUT_BACK)


def origin_of(view: View, restore: Restore, now: int) -> Origin:
    """Return the undo log (`Origin`) for a restore that begins now, with the present state of its targets."""
    names = sorted({name for step in restore.steps for name in step.services})
    services = list(filter(None, (view.by_name(Service, name) for name in names)))
    volumes = {step.target or step.name for step in restore.steps if step.kind in WRITES}
    claims = {claim.id: claim for name in sorted(volumes) for claim in view.claims_on(name)}
    claims |= {claim.id: claim for name in names for claim in view.claims_of(name)}
    stacks = {stack_of(each) for each in services} - {""}
    neighbours = (each for stack in sorted(stacks) for each in view.of_stack(Service, stack))
    tasks = (task for each in services for task in view.tasks_of_service(each.id))
    replicated = (view.get(ReplicatedVolume, name) for name in sorted(volumes))
    return Origin(
        at=now,
        stamp=stamp_at(now),
        version=view.index,
        services=tuple(names),
        claims=tuple(claims.values()),
        refused=tuple(id for id, claim in claims.items() if _is_refused(view, claim)),
        homes={
            slot_name(task.service_name, task.slot): task.node_id or task.data_node
            for task in tasks
            if task.slot and not task.desired_state.stops and has_local_volumes(task)
        },
        owners={each.id: each.node_id for each in replicated if each is not None and each.node_id},
        host_names=names_of(view, names),
        jobs={each.spec.name: each.job_status for each in neighbours if each.job_status is not None},
        stopped=tuple(each.spec.name for each in services if each.stopped),
    )


def _is_refused(view: View, claim: DataClaim) -> bool:
    """Return whether a replica may not start because its node has other data than `claim` has recorded.

    The claim and the data on the node each have a *mark*, a label that identifies the data and its version.
    The result is True if the node's mark is missing, belongs to other data, or is older than the claim's
    mark. The result is always False if the claim has no mark, or its data has not been used yet.
    """
    held = holdings(view.get(Node, claim.node_id))[claim.source]
    if claim.mark is None or not claim.used:
        return False
    if held.mark is None:
        return held.lacks_mark
    return held.mark.identity != claim.mark.identity or held.mark.generation < claim.mark.generation


def with_origin(view: View, before: Restore | None, after: Restore, now: int) -> Restore:
    """Return the restore `after` with an undo log (`Origin`) added, unless it already has one.

    `before` is the restore that is stored now, or None. If `after` replaces a failed restore `before`, it
    inherits the undo log of `before`, so that an undo reverts both. No undo log is added if a whole cluster
    is restored, or if `before` was itself an abort or an undo.
    """
    if after.origin is not None or after.subject == CLUSTER:
        return after
    if before is None:
        return replace(after, origin=origin_of(view, after, now))
    return replace(after, origin=before.origin if before.returns_to is None else None)


def before_step(restore: Restore, index: int, node_id: str) -> Restore:
    """Return the restore with the step at `index` recorded in its undo log (`origin`).

    Store the result before taking the step, so that even a half-finished step can be undone.
    """
    step = restore.steps[index]
    if (origin := restore.origin) is None:
        return restore
    if step.kind in WRITES:
        write = Write(volume=step.target or step.name, node_id=node_id)
        if not any(_is_same(each, write) for each in origin.writes):
            origin = replace(origin, writes=(*origin.writes, write))
        step = replace(step, stamp=origin.stamp)
    elif step.kind in (StepKind.STACK, StepKind.SPECS) and step.name:
        origin = replace(origin, stacks=_with(origin.stacks, [step.name]))
    origin = replace(origin, services=_with(origin.services, step.services))
    return replace(restore, origin=origin, steps=(*restore.steps[:index], step, *restore.steps[index + 1 :]))


def after_step(restore: Restore, step: RestoreStep, earlier: Earlier) -> Restore:
    """Return the restore with a finished write to a volume recorded in its undo log (`origin`).

    `earlier` says whether the volume had files before the write. The restore is returned unchanged unless
    `step` writes a volume and is done.
    """
    if restore.origin is None or step.kind not in WRITES or not step.done:
        return restore
    node_id = step.copy.node_id if step.copy else step.node_id
    write = Write(volume=step.target or step.name, node_id=node_id, earlier=earlier)
    # A step without a node wrote a replicated volume, whichever node stood for its host.
    others = (
        each
        for each in restore.origin.writes
        if each.volume != write.volume or (node_id and each.node_id not in ("", node_id))
    )
    return replace(restore, origin=replace(restore.origin, writes=(*others, write)))


def outdates(later: Origin, earlier: Origin) -> bool:
    """Return whether the `later` restore makes it impossible to undo the `earlier` restore.

    The result is True if both restores changed the same volume or stack. The exception is when `earlier`
    changed a stack's services, and `later` did nothing but rewrite volumes that `earlier` had written.
    Undoing `earlier` then reverts both restores.
    """
    is_covered = all(any(_is_same(each, write) for each in earlier.writes) for write in later.writes)
    if earlier.stacks and not later.stacks and is_covered:
        return False
    volumes = {each.volume for each in later.writes}
    return any(each.volume in volumes for each in earlier.writes) or bool({*earlier.stacks} & {*later.stacks})


def can_be_undone(restore: Restore) -> bool:
    """Return whether an ending restore has replaced data or specs that an undo could put back.

    An abort cannot be undone, and neither can a restore that only wrote volumes under new names.
    """
    is_beside = all(step.target and not step.services for step in restore.steps)
    origin = None if restore.aborts or is_beside else restore.origin
    return origin is not None and origin.has_changes


def _is_same(one: Write, other: Write) -> bool:
    return (one.volume, one.node_id) == (other.volume, other.node_id)


def _with(names: Collection[str], more: Collection[str]) -> tuple[str, ...]:
    return tuple(sorted({*names, *more}))
