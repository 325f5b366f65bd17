"""Maintains the cluster's list of ended restores. Pure.

The list is used to undo a restore, to report how the last one ended, and to tell which restore a set-aside
copy comes from.
"""

from msgspec.structs import replace

from cluster.objects import Cluster, Deployment, Node, ReplicatedVolume
from cluster.objects.restore import Earlier, FinishedRestore, Origin, Outcome, Restore, Write
from cluster.volumes.holdings import holdings
from cluster.volumes.set_aside import stamp_at, stamp_in
from manager.restores.final_check import last_check
from manager.restores.origins import can_be_undone, outdates
from manager.store import View

MAX_FINISHED = 10
"""The maximum number of finished restores that can still be undone."""
MAX_KNOWN = 50
"""The maximum number of ended restores that are listed to explain where set-aside copies came from."""


def remembered(view: View, cluster: Cluster, now: int) -> tuple[FinishedRestore, ...]:
    """Return the list of ended restores (`Cluster.finished_restores`) with the ending restore added.

    The ending restore is `cluster.restore`. If it has overwritten the changes of an earlier restore
    (`outdates`), the earlier restore can no longer be undone. An earlier restore that cannot be undone stays
    listed only while a copy of the data that it replaced still exists.
    """
    if (restore := cluster.restore) is None:
        return cluster.finished_restores
    origin, undoable = restore.origin or Origin(at=now, stamp=stamp_at(now)), cluster.undoable_restores
    outdated = [each for each in undoable if can_be_undone(restore) and outdates(origin, each.origin)]
    drills = [each.origin for each in outdated if each.is_drill and each.subject == restore.subject]
    title, outcome = _title_and_outcome(restore, undoable)
    own = FinishedRestore(
        subject=restore.subject,
        title=title,
        outcome=outcome,
        skipped=tuple(sorted({step.name for step in restore.steps if step.is_given_up})),
        source=restore.source,
        is_drill=restore.is_drill,
        over_drill=_volumes_over_drill(origin, drills),
        dumps=restore.dumps,
        ended_at=now,
        origin=origin,
    )
    newest = [own] if can_be_undone(restore) else []
    whole = [*(each for each in undoable if each not in outdated), *newest][-MAX_FINISHED:]
    stamps = _stamps_of_copies(view)
    needed = (each for each in cluster.finished_restores if each in whole or each.origin.stamp in stamps)
    records = [each if each in whole else _without_changes(each) for each in (*needed, own)]
    return tuple(each for at, each in enumerate(records) if each in whole or len(records) - at <= MAX_KNOWN)


def last_ended(view: View) -> tuple[FinishedRestore | None, Deployment | None]:
    """Return the restore that ended last, and its final check. Either may be None."""
    check, cluster = last_check(view), view.cluster()
    if cluster is None or not cluster.finished_restores:
        return None, check
    last = cluster.finished_restores[-1]
    if check is None or last.outcome is Outcome.LEFT or check.created_version <= last.origin.version:
        return last, None
    return last, check


def _volumes_over_drill(origin: Origin, drills: list[Origin]) -> tuple[str, ...]:
    """Return the volumes in which a restore has replaced only data that one of the earlier `drills` wrote.

    `origin` is the restore's undo log. The next drill deletes the replaced data of these volumes, so a volume
    is left out in case of doubt: if no drill finished writing the volume on the same node, or if the volume's
    claim is newer than the drill, as after the volume was removed and created again.
    """

    def is_from(drill: Origin, write: Write) -> bool:
        written = {
            (each.volume, each.node_id) for each in drill.writes if each.earlier is not Earlier.UNKNOWN
        }
        claims = (each for each in origin.claims if each.source == write.volume)
        is_recreated = any(each.created_version > drill.version for each in claims)
        return (write.volume, write.node_id) in written and not is_recreated

    own = {write.volume for write in origin.writes if not any(is_from(drill, write) for drill in drills)}
    return tuple(sorted({write.volume for write in origin.writes} - own))


def _title_and_outcome(restore: Restore, undoable: tuple[FinishedRestore, ...]) -> tuple[str, Outcome]:
    """Return the title and the outcome under which `restore`, which is ending, is listed as finished.

    For an abort or an undo, the title names the restore that was taken back.
    """
    # When an undo is aborted, the abort's own origin has the stamp of the restore that was being undone.
    origin = restore.origin if restore.aborts else restore.returns_to
    undone = next((each for each in undoable if origin and each.origin.stamp == origin.stamp), None)
    if undone is None:
        title, outcome = restore.title.removeprefix("the abort of "), Outcome.COMPLETED
    else:
        title, outcome = undone.title, Outcome.REDONE if undone.outcome is Outcome.UNDONE else Outcome.UNDONE
    if not all(step.done for step in restore.steps):
        return outcome.action(title), Outcome.LEFT
    return (outcome.action(title), Outcome.ABORTED) if restore.aborts else (title, outcome)


def _without_changes(finished: FinishedRestore) -> FinishedRestore:
    origin = finished.origin
    return replace(finished, origin=Origin(at=origin.at, stamp=origin.stamp, version=origin.version))


def _stamps_of_copies(view: View) -> set[str]:
    local = {stamp_in(name) for node in view.all(Node) for name in holdings(node).filled}
    return local | {copy.id for volume in view.all(ReplicatedVolume) for copy in volume.set_aside}
