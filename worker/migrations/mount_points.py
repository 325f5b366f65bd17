"""0.3.0 left an empty file in `volumes/.mount-points` for each volume and bound path that was a mount point.

The file's name is only a digest, so its source is sought among the volumes, the containers' binds and the
machine's mount points. A file whose source is in none of these stays for a later start.
"""

import hashlib
import os
from collections.abc import Iterator
from pathlib import Path

import msgspec

from cluster.system.state_files import read_or_report
from worker.migrations.changes import Change, Remove, Write
from worker.model.container import MountKind, decode_config
from worker.runtime.directory import CONFIG
from worker.runtime.mounts.mountinfo import in_fstab, parse
from worker.volumes.marks import MarkRecord, record_path
from worker.volumes.places import Place
from worker.volumes.store import recorded_options


def record_mount_points(data_root: Path) -> list[Change]:
    """Turn each such file into a record without marks, which keeps tasks off the bare mount point."""
    volumes = data_root / "volumes"
    if not (folder := volumes / ".mount-points").is_dir():
        return []
    places = {hashlib.sha256(place.source.encode()).hexdigest(): place for place in _places(data_root)}
    notes = sorted(folder.iterdir())
    changes: list[Change] = []
    for note in notes:
        if (place := places.get(note.name)) is None:
            continue
        if not place.device and not (path := record_path(volumes, place)).exists():
            record = MarkRecord(source=place.source, mount_point=os.path.realpath(place.path))
            changes.append(Write(path, msgspec.json.encode(record)))
        changes.append(Remove(note))
    if all(note.name in places for note in notes):
        changes.append(Remove(folder))
    return changes


def _places(data_root: Path) -> Iterator[Place]:
    for data in data_root.glob("volumes/[!.]*/_data"):
        yield Place(data.parent.name, data, recorded_options(data.parent))
    mounted = parse(Path("/proc/thread-self/mountinfo").read_text(errors="surrogateescape"))
    for path in (*_binds(data_root), *in_fstab(), *(Path(each.point) for each in mounted)):
        if str(path).isprintable():  # else no task can name it
            yield Place(str(path), path, {})


def _binds(data_root: Path) -> Iterator[Path]:
    for file in data_root.glob(f"containers/*/{CONFIG}"):
        if config := read_or_report(file, decode_config, "its bound paths are not migrated"):
            mounts = config.mounts
            yield from (each.source for each in mounts if each.kind is MountKind.BIND and each.source)
