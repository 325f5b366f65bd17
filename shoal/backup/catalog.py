"""Lists a repository's backups.

Reading a manifest is slow, so a summary of each manifest is cached on disk.
"""

import contextlib
from collections.abc import Sequence
from pathlib import Path

import msgspec

from cluster.system.state_files import json_of, read_or_report, write_durably
from cluster.values.cluster_images import short
from manager.backup.manifest import Manifest, Missing, Origin, Stored, VolumePart
from shoal.backup.left_out import summarized
from shoal.backup.manifest import is_manifest, order_of, read_manifest, skipped_before, tag_of
from shoal.backup.pins import pins
from shoal.backup.restic import Repository, Snapshot


class Part(msgspec.Struct, frozen=True):
    """The summary of one part of a backup: the cluster's state, a volume, a dump or an image."""

    key: str
    kind: str
    name: str
    snapshot: str
    size: int
    node: str = ""
    stack: str = ""
    slots: tuple[str, ...] = ()
    layers: tuple[str, ...] = ()
    """Ids of the restic snapshots with a large volume's layers.

    An earlier backup may have stored some of them.
    """
    node_id: str = ""
    inconsistent: str = ""
    near_limit: str = ""


class Entry(msgspec.Struct, frozen=True):
    """The summary of one backup's manifest. It omits the volumes' options, which may contain passwords."""

    id: str
    cluster_id: str
    time: int
    parts: tuple[Part, ...] = ()
    failed: tuple[Missing, ...] = ()
    left_out: tuple[Missing, ...] = ()
    stack: str = ""
    later_dates: tuple[int, ...] = ()
    skipped: int = 0
    """The total ns of possible clock jumps before this backup (`skipped_before`).

    Subtract it from `time` to ignore those jumps.
    """
    pinned: bool = False
    origin: Origin | None = None

    def has(self, key: str) -> bool:
        """Return whether the backup has the part with this key."""
        return any(part.key == key for part in self.parts)

    def without(self, lost: Sequence[Part]) -> "Entry":
        """Return a copy of this entry in which the `lost` parts are listed as failed instead of stored."""
        gone = (
            Missing(
                p.key,
                p.name,
                "its restic snapshot is missing from the repository",
                slots=p.slots,
                node_id=p.node_id,
            )
            for p in lost
        )
        parts = tuple(part for part in self.parts if part not in lost)
        return msgspec.structs.replace(self, parts=parts, failed=(*self.failed, *gone))

    def lost(self, snapshots: Sequence[Snapshot]) -> list[Part]:
        """Return the parts of this backup that need a restic snapshot which is not among `snapshots`."""
        there = {each.id[:8] for each in snapshots}
        return [
            part for part in self.parts if any(id[:8] not in there for id in (part.snapshot, *part.layers))
        ]


async def list_backups(repository: Repository, snapshots: Sequence[Snapshot], cache: Path) -> list[Entry]:
    """Return a summary of each backup among the snapshots, oldest first.

    `cache` is the folder in which this repository's summaries are cached.
    """
    manifests = {each.id: each for each in sorted(snapshots, key=order_of) if is_manifest(each)}
    pinned = {tag_of(each, "backup") for each in pins(snapshots)}
    entries = [
        msgspec.structs.replace(entry, skipped=skipped_before(snapshot), pinned=entry.id in pinned)
        for id, snapshot in manifests.items()
        if (entry := await _entry(repository, id, cache / id))
    ]
    with contextlib.suppress(OSError):
        for file in cache.iterdir():
            if file.name not in manifests:
                file.unlink()
    return entries


async def _entry(repository: Repository, snapshot: str, file: Path) -> Entry | None:
    if (cached := read_or_report(file, json_of(Entry), "the repository is read instead")) is not None:
        return cached
    if (manifest := await read_manifest(repository, snapshot)) is None:
        return None
    entry = _summary(manifest)
    with contextlib.suppress(OSError):
        file.parent.mkdir(mode=0o700, parents=True, exist_ok=True)
        write_durably(file, msgspec.json.encode(entry), wait=False)
    return entry


def _volume(volume: VolumePart) -> Part:
    return Part(
        volume.key,
        volume.kind,
        volume.name,
        volume.stored.snapshot,
        volume.size,
        volume.node,
        volume.stack,
        volume.slots,
        tuple(each.snapshot for each in volume.streams[1:]),
        node_id=volume.node_id,
        inconsistent=volume.inconsistent,
        near_limit=volume.near_limit,
    )


def _summary(manifest: Manifest) -> Entry:
    def part(key: str, kind: str, name: str, stored: Stored, stack: str = "") -> Part:
        return Part(key, kind, name, stored.snapshot, stored.size, stack=stack)

    parts = (
        part("state", "state", "cluster", manifest.state),
        *map(_volume, manifest.volumes),
        *(part(i.key, "image", short(i.id), i.stored, stack=i.stack) for i in manifest.images),
        *(part(d.key, "dump", d.service, d.stored, stack=d.stack) for d in manifest.dumps),
    )
    return Entry(
        manifest.id,
        manifest.cluster_id,
        manifest.time,
        parts,
        manifest.failed,
        tuple(summarized(manifest.left_out)),
        manifest.stack,
        manifest.later_dates,
        origin=manifest.origin,
    )
