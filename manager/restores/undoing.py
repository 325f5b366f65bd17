"""Builds the record of an *undoing*: a restore that aborts or undoes another restore. Pure.

Its steps lead back to the other restore's `Origin`, the note of the state before that restore. Every step
keeps all affected services stopped, so none starts until all volumes and specs are back. The rest of the
managers' state is put back when the last step is done (`way_back.follow`). An undoing has an origin of its
own, so an undo can be aborted or undone in turn.
"""

from collections.abc import Iterator

from msgspec.structs import replace

from cluster.errors import FailedPrecondition
from cluster.objects import Node, Service
from cluster.objects.restore import CLUSTER, CopyOrder, Origin, Restore, RestoreStep, StepKind
from cluster.seams import SECOND
from manager.data.node_names import names_in
from manager.deployments.restored.undoable import restored_stacks, writes_of
from manager.replicated_volumes.users import services_naming
from manager.restores.origins import origin_of
from manager.store import View


def undoing(view: View, restore: Restore, now: int = 0) -> Restore:
    """Return a new restore record that aborts the unfinished `restore`, by reverting all that it has changed.

    If `restore` is already an abort, return it unchanged. The abort keeps copies of data that it replaces,
    and `now` is their date; the default is the time of the cluster object's last change. Raises
    FailedPrecondition if `restore` has no `origin`, the note of the state before it began.
    """
    if restore.aborts:
        return restore
    if (origin := restore.origin) is None:
        raise FailedPrecondition(why_no_origin(restore))
    if restore.upgrade:  # the specs are left to its release's own rollback
        origin = replace(origin, stacks=())
    now = now or (cluster.updated_at if (cluster := view.cluster()) else 0)
    back = record_back_to(view, restore.subject, origin, max(now, origin.at + SECOND), keep=False)
    if restore.returns_to is not None and back.origin is not None:  # reuse the copies' first stamp
        back = replace(back, origin=replace(back.origin, stamp=restore.returns_to.stamp))
    return replace(back, run=restore.run, runner=restore.runner, aborts=True, upgrade=restore.upgrade)


def why_no_origin(restore: Restore) -> str:
    """Return a message that says why a restore did not note the state before it, and can't be reverted."""
    if restore.subject == CLUSTER:
        return "the restore of a whole cluster has no earlier state to go back to"
    return "the restore has no record of what it has replaced"


def record_back_to(view: View, subject: str, origin: Origin, now: int, *, keep: bool) -> Restore:
    """Return the record of a new restore that puts volumes and specs back to the state noted in `origin`.

    The new restore keeps a copy of the data that it replaces. Unless `keep` is set, it keeps no copy of data
    that came from a backup and has not changed since.
    """
    stacks = restored_stacks(view, origin)
    users = (each for write in origin.writes for each in services_naming(view, write.volume))
    members = (each for stack in stacks for each in view.of_stack(Service, stack))
    held = tuple(sorted({*origin.services, *(each.spec.name for each in (*users, *members))}))
    is_untouched = not (stacks or origin.writes)  # so a service that has yet to stop need not be awaited
    specs = (RestoreStep(kind=StepKind.SPECS, name=stack, done=is_untouched) for stack in stacks or [""])
    steps = (replace(step, services=held) for step in (*_put_backs(view, origin, keep=keep), *specs))
    restore = Restore(subject=subject, backup="", steps=tuple(steps), returns_to=origin)
    return replace(restore, origin=origin_of(view, restore, now))


def _put_backs(view: View, origin: Origin, *, keep: bool) -> Iterator[RestoreStep]:
    names = names_in(view)
    for write in writes_of(view, origin):
        is_lost = bool(write.node_id) and view.get(Node, write.node_id) is None
        host = names.get(write.node_id, write.node_id)
        yield RestoreStep(
            kind=StepKind.PUT_BACK,
            name=write.volume,
            host=host,
            destination=host,
            done=is_lost,
            failed=is_lost,
            copy=CopyOrder(stamp=origin.stamp, node_id=write.node_id, earlier=write.earlier, keep=keep),
        )
