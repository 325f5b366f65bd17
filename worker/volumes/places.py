"""Local data lies in a volume's own folder, at a path of the host, or on a block device."""

import os
import tempfile
from collections.abc import Iterator, Mapping
from contextlib import contextmanager, suppress
from dataclasses import dataclass
from pathlib import Path

from cluster.errors import NotFound
from cluster.volumes.local_options import is_bind, is_local_device
from worker.runtime.mounts.filesystems import mount_volume, unmount_volume
from worker.runtime.mounts.mountinfo import is_mount_point
from worker.volumes.store import DEVICE_MOUNT, VolumeStore

LOST_AND_FOUND = "lost+found"
"""A blank ext4 has this folder, which belongs to the file system and not to the data."""


@dataclass(frozen=True)
class Place:
    """`source` is a volume's name or a bound path. `path` is what containers mount, and `options` name the
    device that is mounted there for them."""

    source: str
    path: Path
    options: Mapping[str, str]

    @property
    def device(self) -> str:
        """Return the folder or block device that a volume's options name, or ""."""
        return self.options.get("device", "")

    @property
    def of_host(self) -> bool:
        """Return whether the data outlives any volume, as it is a folder or a disk of the host."""
        return bool(self.device) or self.source.startswith("/")

    @property
    def is_block_device(self) -> bool:
        """Return whether the files can be seen only by mounting them."""
        return bool(self.device) and not is_bind(self.options)


def place_of(store: VolumeStore, source: str, options: Mapping[str, str] | None = None) -> Place | None:
    """Return where a source's data is, or would be; None if it is no local data, or its place is unknown.

    `options` are those that the volume is about to get.
    """
    if source.startswith("/"):
        return Place(source, Path(source), {})
    with suppress(NotFound):
        volume = store.get(source)
        if volume.driver != "local" or volume.unusable:
            return None
        options = options or volume.mount_options
    if options and not is_local_device(options):
        return None
    return Place(source, store.root / source / "_data", options or {})


@contextmanager
def opened(store: VolumeStore, place: Place) -> Iterator[Path]:
    """Yield the path at which the files are. Blocks. Raises VolumeUnavailable, OSError."""
    if not place.is_block_device:
        yield Path(place.device or place.path)
        return
    # The volume's own mount comes and goes with its containers.
    folder = Path(tempfile.mkdtemp(prefix=DEVICE_MOUNT, dir=store.root))
    try:
        mount_volume(place.source, folder, place.options)
        yield folder
    finally:
        unmount_volume(folder)
        folder.rmdir()


def drop_stale_mount(place: Place, folder: Path) -> None:
    """Unmount a volume that still shows an earlier disk than `folder`. Running containers keep theirs."""
    if place.device and is_mount_point(place.path) and not place.path.samefile(folder):
        unmount_volume(place.path)


def is_blank(path: Path) -> bool:
    """Return whether a path is a folder without data. Raises OSError."""
    if not path.is_dir():
        return False
    with os.scandir(path) as entries:
        return all(entry.name == LOST_AND_FOUND for entry in entries)
