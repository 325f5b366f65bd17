"""A volume on a disk of its own is restored in place, as a mount point can't be exchanged for a folder.

The new files are unpacked into a work folder on that disk, and the old ones are copied to another volume.
Only then do the old files make way. A journal on the node names the phase, so that an interrupted refill is
undone or finished before any container sees the volume. All functions here block.
"""

import os
import shutil
from contextlib import suppress
from enum import StrEnum
from pathlib import Path

import msgspec
from msgspec.structs import replace

from cluster.errors import Conflict
from cluster.objects.data_claim import DataMark
from cluster.system.state_files import json_of, make_folder, read_state, write_durably
from worker.runtime.rootfs import remove_tree
from worker.syscalls import sync_file_system
from worker.volumes import marks
from worker.volumes.places import LOST_AND_FOUND, Place, opened, place_of
from worker.volumes.store import REFILLS, VolumeStore

WORK_FOLDER = ".shoal-restore-"
_UNPACKED = "new"


class Phase(StrEnum):
    """An interrupted refill is undone in the first phase, and finished in the others."""

    UNPACKING = "unpacking"
    CLEARING = "clearing"
    FILLING = "filling"


class _Journal(msgspec.Struct, frozen=True):
    work_folder: str
    phase: Phase = Phase.UNPACKING
    mark: DataMark | None = None


def begin(store: VolumeStore, place: Place, folder: Path, now: int) -> Path:
    """Return an empty folder for the new files, on the volume's disk. Raises OSError."""
    journal = _Journal(f"{WORK_FOLDER}{now}")
    _write(store, place, journal)
    (folder / journal.work_folder).mkdir(mode=0o700)
    (unpacked := folder / journal.work_folder / _UNPACKED).mkdir(mode=0o755)
    return unpacked


def old_entries(folder: Path, unpacked: Path) -> list[Path]:
    """Return what the new files will replace."""
    return [each for each in folder.iterdir() if each.name not in (unpacked.parent.name, LOST_AND_FOUND)]


def commit(store: VolumeStore, place: Place, unpacked: Path, mark: DataMark | None) -> None:
    """Decide for the new files. The copy of the old ones must be on its disk by now. Raises OSError."""
    sync_file_system(str(unpacked))
    _write(store, place, _Journal(unpacked.parent.name, Phase.CLEARING, mark))


def settle(store: VolumeStore, place: Place, folder: Path) -> None:
    """Undo or finish a volume's refill, if it has one. The caller holds the volume's mark lock.

    Raises DamagedFile, OSError.
    """
    if place.source not in store.unsettled:
        return
    advice = f"volume {place.source} may be half restored. Remove this file, and restore the volume again"
    journal = read_state(_journal_path(store, place), json_of(_Journal), advice)
    if journal is None:
        return
    work_folder = folder / journal.work_folder
    if not work_folder.is_dir() or work_folder.is_symlink():
        return  # this is not the disk that was being refilled; the journal waits for that one
    unpacked = work_folder / _UNPACKED
    if journal.phase is Phase.CLEARING:
        for entry in old_entries(folder, unpacked):
            remove_tree(entry) if entry.is_dir() and not entry.is_symlink() else entry.unlink()
        sync_file_system(str(folder))
        _write(store, place, journal := replace(journal, phase=Phase.FILLING))
    if journal.phase is Phase.FILLING and unpacked.exists():
        _move_up(unpacked, folder)
        marks.install(store, place, folder, journal.mark)
    remove_tree(work_folder)
    sync_file_system(str(folder))
    _journal_path(store, place).unlink()
    store.unsettled.discard(place.source)


def make_whole(store: VolumeStore, name: str) -> None:
    """Settle an interrupted refill before a volume is used. Raises ShoalError, also while one is at work."""
    with store.mark_lock(name):
        if name in store.refilling:
            raise Conflict(f"volume {name} is being restored: try again when the restore has finished")
        if name in store.unsettled and (place := place_of(store, name)):
            try:
                with opened(store, place) as folder:
                    settle(store, place, folder)
            except OSError as error:
                raise Conflict(f"the restore of volume {name} can't be finished: {error}") from error


def copy_attributes(source: Path, target: Path) -> None:
    """Give a folder the owner, mode, times and extended attributes of another."""
    with suppress(OSError):  # the file system keeps no attributes
        for name in os.listxattr(target):
            if name.startswith(("user.", "system.posix_acl_")):
                os.removexattr(target, name)
    status = source.stat()
    os.chown(target, status.st_uid, status.st_gid)
    shutil.copystat(source, target)


def _move_up(unpacked: Path, folder: Path) -> None:
    for entry in list(unpacked.iterdir()):
        # What fsck has found on this disk stays. The archive keeps what it found on the earlier one.
        if entry.name != LOST_AND_FOUND or not os.path.lexists(folder / LOST_AND_FOUND):
            entry.rename(folder / entry.name)
    copy_attributes(unpacked, folder)
    sync_file_system(str(folder))


def _write(store: VolumeStore, place: Place, journal: _Journal) -> None:
    make_folder(store.root / REFILLS)
    store.unsettled.add(place.source)
    write_durably(_journal_path(store, place), msgspec.json.encode(journal))


def _journal_path(store: VolumeStore, place: Place) -> Path:
    return store.root / REFILLS / place.source
