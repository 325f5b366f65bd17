"""Detects backups that were made after a node was rolled back to a VM snapshot.

Such a backup lacks the writes that the node made between the VM snapshot and the rollback.
"""

from collections.abc import Awaitable, Callable

from cluster.errors import ShoalError
from cluster.objects import Node
from cluster.seams import SECOND
from cluster.system.wall_clock import is_recent
from cluster.volumes.holdings import holdings
from manager.backup.manifest import Manifest, Missing, VolumePart, stand_in
from manager.problems.accidents.rewinds import REWIND_SHOWN
from manager.store import View
from shoal.backup.ancestry import Lines
from shoal.backup.manifest import order_of, read_manifest
from shoal.backup.restic import Repository

REWIND_TOLD = 7 * 24 * 3600 * SECOND
"""A node's rollback to a VM snapshot is reported for backups made up to this many ns after its detection."""


def rewound_at(state: View | None, part: VolumePart) -> int:
    """Return when (in ns) the managers noticed that the volume's node was rolled back to a VM snapshot, or 0.

    `part` is a volume in a backup, and `state` is the managers' state in that backup. A rollback counts only
    if it affected the backed-up copy of the volume, and was noticed at most `REWIND_TOLD` before the backup.
    """
    for node in state.all(Node) if state is not None and part.kind == "local" else ():
        rewind, mark = node.rewind, holdings(node)[part.name].mark
        if (part.node_id == node.id or part.node == node.description.hostname) and rewind and mark:
            is_same = rewind.copies.get(part.name) == mark.generation
            if is_same and 0 <= part.time - rewind.noticed_at < REWIND_TOLD:
                return rewind.noticed_at
    return 0


def copy_in(backup: Manifest, part: VolumePart) -> VolumePart | None:
    """Return `backup`'s entry for the same volume as `part`, or None. `part` is from another backup."""
    return stand_in(Missing(part.key, part.name, "", slots=part.slots, node_id=part.node_id), backup.volumes)


async def rewound_backups(
    repository: Repository,
    lines: Lines,
    state_of: Callable[[Manifest], Awaitable[View | None]],
    is_wanted: Callable[[VolumePart], bool],
    now: int,
) -> dict[str, VolumePart]:
    """Return the backups that a restore should skip, as they saved a volume after its node was rolled back.

    The result is {backup id: an affected volume}, newest backup first. Only volumes that pass `is_wanted`
    count. The result is empty if no earlier full backup has the affected volumes to restore instead.

    Only rollbacks noticed within `REWIND_SHOWN` before `now` count. For that long, Shoal shows users the
    problem `data-rewound`. A user who has not restored by then has evidently accepted the rolled-back data,
    and skipping the backups would lose the writes made since the rollback.
    """
    found: dict[str, VolumePart] = {}
    for id, snapshot in reversed(lines.manifests.items()):
        if id in lines.stale:
            continue
        if not found and not is_recent(order_of(snapshot), now, REWIND_SHOWN):
            break
        try:
            backup = await read_manifest(repository, snapshot.id)
        except ShoalError:  # it must not prevent the restore of an intact backup
            continue
        if backup is None or not (parts := list(filter(is_wanted, backup.volumes))):
            continue
        state = await state_of(backup)
        lost = [e for e in parts if (at := rewound_at(state, e)) and is_recent(at, now, REWIND_SHOWN)]
        if lost:
            found[id] = lost[0]
        elif not found or (not backup.stack and all(copy_in(backup, each) for each in found.values())):
            return found
    return {}
