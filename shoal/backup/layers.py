"""Finds the layers that a volume's new backup can reuse, and joins a volume's layers into one archive.

A large volume is stored as several tar archives, its *layers*. `worker.replicated_volumes.capture` writes
them.
"""

import asyncio
import contextlib
import logging
from collections.abc import AsyncGenerator, AsyncIterator, Sequence

from manager.backup.manifest import Manifest, Origin, VolumePart
from shoal.backup.catalog import list_backups
from shoal.backup.manifest import TAG, is_manifest, read_manifest, tag_of
from shoal.backup.restic import Repository
from shoal.backup.restic_process import Damaged, ResticError
from shoal.backup.settings import Opened
from worker.replicated_volumes.capture import index
from worker.replicated_volumes.capture.index import Layer
from worker.replicated_volumes.capture.members import END

log = logging.getLogger("shoal.daemon.backup")


class EarlierParts:
    """Finds a volume's previous backup, whose layers the new backup can reuse for unchanged files."""

    def __init__(self, opened: Opened, cluster_id: str, *, is_damaged: bool, line: str = "") -> None:
        """Prepare to search the cluster's backups in the repository `opened`.

        `line` names this cluster's history of the data. Backups of other lines, as made by a clone of the
        cluster, have other files and are not reused. If the repository `is_damaged`, no backup is reused.
        """
        self._line = line
        self._opened, self._cluster_id, self._is_damaged = opened, cluster_id, is_damaged
        self._snapshots: dict[str, str] | None = None
        self._manifests: dict[str, Manifest | None] = {}
        self._known: dict[str, VolumePart | None] = {}

    async def of(self, key: str) -> VolumePart | None:
        """Return the newest reusable backup of the volume identified by `key`, or None.

        A volume's backup is reusable if it is stored in layers, and all those layers still exist.
        """
        if self._is_damaged:
            return None
        if key not in self._known:
            try:
                self._known[key] = await self._find(key)
            except ResticError as error:
                log.warning("a volume is read whole", extra={"volume": key, "error": str(error)})
        return self._known.get(key)

    def note(self, key: str, part: VolumePart | None) -> None:
        """Make `of(key)` return `part` from now on, so that the volume's next capture reuses its layers.

        If `part` is None or has no layers, the next capture reads the whole volume.
        """
        self._known[key] = part if part and part.layers else None

    async def _find(self, key: str) -> VolumePart | None:
        repository = self._opened.repository
        if self._snapshots is None:
            snapshots = await repository.snapshots([TAG])
            manifests = {tag_of(each, "backup"): each.id for each in snapshots if is_manifest(each)}
            self._snapshots = {
                part.key: manifests[backup.id]
                for backup in await list_backups(repository, snapshots, self._opened.catalog)
                if backup.cluster_id == self._cluster_id and (backup.origin or Origin()).line == self._line
                for part in backup.without(backup.lost(snapshots)).parts
                if part.layers
            }
        if (snapshot := self._snapshots.get(key)) is None:
            return None
        if snapshot not in self._manifests:
            self._manifests[snapshot] = await read_manifest(repository, snapshot)
        manifest = self._manifests[snapshot]
        return next((each for each in (manifest.volumes if manifest else ()) if each.key == key), None)


async def archive_of(repository: Repository, part: VolumePart) -> AsyncGenerator[bytes, None]:
    """Yield a backed-up volume as one tar archive, joining its layers if it has any.

    Raises ResticError before the stream ends if any data fails its checksum.
    """
    if part.layers is None:
        async with contextlib.aclosing(repository.verified(part.stored)) as pieces:
            async for piece in pieces:
                yield piece
        return
    layers = await _layers_of(repository, part)
    if [each.size + len(END) for each in layers] != [each.size for each in part.layers.archives]:
        raise Damaged(f"the index of volume {part.name} does not fit its layers")
    for layer, stored in zip(layers, part.layers.archives, strict=True):
        async with contextlib.aclosing(repository.verified(stored)) as pieces:
            async for piece in bytes_in_ranges(layer.current, pieces):
                yield piece
    yield END


async def bytes_in_ranges(
    ranges: Sequence[tuple[int, int]], pieces: AsyncIterator[bytes]
) -> AsyncIterator[bytes]:
    """Read a stream to its end, and yield only the bytes in `ranges`: sorted (start, end) offsets."""
    at, number = 0, 0
    async for piece in pieces:
        end, wanted = at + len(piece), []
        while number < len(ranges) and ranges[number][0] < end:
            start, stop = ranges[number]
            wanted.append(piece[max(0, start - at) : stop - at])
            if stop > end:
                break
            number += 1
        at = end
        if wanted:
            yield b"".join(wanted)


async def _layers_of(repository: Repository, part: VolumePart) -> list[Layer]:
    """Return a backed-up volume's layers, as listed in the first line of the index file stored with them.

    The rest of that file is read only to verify its checksum.
    """
    line, is_whole = bytearray(), False
    async with contextlib.aclosing(repository.verified(part.stored)) as pieces:
        async for piece in pieces:
            if not is_whole:
                head, end, _ = piece.partition(b"\n")
                line += head
                is_whole = bool(end)
    try:
        return await asyncio.to_thread(index.layers_in, bytes(line))
    except ValueError as error:
        raise Damaged(str(error)) from error
