"""Warns in a restore's plan if another backup may have newer or more consistent data than the chosen one."""

import contextlib
import time
from collections.abc import AsyncIterator, Callable
from itertools import takewhile

from cluster.errors import ShoalError
from cluster.objects import Node
from cluster.objects.restore import CLUSTER, Restore, StepKind
from cluster.states import Role
from manager.backup.manifest import Manifest, VolumePart
from manager.store import View
from shoal.backup.ancestry import Lines
from shoal.backup.manifest import read_manifest
from shoal.backup.restoring.plan import backup_age
from shoal.backup.restoring.rewound import copy_in, rewound_at
from shoal.backup.restoring.source import Source

_STALE = (
    "may have writes that this backup lacks, but is stale: its machine was rolled back, or went on after the "
    "cluster was restored elsewhere"
)


async def cautions(source: Source, restore: Restore) -> list[str]:
    """Return warnings that another backup may have newer or more consistent data than the chosen one.

    Raises ShoalError.
    """
    chosen = await source.manifest(restore.backup)
    warnings = [each async for each in _line_warnings(source, chosen)]
    warnings += [each async for each in _stale_point_warnings(source, restore, chosen)]
    warnings += [
        f"backup {id} is later, but was passed over: {part.what} had gone back to older data by then, as "
        f"from a snapshot. To use that backup, add --backup {id}"
        for id, part in list(source.rewound.items())[:1]
    ]
    for step in restore.steps:
        if step.kind is StepKind.VOLUME and step.brings_data and step.backup and not step.done:
            backup, part = await source.manifest(step.backup), await source.volume(step)
            warnings += [each async for each in _volume_warnings(source, restore, backup, part)]
    return warnings


async def _line_warnings(source: Source, chosen: Manifest) -> AsyncIterator[str]:
    lines = source.lines(chosen.cluster_id)
    for id in lines.alternatives(chosen.id):
        if await _descends(source, chosen, id):
            continue
        try:
            other = await source.manifest(id)
        except ShoalError as error:  # it must not prevent the restore of an intact backup
            yield f"backup {id} may have newer data, but can't be read: {error}"
            continue
        if id in lines.stale:
            why = _STALE
        else:
            why = (
                f"is of another line, and may have writes that this backup lacks: backup {chosen.id} is stale"
            )
        yield f"{_description(other)}, {why}. To use it, add --backup {id}"


async def _descends(source: Source, backup: Manifest, ancestor: str) -> bool:
    """Return whether the backup with the id `ancestor` is a direct or indirect predecessor of `backup`.

    Each manifest names the previous backup, and this function follows that chain. The result is False if the
    chain is broken, because a backup in between has expired or can't be read.
    """
    lines = source.lines(backup.cluster_id)
    previous = backup.origin.previous if backup.origin else ""
    for id in takewhile(lambda id: id != ancestor, lines.full_backups()):
        if id == previous and (between := await _read(source, lines, id)) and between.origin:
            previous = between.origin.previous
    return previous == ancestor


async def _read(source: Source, lines: Lines, id: str) -> Manifest | None:
    with contextlib.suppress(ShoalError):  # it must not prevent the restore of an intact backup
        return await read_manifest(source.repository, lines.manifests[id].id)
    return None


async def _stale_point_warnings(source: Source, restore: Restore, chosen: Manifest) -> AsyncIterator[str]:
    """Yield warnings about stale restore points that may have newer data than the `chosen` backup.

    A restore point is a backup of one stack. A cluster's history forks when, for example, its managers are
    rolled back. Restore points of an abandoned branch are called stale, although their data may be recent.

    Only restore points with a volume or dump that `restore` needs count. Of those, the newest of each stack
    and branch gets a warning.
    """
    lines, seen = source.lines(chosen.cluster_id), set[tuple[str, str]]()
    wanted = {step.name for step in restore.steps if step.brings_data}
    for id in lines.stale_points(chosen.id):
        point = await _read(source, lines, id)
        if point is None or (key := (lines.origins[id].line, point.stack)) in seen:
            continue
        if wanted & {*(each.name for each in point.volumes), *(each.service for each in point.dumps)}:
            seen.add(key)
            advice = f"add --backup {id}"
            if restore.subject == CLUSTER:
                advice = f"run `shoal restore stack {point.stack} --backup {id}` afterwards"
            yield f"{_description(point)}, {_STALE}. To use it, {advice}"


async def _volume_warnings(
    source: Source, restore: Restore, backup: Manifest, part: VolumePart
) -> AsyncIterator[str]:
    def advice(other: Manifest) -> str:
        if restore.subject != CLUSTER:
            return f"To use that backup, add --backup {other.id}"
        return f"To use that copy, run `shoal restore volume {part.name} --backup {other.id}` afterwards"

    if part.inconsistent:
        other = await _with_copy(source, backup, part, lambda copy: not copy.inconsistent)
        instead = f"The newest consistent copy is in {_description(other)}. {advice(other)}" if other else ""
        yield (
            f"{part.what} is inconsistent in backup {backup.id}: its files are not of one moment, so a "
            f"database in it may not start. {instead or 'No backup has a consistent copy'}"
        )
    lines, state = source.lines(backup.cluster_id), await source.readable_state(backup)
    is_copy = restore.source or any(step.target for step in restore.steps)
    if backup.id in lines.foreign - lines.stale and not is_copy and _is_on_worker(source, state, part):
        yield (
            f"{part.what} may have newer data than backup {backup.id}, unless its node was rolled back with "
            "the managers. To keep that data, do not restore it: deploy its stack again, and run `shoal "
            "backup accept` once all other data is restored"
        )
    noticed = rewound_at(state, part)
    if noticed and (other := await _with_copy(source, backup, part, lambda copy: copy.time < noticed)):
        yield (
            f"{_description(other)}, may have newer data of {part.what}: the node came back with older data "
            f"after that backup, as from a snapshot. {advice(other)}"
        )


def _is_on_worker(source: Source, state: View | None, part: VolumePart) -> bool:
    """Return whether a volume was saved from a worker that is still in the cluster."""
    nodes = state.all(Node) if state is not None else ()
    workers = (each for each in nodes if each.role is Role.WORKER and each.id in source.present_names)
    return any(part.node_id == each.id or part.node == each.description.hostname for each in workers)


async def _with_copy(
    source: Source, backup: Manifest, part: VolumePart, suits: Callable[[VolumePart], bool]
) -> Manifest | None:
    """Return the newest full backup, other than `backup`, with an acceptable copy of the volume `part`.

    A copy is acceptable if `suits(copy)` is true. Stale backups, which belong to a superseded history of the
    cluster, are ignored. Return None if no backup qualifies.
    """
    lines = source.lines(backup.cluster_id)
    for id in lines.full_backups():
        if id != backup.id and id not in lines.stale:
            other = await _read(source, lines, id)
            if other and (copy := copy_in(other, part)) and suits(copy):
                return other
    return None


def _description(backup: Manifest) -> str:
    where = f" made on {backup.origin.node}," if backup.origin and backup.origin.node else ""
    name = f"restore point {backup.id} of stack {backup.stack}" if backup.stack else f"backup {backup.id}"
    return f"{name},{where} {backup_age(backup, time.time_ns())}"
