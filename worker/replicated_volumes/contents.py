"""Manages a replicated volume's files on this node: the data that containers see, an incoming
copy, and set-aside data. All of this blocks.

`_data` is replaced only by a whole copy, at one moment. What a copy had when it broke off stays for the next
one to begin with; nobody else reads it.
"""

import os
import re
from collections import Counter
from collections.abc import Collection
from pathlib import Path

import msgspec
from msgspec.structs import replace

from cluster.errors import Conflict, NotFound
from cluster.objects import SetAside
from cluster.system.state_files import read_or_report, write_durably
from cluster.volumes.replicated import FOLDER, IMAGE, size_option
from cluster.volumes.set_aside import copy_name, stamp_at
from worker.replicated_volumes import disk
from worker.replicated_volumes.copying import stamps
from worker.replicated_volumes.copying.pipes import CopyFailed
from worker.replicated_volumes.copying.stamps import Stamps
from worker.replicated_volumes.replacements import Journal, inode_of
from worker.replicated_volumes.state import State
from worker.replicated_volumes.storage import ASIDE, DATA, EARLIER, INCOMING, Storage
from worker.runtime.rootfs import remove_tree
from worker.syscalls import sync_file_system
from worker.volumes.store import check_unmounted, size_of

MAX_TIME = 2**63 - 1
"""Modification times are capped at this: a file's may be later than the cluster's state can hold."""

_SNAPSHOTS = "snapshots"
_WHOLE = ".whole"
"""Beside a snapshot that is on the disk with all of its data."""
_ID = re.compile(r"[0-9A-Za-z][0-9A-Za-z-]{0,99}")


class Contents(Storage):
    """Contents replaces the files of one volume."""

    def __init__(self, data: Path) -> None:
        super().__init__(data)
        self.readers: Counter[str] = Counter()
        """The copies and exports that use each snapshot now, without the volume's lock."""

    # --- copies by rsync ----------------------------------------------------------------------------------

    def begin(self, now: Stamps) -> tuple[Path, list[Path]]:
        """Return the folder for a copy, and others that have much of what will be in it. `now`: the stamps of
        the source's files."""
        incoming, earlier = self._root / INCOMING, self._root / EARLIER
        like: list[Path] = []
        if self.storage == FOLDER:
            if incoming.exists():
                remove_tree(earlier)
                incoming.rename(earlier)
            incoming.mkdir(mode=0o700)
            like = [each for each in (earlier, self.data) if each.is_dir()]
        elif not incoming.exists():
            disk.btrfs("subvolume", "snapshot", self._root / DATA, incoming)
        decode = msgspec.msgpack.Decoder(Stamps).decode
        before: Stamps = read_or_report(self._stamps, decode, "all files are compared") or {}
        self._stamps.unlink(missing_ok=True)
        for folder in like or [incoming]:
            stamps.outdate(folder, before, now)
        return incoming, like

    def passed(self, source: Stamps) -> None:
        """Note that a copy by rsync has ended, with the stamps of the source's files."""
        sync_file_system(str(self._root / INCOMING))
        write_durably(self._stamps, msgspec.msgpack.encode(source))

    def finish(self, state: State | None = None) -> None:
        """Put the whole copy by rsync in the content's place."""
        self._exchange(self._root / INCOMING)
        self.note(state or self.state)
        self._clear()
        self.keep_snapshots(())

    # --- snapshots, in an image ---------------------------------------------------------------------------

    @property
    def snapshot_folder(self) -> Path:
        """Return the folder of the snapshots."""
        (folder := self._disk / _SNAPSHOTS).mkdir(mode=0o700, exist_ok=True)
        return folder

    def snapshots(self) -> list[str]:
        """Return the names of the whole snapshots, the oldest first."""
        return sorted(each.name.removesuffix(_WHOLE) for each in self.snapshot_folder.glob(f"*{_WHOLE}"))

    def snapshot_names(self) -> list[str]:
        """Return the names of all snapshots, also of half ones."""
        return sorted({each.name.removesuffix(_WHOLE) for each in self.snapshot_folder.iterdir()})

    def snapshot(self, name: str) -> Path:
        """Make a read-only snapshot of the content."""
        disk.btrfs("subvolume", "snapshot", "-r", self._disk / DATA, path := self.snapshot_folder / name)
        return path

    def check_subvolumes(self) -> None:
        """Raise CopyFailed if a program has made subvolumes of its own, which no snapshot holds."""
        if disk.btrfs("subvolume", "list", "-o", self._disk / DATA).strip():
            raise CopyFailed("it has Btrfs subvolumes in it, which can't be copied: use storage=folder")

    def mark_whole(self, name: str) -> None:
        """Note that a snapshot can be the base of later ones."""
        if not (self.snapshot_folder / _checked(name)).is_dir():
            raise CopyFailed("the snapshot did not arrive")
        sync_file_system(str(self._disk))
        (self.snapshot_folder / f"{name}{_WHOLE}").touch()

    def adopt(self, name: str, state: State) -> None:
        """Put a whole snapshot's data in the content's place."""
        self._clear()
        self._stamps.unlink(missing_ok=True)
        disk.btrfs("subvolume", "snapshot", self.snapshot_folder / name, self._disk / INCOMING)
        self._exchange(self._disk / INCOMING)
        self.note(state)
        self._clear()

    def keep_snapshots(self, names: Collection[str]) -> None:
        """Remove all snapshots but these."""
        for name in self.snapshot_names() if self.storage == IMAGE else ():
            if name not in names:
                self.drop_snapshot(name)

    def drop_snapshot(self, name: str) -> None:
        """Remove a snapshot, or leave that to its last reader: Btrfs refuses it during a send, and would
        take the files from under an export."""
        with self._lock:
            (self.snapshot_folder / f"{name}{_WHOLE}").unlink(missing_ok=True)
            if not self.readers[name]:
                self._remove(self.snapshot_folder / name)

    def start_cleaner(self) -> None:
        """Have Btrfs begin to free deleted snapshots. By itself it does so for many at once, which in a small
        file system uses up the room that it may promise to metadata, and writers wait. Raises CopyFailed."""
        disk.btrfs("filesystem", "sync", self._disk)

    # --- what is set aside --------------------------------------------------------------------------------

    def stage(self) -> Path:
        """Return an empty folder for data that is to take the content's place."""
        self._clear()
        self._stamps.unlink(missing_ok=True)
        incoming = self._root / INCOMING
        disk.btrfs("subvolume", "create", incoming) if self.storage == IMAGE else incoming.mkdir()
        incoming.chmod(0o755)
        return incoming

    def check_fits(self, folder: Path, capacity: int) -> None:
        """Raise Conflict if a folder's files are too many for a capacity; a full volume's own still fit."""
        if capacity and (size := size_of(folder)) > capacity + capacity // 20:
            name = self._home.name
            raise Conflict(
                f"the data takes {size_option(size)}, and volume {name} has size={size_option(capacity)}: "
                f"give it a larger size, as with `shoal volume resize {name} SIZE`"
            )

    @property
    def staged(self) -> bool:
        """Tell whether an unfinished copy or import has left something."""
        return (self._root / INCOMING).exists()

    def unstage(self) -> None:
        """Free the disk space of an unfinished copy or import."""
        self._stamps.unlink(missing_ok=True)
        self._clear()
        if self.storage == IMAGE:
            disk.reclaim(self._disk)
            self.fit()

    def swap(self, source: Path, old: SetAside, state: State, *, keep: bool = True) -> str:
        """Put a staged or set-aside folder in the content's place. The content becomes `old`, unless it is
        empty or nobody wants to `keep` it; return its id then. No interruption deletes either."""
        keep = keep and not self.is_empty()
        place = self._root / ASIDE / _checked(old.id)
        if is_vacant := self._copy_at(old.id) is None:
            self._remove(place / DATA)  # an interrupted swap may have left an empty folder
        place.mkdir(mode=0o700, parents=True, exist_ok=is_vacant)
        if keep:
            old = replace(old, size=size_of(self.data), modified=self.last_modified())
        write_durably(place / "record.json", msgspec.json.encode(old))
        self._stamps.unlink(missing_ok=True)
        self.keep_snapshots(())
        if self.state.role in ("copy", "blank"):
            self.note(State())  # what comes may be nowhere else
        source.rename(place / DATA)
        self._exchange(place / DATA)
        self.note(state)
        if source.parent.parent.name == ASIDE and source.name == DATA:
            remove_tree(source.parent)
        if not keep:
            self.discard(old.id)
        return old.id if keep else ""

    def take_back(self, id: str, source: str) -> None:
        """Undo a `swap` that has stopped before its exchange. The new files were set-aside data `source`."""
        if source:
            self.path_of(id).rename(self._root / ASIDE / _checked(source) / DATA)
        else:
            self.discard(id)

    def identity(self, folder: Path) -> str:
        """Return a text that stays with a folder when that is exchanged. All subvolumes have one inode."""
        if self.storage == IMAGE:
            return f"subvolume {disk.btrfs('inspect-internal', 'rootid', folder).strip()}"
        return inode_of(folder)

    @property
    def journal(self) -> Journal:
        """Return the journal of the volume's replacements."""
        return Journal(self.data, self._copy_at)

    def _copy_at(self, id: str) -> Path | None:
        path = self._root / ASIDE / _checked(id) / DATA
        return path if path.is_dir() and not Contents(path).is_empty() else None

    def last_modified(self) -> int:
        """Return the latest time (ns) at which something in the content was written; 0 if it is empty."""
        paths = (
            Path(place, name) for place, folders, files in os.walk(self.data) for name in (*folders, *files)
        )
        return min(max((max(0, path.lstat().st_mtime_ns) for path in paths), default=0), MAX_TIME)

    def empty(self) -> None:
        """Delete the volume's data and snapshots, and mark it blank. Raises Conflict for a foreign mount."""
        if self.storage != IMAGE:
            check_unmounted(self.data)
        self._exchange(self.stage())
        self.note(State("blank"))
        self._clear()
        self.keep_snapshots(())

    def path_of(self, id: str) -> Path:
        """Return the folder of set-aside data. Raises NotFound."""
        path = self._root / ASIDE / id / DATA
        if not _ID.fullmatch(id) or not path.is_dir():
            raise NotFound(f"volume {self._home.name} has no set-aside data {id} on this node")
        return path

    def discard(self, id: str) -> None:
        """Remove set-aside data, whole or not at all. Raises NotFound."""
        path = self.path_of(id)
        self._remove(doomed := self._root / EARLIER)
        path.rename(doomed)
        remove_tree(path.parent)
        self._remove(doomed)

    def discard_former_copies(self, conversion: str) -> bool:
        """Remove the copies that were set aside for this conversion, and tell whether there were any."""
        former = [each.id for each in self.set_aside() if conversion and each.conversion == conversion]
        for id in former:
            self.discard(id)
        return bool(former)


def new_set_aside(reason: str, now: int, conversion: str = "") -> SetAside:
    """Return the record of data that is set aside now (ns); its id is that time, in UTC."""
    return SetAside(id=stamp_at(now), at=now, reason=reason, conversion=conversion)


def set_aside_name(name: str, why: str, now: int) -> str:
    """Return the name of a local volume that is set aside now (ns)."""
    return copy_name(name, stamp_at(now), why)


def _checked(name: str) -> str:
    if not _ID.fullmatch(name):
        raise CopyFailed(f"{name!r} is not a valid snapshot name")
    return name
