"""A node marks its copies of guarded data, and keeps a record of each mark (`cluster.volumes.marks`).

A mark is on the data's disk before the record is written. So a power loss never leaves a record that is
ahead of its data, which would make the data look like an older copy. All functions here may block.
"""

import hashlib
import logging
import os
from contextlib import suppress
from pathlib import Path

import msgspec
from msgspec.structs import replace

from cluster.errors import NotFound
from cluster.objects.data_claim import DataMark
from cluster.system.state_files import json_of, make_folder, read_or_report, write_durably
from cluster.volumes.marks import Copy, is_same_state, recency, renewed, reported
from worker.runtime.mounts.mountinfo import is_mount_point
from worker.volumes import mark_attributes
from worker.volumes.databases import has_server_files
from worker.volumes.disk_names import disk_name
from worker.volumes.folder_identity import FolderIdentity, identity_of
from worker.volumes.places import Place, is_blank
from worker.volumes.store import MARK_RECORD, Volume, VolumeStore

log = logging.getLogger("shoal.volumes")

_HOST_RECORDS = ".marks"
"""This folder, among the volumes, has the records of bound paths and devices."""
_EMPTIED_AT_BOOT = ("/run/", "/dev/")


class MarkRecord(msgspec.Struct, frozen=True, kw_only=True):
    """The node has given these `marks` to the data of one place, the latest last."""

    source: str = ""
    marks: tuple[DataMark, ...] = ()
    attached: bool = False
    """The data carries the marks, too."""
    mount_point: str = ""
    """The data's own disk was mounted there."""
    changed_at: int = 0
    """The data's top folder had this ctime (ns)."""
    home_inode: int = 0
    """A plain volume's folder had this inode. Another one shows that the record was copied with the data."""
    file_system: int = 0
    """The data's file system had this id. Another one at the same mount point is another disk."""
    database: bool = False
    """A bound folder, or one that could not take its marks, had the files of a database server."""
    renewals: int = 0
    """The data has counted at least so many renewals. The managers learn only of whole hours."""
    disk: str = ""
    """Data that could not take its marks was on the disk of this `disk_name`."""
    expects_files: bool = False
    """Data that could not take its marks was a database, or a whole disk with files."""
    folder: FolderIdentity | None = None
    """This folder took the marks."""


def record_of(store: VolumeStore, place: Place) -> MarkRecord | None:
    """Return the record of a place, if a guarded task has started there or data was installed."""
    return _read(record_path(store.root, place))


def has_record(store: VolumeStore, volume: Volume) -> bool:
    """Return whether a volume has a record, even a damaged one. Its device is not touched."""
    return record_path(store.root, _place_of(volume)).exists()


def is_unclaimed(store: VolumeStore, volume: Volume) -> bool:
    """Return whether a volume's record shows that only tasks without a claim have used it."""
    record = record_of(store, _place_of(volume))
    return record is not None and not record.marks


def _place_of(volume: Volume) -> Place:
    return Place(volume.name, volume.path, volume.mount_options or {})


def bound_paths(store: VolumeStore) -> list[str]:
    """Return the bound paths that have a record."""
    records = map(_read, (store.root / _HOST_RECORDS).glob("*.json"))
    return [record.source for record in records if record and record.source.startswith("/")]


def examine(store: VolumeStore, place: Place, folder: Path) -> Copy | None:
    """Describe the copy whose files are at `folder`; None if nothing can be read there."""
    try:
        return _examine(store, place, folder)
    except (OSError, NotFound):
        return None


def _examine(store: VolumeStore, place: Place, folder: Path) -> Copy:
    record = record_of(store, place)
    changed_at, carried, empty = folder.stat().st_ctime_ns, mark_attributes.read(folder), is_blank(folder)
    if record is None:
        return Copy(
            carried=carried,
            empty=empty,
            of_host=place.of_host,
            made_anew=not place.of_host and not store.was_used(place.source),
        )
    # As when a person has moved the whole data root, by a program that drops attributes.
    copied_together = not (place.of_host or record.mount_point or carried) and (
        record.home_inode != place.path.parent.stat().st_ino
    )
    was_stripped = _was_stripped(record, folder)
    has_attributes = record.attached and not copied_together and not was_stripped
    record_stands_in = was_stripped or not (has_attributes or _was_replaced(record, folder))
    return Copy(
        carried=record.marks if record_stands_in else carried,
        recorded=record.marks,
        missed_renewal=has_attributes and mark_attributes.renewals(folder) < record.renewals,
        empty=empty,
        of_host=place.of_host,
        unmounted=_is_unmounted(record) and not _is_as_recorded(record, folder),
        changed=changed_at > record.changed_at,
        replaceable=has_attributes and not carried and _is_replaceable(store, place, record, folder),
    )


def _was_stripped(record: MarkRecord, folder: Path) -> bool:
    """Return whether the very folder that was marked has got files from a tool that copies attributes.

    `rsync -X` removes the marks, and `cp -a` brings another folder's count of renewals. A snapshot has the
    folder's identity too, but it has the folder's own earlier marks or count, or else an earlier ctime.
    """
    if not (record.folder and record.folder.is_lasting and _is_marked_folder(record, folder)):
        return False
    latest = record.marks[-1]
    own = next((each for each in mark_attributes.read(folder) if each.identity == latest.identity), None)
    if own is None:
        return not is_blank(folder)
    return is_same_state(own, latest) and mark_attributes.has_foreign_count(folder)


def _is_marked_folder(record: MarkRecord, folder: Path) -> bool:
    """Return whether a folder is the one that took the marks, and is not in a state from before that."""
    is_same = record.attached and folder.is_dir() and record.folder == identity_of(folder)
    return is_same and folder.stat().st_ctime_ns >= record.changed_at


def _was_replaced(record: MarkRecord, folder: Path) -> bool:
    """Return whether a folder that could not take its marks is on another disk now, or has lost all files."""
    if not _is_lasting_folder(folder):
        return False
    is_emptied = record.expects_files and is_blank(folder)
    return is_emptied or _is_unmounted(record) or _is_other_disk(record, folder)


def _is_other_disk(record: MarkRecord, folder: Path) -> bool:
    return bool(record.disk) and disk_name(folder) != record.disk


def _described(record: MarkRecord, place: Place, folder: Path) -> MarkRecord:
    """Add to a record what `_was_replaced` needs to know of a folder that could not take its marks."""
    is_whole_disk = place.is_block_device or record.mount_point == str(folder.resolve())
    database = record.database or has_server_files(folder.resolve())
    return replace(
        record,
        disk=disk_name(folder) if is_whole_disk or record.mount_point else "",
        database=database,
        expects_files=database or (is_whole_disk and not is_blank(folder)),
    )


def _is_lasting_folder(path: Path) -> bool:
    """Editors replace a single file by another, which would lose its attributes."""
    return path.is_dir() and not str(path.resolve()).startswith(_EMPTIED_AT_BOOT)


def _is_as_recorded(record: MarkRecord, folder: Path) -> bool:
    """Return whether a folder carries the record's latest mark, and has missed no renewal."""
    carried = mark_attributes.read(folder)
    has_mark = record.attached and any(is_same_state(each, record.marks[-1]) for each in carried)
    return has_mark and mark_attributes.renewals(folder) >= record.renewals


def _is_unmounted(record: MarkRecord) -> bool:
    return bool(record.mount_point) and not _has_mount(Path(record.mount_point))


def _has_mount(path: Path) -> bool:
    """`ismount` alone misses a bind mount within one file system."""
    return os.path.ismount(path) or is_mount_point(path)


def vacant_mount_point(store: VolumeStore, place: Place) -> str:
    """Return where the disk with a place's data was mounted, if neither a disk nor the data is there."""
    record = record_of(store, place)
    if record is None or not _is_unmounted(record):
        return ""
    return "" if present_mark(store, place, Path(place.device or place.path)) else record.mount_point


def _is_replaceable(store: VolumeStore, place: Place, record: MarkRecord, folder: Path) -> bool:
    """Return whether a place is a bound folder within the same disk as before, and without a database."""
    if not place.source.startswith("/"):
        return False
    mount_point = _own_mount_point(store, folder)
    is_same_disk = (mount_point, os.statvfs(folder).f_fsid) == (record.mount_point, record.file_system)
    is_whole_disk = mount_point == str(folder.resolve())
    return is_same_disk and not (is_whole_disk or record.database or _is_bound_database(place, folder))


def _is_bound_database(place: Place, folder: Path) -> bool:
    return place.source.startswith("/") and has_server_files(folder.resolve())


def present_mark(store: VolumeStore, place: Place, folder: Path) -> DataMark | None:
    """Return the mark of the copy at `folder`, if that is the data which the node marked there last."""
    return reported(examine(store, place, folder))


def note_start(store: VolumeStore, place: Place, folder: Path, given: DataMark | None) -> None:
    """Mark the copy on which a task has started. A full disk does not stop the task."""
    if (copy := examine(store, place, folder)) is None:
        return
    marks = copy.recorded
    if given is not None:
        others = [each for each in marks if each.identity != given.identity]
        marks = (*others, renewed(copy, given))[-mark_attributes.KEPT_MARKS :]
    with suppress(OSError):  # `_write` notices a disk that takes no marks
        put_back(store, place, folder, in_use=False)
    try:
        _write(store, place, folder, marks)
    except OSError as error:
        log.warning("can't record the mark of data", extra={"source": place.source, "error": str(error)})


def renew(store: VolumeStore, place: Place, folder: Path) -> None:
    """Outdate all copies that were made of the marked data so far. Raises OSError."""
    record = record_of(store, place)
    if record is None or not record.marks or not _is_still_mounted(record, folder):
        return
    updated = record
    if _is_as_recorded(record, folder):
        database = record.database or _is_bound_database(place, folder)
        renewals = mark_attributes.renew(folder)
        updated = replace(record, renewals=renewals, database=database, folder=identity_of(folder))
    elif not record.attached and _is_lasting_folder(folder):
        updated = _described(record, place, folder)  # the task may have filled or emptied the folder
    if updated != record:
        write_durably(record_path(store.root, place), msgspec.json.encode(updated))


def put_back(store: VolumeStore, place: Place, folder: Path, *, in_use: bool) -> None:
    """Give the folder that was marked the marks that a tool has removed or overwritten. Raises OSError.

    A folder that a task has had `in_use` until now is no snapshot, so its earlier marks are replaced too.
    """
    record = record_of(store, place)
    if record is None or not (_is_marked_folder if in_use else _was_stripped)(record, folder):
        return
    if _is_as_recorded(record, folder) and not mark_attributes.has_foreign_count(folder):
        return
    mark_attributes.set_renewals(folder, record.renewals)
    carried = {each.identity: recency(each) for each in mark_attributes.read(folder)}
    for mark in record.marks:
        if carried.get(mark.identity, (-1, -1)) < recency(mark):
            mark_attributes.attach(folder, mark)
    updated = replace(record, changed_at=folder.stat().st_ctime_ns)
    write_durably(record_path(store.root, place), msgspec.json.encode(updated))
    log.info("put back the mark of data", extra={"source": place.source})
    store.marks_changed.add(place.source)


def _is_still_mounted(record: MarkRecord, folder: Path) -> bool:
    """Return whether a folder is on the file system on which its running task has started."""
    has_same_id = os.statvfs(folder).f_fsid == record.file_system
    return has_same_id and not _is_unmounted(record) and not _is_other_disk(record, folder)


def install(store: VolumeStore, place: Place, folder: Path, mark: DataMark | None) -> None:
    """Give a copy that came from elsewhere this mark, in place of all that it has. Raises OSError."""
    mark_attributes.clear(folder)
    _write(store, place, folder, (mark,) if mark else ())


def unmark(store: VolumeStore, place: Place, folder: Path) -> None:
    """Make a folder's files count as of unknown age, so that no mark is put back. Raises OSError."""
    if (record := record_of(store, place)) is not None:
        write_durably(record_path(store.root, place), msgspec.json.encode(replace(record, folder=None)))
    mark_attributes.clear(folder)


def outdate_all(store: VolumeStore) -> None:
    """Make this machine's copies older than those of the one with the same identity. Raises OSError.

    Both machines may mount the same bound path or device, so these only lose this machine's record.
    """
    for path in (store.root / _HOST_RECORDS).glob("*.json"):
        record = _read(path)
        path.unlink()
        if record is not None:
            store.marks_changed.add(record.source)
    for place in map(_place_of, store.all()):
        if not place.of_host and (mark := present_mark(store, place, place.path)):
            before = mark.generation - 1
            with store.mark_lock(place.source):  # or a running task would get its mark back
                install(store, place, place.path, replace(mark, generation=before, used_at=before))


def _write(store: VolumeStore, place: Place, folder: Path, marks: tuple[DataMark, ...]) -> None:
    needs_mark = bool(marks) and _is_lasting_folder(folder)
    attached = needs_mark and mark_attributes.attach(folder, marks[-1])
    record = MarkRecord(
        source=place.source,
        marks=marks,
        attached=attached,
        mount_point="" if place.is_block_device else _own_mount_point(store, folder),
        changed_at=folder.stat().st_ctime_ns,
        file_system=os.statvfs(folder).f_fsid,
        database=_is_bound_database(place, folder),
        renewals=mark_attributes.renewals(folder),
        folder=identity_of(folder) if attached else None,
    )
    if needs_mark and not attached:
        record = _described(record, place, folder)
    if not place.of_host:
        record = replace(record, home_inode=place.path.parent.stat().st_ino)
    path = record_path(store.root, place)
    if place.of_host:
        make_folder(path.parent)
    write_durably(path, msgspec.json.encode(record))
    store.marks_changed.add(place.source)


def _own_mount_point(store: VolumeStore, folder: Path) -> str:
    """Return where a folder's file system is mounted; "" if the node's records are below that, too."""
    real = folder.resolve()
    point = next(each for each in (real, *real.parents) if _has_mount(each))
    return "" if store.root.resolve().is_relative_to(point) else str(point)


def record_path(volumes: Path, place: Place) -> Path:
    """Return where a place's record is. A plain volume's record is renamed and removed with the volume."""
    if not place.of_host:
        return place.path.with_name(MARK_RECORD)
    digest = hashlib.sha256((place.source + place.device).encode()).hexdigest()
    return volumes / _HOST_RECORDS / f"{digest}.json"


def _read(path: Path) -> MarkRecord | None:
    return read_or_report(path, json_of(MarkRecord), "the data's next task writes it again")
