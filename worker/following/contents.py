"""A replicated volume's files on this node: what containers see, a copy that is being made, and what was set
aside. All of this blocks.

`_data` is replaced only by a whole copy, at one moment. What a copy had when it broke off stays for the next
one to begin with; nobody else reads it. All lies in the volume's own folder, or in a disk image there, whose
`_data` is then bound to the folder's.
"""

import os
import re
import subprocess
import threading
from collections.abc import Collection
from contextlib import suppress
from datetime import UTC, datetime
from pathlib import Path

import msgspec
from msgspec.structs import replace

from cluster.codec import UNREADABLE
from cluster.errors import NotFound
from cluster.following import FOLDER, IMAGE
from cluster.objects import SetAside
from cluster.seams import SECOND
from worker.following import disk, stamps
from worker.following.pipes import CopyFailed
from worker.following.stamps import Stamps, touch_changed
from worker.following.state import State
from worker.runtime import syscalls
from worker.runtime.rootfs import remove_tree
from worker.runtime.spawn import ENVIRONMENT
from worker.runtime.syscalls import exchange, sync_file_system
from worker.volumes.store import size_of, write_durably

__all__ = ["Contents", "new_set_aside", "touch_changed"]

_DATA, _INCOMING, _EARLIER, _ASIDE, _SNAPSHOTS = "_data", "incoming", "earlier", "aside", "snapshots"
_WHOLE = ".whole"
"""Beside a snapshot that is on the disk with all of its data."""
_ID = re.compile(r"[0-9A-Za-z][0-9A-Za-z-]{0,99}")


class Contents:
    """The files of one volume; `data` is the folder that containers mount."""

    def __init__(self, data: Path) -> None:
        self.data, self._home = data, data.parent
        self._image, self._new_image = self._home / "disk.img", self._home / "disk.new"
        self._disk = self._home / "disk"
        self._packed = self._home / "packed"
        """While it exists beside the image, the folder's own files are left-overs."""
        self._stamps = self._home / "stamps"
        self._lock = threading.RLock()
        self.state = self._load()

    # --- the state ----------------------------------------------------------------------------------------

    def note(self, state: State) -> None:
        """Remember what the content is, also through a power loss."""
        with self._lock:
            if state != self.state:
                write_durably(self._home / "state.json", msgspec.json.encode(state))
                self.state = state

    def release(self, *, released: bool) -> None:
        """Remember whether this node has ceased to make the owner promises."""
        with self._lock:
            self.note(replace(self.state, released=released))

    def own(self, generation: int) -> None:
        """Make what is here the present data."""
        if self.state != State("present", generation):
            self._stamps.unlink(missing_ok=True)
            self.note(State("present", generation))
            write_durably(self._home / "generation", str(generation).encode())  # for earlier releases

    def _load(self) -> State:
        with suppress(FileNotFoundError, *UNREADABLE):
            return msgspec.json.decode((self._home / "state.json").read_bytes(), type=State)
        with suppress(FileNotFoundError, ValueError):
            return State(generation=int((self._home / "generation").read_text()))
        return State()

    # --- the disk -----------------------------------------------------------------------------------------

    @property
    def storage(self) -> str:
        """Say how the volume is kept here."""
        return IMAGE if self._image.exists() else FOLDER

    @property
    def _root(self) -> Path:
        return self._disk if self.storage == IMAGE else self._home

    @property
    def is_open(self) -> bool:
        """Tell whether `data` shows the content."""
        return self.storage == FOLDER or self._disk.is_mount()

    def open(self, *, idle: bool) -> None:
        """Make `data` show the content, and finish what was interrupted. With `idle`, no container runs on
        it, and an image that an error has made read-only is mounted anew. Raises CopyFailed, OSError."""
        with self._lock:
            if self.storage == FOLDER:
                if self._disk.exists() and not self._new_image.exists():
                    raise CopyFailed(f"{self._image} is gone, and the volume's data with it")
                if self._new_image.exists():
                    self._abandon_image()
                return
            if idle and self._disk.is_mount() and disk.failed(self._disk):
                self.close()
            if not self._disk.is_mount():
                disk.unmount(self.data)
                disk.mount(self._image, self._disk)
            if self._packed.exists():
                self._remove_unpacked()
            self._bind()

    def close(self) -> None:
        """Unmount the image."""
        with self._lock:
            if self.storage == IMAGE:
                disk.unmount(self.data)
            disk.unmount(self._disk)

    def error(self) -> str:
        """Say what is wrong with the disk; "" if nothing."""
        if disk.spare(self._home) < 0:
            return f"the disk of {self._home.parent} is full, or nearly so"
        if self.storage == IMAGE and self._disk.is_mount() and disk.failed(self._disk):
            return "its file system is read-only after a write error, as on a full disk: restart its task"
        return ""

    def check_room(self, more: int) -> int:
        """Return the spare bytes of the node's disk. Raises CopyFailed unless it takes so many more."""
        if self.storage == IMAGE:
            sync_file_system(str(self._disk))  # only then does the image take its room
        return disk.check_room(self._home, more)

    def pack(self) -> None:
        """Move the content from the folder into a disk image, while nobody writes to it. Until one moment the
        folder counts, from then on the image. Raises CopyFailed, OSError."""
        with self._lock:
            folders = [self.data, *(self._home / _ASIDE / each.id / _DATA for each in self.set_aside())]
            disk.check_room(self._home, sum(map(size_of, folders)))
            self._abandon_image()
            try:
                disk.create(self._new_image)
                disk.mount(self._new_image, self._disk)
                for folder in folders:
                    _copy_into_subvolume(folder, self._disk / folder.relative_to(self._home))
                for record in self._home.glob(f"{_ASIDE}/*/record.json"):
                    with suppress(FileNotFoundError):  # it has no data
                        (self._disk / record.relative_to(self._home)).write_bytes(record.read_bytes())
                sync_file_system(str(self._disk))
                write_durably(self._packed, b"")
            except BaseException:
                self._abandon_image()
                raise
            self._new_image.rename(self._image)
            sync_file_system(str(self._home))
            self.open(idle=True)

    def _abandon_image(self) -> None:
        disk.unmount(self._disk)
        with suppress(FileNotFoundError):
            self._disk.rmdir()
        self._packed.unlink(missing_ok=True)
        self._new_image.unlink(missing_ok=True)

    def _remove_unpacked(self) -> None:
        disk.unmount(self.data)
        (blank := self._home / "blank").mkdir(exist_ok=True)
        exchange(str(blank), str(self.data))  # a volume without `_data` counts as half made
        for name in ("blank", _ASIDE, _INCOMING, _EARLIER):
            remove_tree(self._home / name)
        for path in self.data.iterdir():  # after a second try
            remove_tree(path) if path.is_dir() and not path.is_symlink() else path.unlink()
        self._packed.unlink()

    def _bind(self) -> None:
        source = self._root / _DATA
        if not os.path.samefile(source, self.data):
            disk.unmount(self.data)
            syscalls.mount(str(source), str(self.data), "", syscalls.MS_BIND)

    def is_empty(self) -> bool:
        """Tell whether the content has no file."""
        with os.scandir(self.data) as entries:
            return next(entries, None) is None

    def size(self) -> int:
        """Return the bytes that the content takes; in an image, with its snapshots."""
        if self.storage == FOLDER:
            return size_of(self.data)
        used = os.statvfs(self._disk)
        aside = sum(each.size for each in self.set_aside())
        return max(0, (used.f_blocks - used.f_bfree) * used.f_frsize - aside)

    # --- copies by rsync ----------------------------------------------------------------------------------

    def begin(self, now: Stamps | None = None) -> tuple[Path, list[Path]]:
        """Return the folder for a copy, and others that have much of what will be in it. `now`: the stamps of
        the source's files, if it sends any."""
        incoming, earlier = self._root / _INCOMING, self._root / _EARLIER
        like: list[Path] = []
        if self.storage == FOLDER:
            if incoming.exists():
                remove_tree(earlier)
                incoming.rename(earlier)
            incoming.mkdir(mode=0o700)
            like = [each for each in (earlier, self.data) if each.is_dir()]
        elif not incoming.exists():
            disk.btrfs("subvolume", "snapshot", self._root / _DATA, incoming)
        before: Stamps = {}
        with suppress(FileNotFoundError, *UNREADABLE):
            before = msgspec.msgpack.decode(self._stamps.read_bytes(), type=Stamps)
        self._stamps.unlink(missing_ok=True)
        for folder in (like or [incoming]) if now is not None else ():
            stamps.outdate(folder, before, now or {})
        return incoming, like

    def passed(self, source: Stamps | int) -> None:
        """Note that a copy by rsync has ended; `source`: the stamps, or else the time at which it began."""
        incoming = self._root / _INCOMING
        if isinstance(source, int):
            touch_changed(incoming, source)
        else:
            sync_file_system(str(incoming))
            write_durably(self._stamps, msgspec.msgpack.encode(source))

    def finish(self, state: State | None = None) -> None:
        """Put the whole copy by rsync in the content's place."""
        self._exchange(self._root / _INCOMING)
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
        disk.btrfs("subvolume", "snapshot", "-r", self._disk / _DATA, path := self.snapshot_folder / name)
        return path

    def check_subvolumes(self) -> None:
        """Raise CopyFailed if a program has made subvolumes of its own, which no snapshot holds."""
        if disk.btrfs("subvolume", "list", "-o", self._disk / _DATA).strip():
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
        disk.btrfs("subvolume", "snapshot", self.snapshot_folder / name, self._disk / _INCOMING)
        self._exchange(self._disk / _INCOMING)
        self.note(state)
        self._clear()

    def keep_snapshots(self, names: Collection[str]) -> None:
        """Remove all snapshots but these."""
        for name in self.snapshot_names() if self.storage == IMAGE else ():
            if name not in names:
                self.drop_snapshot(name)

    def drop_snapshot(self, name: str) -> None:
        """Remove a snapshot."""
        (self.snapshot_folder / f"{name}{_WHOLE}").unlink(missing_ok=True)
        self._remove(self.snapshot_folder / name)

    # --- what is set aside --------------------------------------------------------------------------------

    def stage(self) -> Path:
        """Return an empty folder for data that is to take the content's place."""
        self._clear()
        self._stamps.unlink(missing_ok=True)
        incoming = self._root / _INCOMING
        disk.btrfs("subvolume", "create", incoming) if self.storage == IMAGE else incoming.mkdir()
        incoming.chmod(0o755)
        return incoming

    def unstage(self) -> None:
        """Give the room of an unfinished copy or import back."""
        self._stamps.unlink(missing_ok=True)
        self._clear()
        if self.storage == IMAGE:
            disk.reclaim(self._disk)

    def swap(self, source: Path, old: SetAside, state: State, *, keep: bool = True) -> str:
        """Put a staged or set-aside folder in the content's place. The content becomes `old`, unless it is
        empty or nobody wants to `keep` it; return its id then. No interruption deletes either."""
        keep = keep and not self.is_empty()
        place = self._root / _ASIDE / _checked(old.id)
        place.mkdir(mode=0o700, parents=True)
        old = replace(old, size=size_of(self.data) if keep else 0)
        write_durably(place / "record.json", msgspec.json.encode(old))
        self._stamps.unlink(missing_ok=True)
        self.keep_snapshots(())
        if self.state.role in ("copy", "blank"):
            self.note(State(released=self.state.released))  # what comes may be nowhere else
        source.rename(place / _DATA)
        self._exchange(place / _DATA)
        self.note(state)
        if source.parent.parent.name == _ASIDE and source.name == _DATA:
            remove_tree(source.parent)
        if not keep:
            self.discard(old.id)
        return old.id if keep else ""

    def empty(self) -> None:
        """Remove the content."""
        self._exchange(self.stage())
        self.note(State("blank", released=self.state.released))
        self._clear()
        self.keep_snapshots(())

    def set_aside(self) -> tuple[SetAside, ...]:
        """Return what was set aside, the oldest first."""
        found = []
        for data in self._root.glob(f"{_ASIDE}/*/{_DATA}"):
            try:
                found.append(msgspec.json.decode(data.with_name("record.json").read_bytes(), type=SetAside))
            except (FileNotFoundError, *UNREADABLE):  # data without a record is still somebody's data
                found.append(SetAside(id=data.parent.name, reason="found"))
        return tuple(sorted(found, key=lambda each: (each.at, each.id)))

    def path_of(self, id: str) -> Path:
        """Return the folder of set-aside data. Raises NotFound."""
        path = self._root / _ASIDE / id / _DATA
        if not _ID.fullmatch(id) or not path.is_dir():
            raise NotFound(f"volume {self._home.name} has no set-aside data {id} on this node")
        return path

    def discard(self, id: str) -> None:
        """Remove set-aside data, whole or not at all. Raises NotFound."""
        path = self.path_of(id)
        self._remove(doomed := self._root / _EARLIER)
        path.rename(doomed)
        remove_tree(path.parent)
        self._remove(doomed)

    # --- parts --------------------------------------------------------------------------------------------

    def _exchange(self, other: Path) -> None:
        with self._lock:
            sync_file_system(str(other))
            exchange(str(other), str(self._root / _DATA))
            sync_file_system(str(other))  # the managers are told next, and a power loss must not undo it
            if self.storage == IMAGE:
                self._bind()

    def _clear(self) -> None:
        for name in (_INCOMING, _EARLIER):
            self._remove(self._root / name)

    def _remove(self, folder: Path) -> None:
        if not folder.exists():
            return
        if self.storage == IMAGE:
            disk.btrfs("subvolume", "delete", folder)
        else:
            remove_tree(folder)


def new_set_aside(reason: str, now: int) -> SetAside:
    """Return the record of data that is set aside now (ns); its id is that time, in UTC."""
    moment = datetime.fromtimestamp(now // SECOND, UTC)
    return SetAside(id=f"{moment:%Y%m%d-%H%M%S}-{now % SECOND // 10**5:04d}", at=now, reason=reason)


def _checked(name: str) -> str:
    if not _ID.fullmatch(name):
        raise CopyFailed(f"{name!r} is no name of a snapshot")
    return name


def _copy_into_subvolume(source: Path, target: Path) -> None:
    target.parent.mkdir(parents=True, exist_ok=True)
    disk.btrfs("subvolume", "create", target)
    command = ("cp", "--archive", "--preserve=xattr", "--no-target-directory", str(source), str(target))
    done = subprocess.run(command, capture_output=True, env=ENVIRONMENT, errors="replace", check=False)
    if done.returncode:
        raise CopyFailed(done.stderr.partition("\n")[0])
