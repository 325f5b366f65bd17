"""A guarded task starts only on the data that its claims mean, never on a volume or folder that is new."""

import hashlib
import os
from contextlib import suppress
from pathlib import Path

from cluster.errors import NotFound
from cluster.system.state_files import sync_soon, write_durably
from worker.volumes.store import VolumeStore

_MOUNT_POINTS = ".mount-points"
"""This folder, among the volumes, has a file for each path that was a mount point when a task last began."""


def why_missing(volumes: VolumeStore, source: str) -> str:
    """Say how a volume or bound path on which a task has run was lost; "" if it is here."""
    path = _path(volumes, source)
    if path is None or not os.path.exists(path):
        return "is missing"
    if not source.startswith("/") and volumes.get(source).options:  # it is mounted at the start
        return ""
    if not source.startswith("/") and volumes.get(source).unusable:  # the mount repairs or refuses it
        return ""
    if not source.startswith("/") and not volumes.was_used(source):
        return "was removed and made anew"
    return "is empty, as its disk is not mounted" if is_unmounted(volumes, source) else ""


def is_unmounted(volumes: VolumeStore, source: str) -> bool:
    """Return whether a volume or bound path was a disk of its own, and is an empty folder now."""
    path = _path(volumes, source)
    if path is not None and _mark(volumes, source).exists() and not _is_mount_point(path):
        with suppress(OSError):
            return not os.listdir(path)
    return False


def note_mount_point(volumes: VolumeStore, source: str) -> None:
    """Record whether a volume or bound path is a disk of its own, which leaves an empty folder behind."""
    path, mark = _path(volumes, source), _mark(volumes, source)
    with suppress(OSError):  # a full disk must not stop the task
        if path is not None and _is_mount_point(path):
            if not mark.exists():
                mark.parent.mkdir(exist_ok=True)
                write_durably(mark, b"", wait=False)
                sync_soon(volumes.root)
        else:
            mark.unlink()


def _path(volumes: VolumeStore, source: str) -> Path | None:
    with suppress(NotFound):
        return Path(source) if source.startswith("/") else volumes.get(source).path
    return None


def _is_mount_point(path: Path) -> bool:
    return os.path.ismount(os.path.realpath(path))


def _mark(volumes: VolumeStore, source: str) -> Path:
    return volumes.root / _MOUNT_POINTS / hashlib.sha256(source.encode()).hexdigest()
