"""A replicated volume's files are stored in its own folder, or in a disk image there, whose `_data` is then
bind-mounted on the folder's. Everything here blocks."""

import errno
import os
import subprocess
import threading
from contextlib import suppress
from pathlib import Path

import msgspec
from msgspec.structs import replace

from cluster.objects import SetAside
from cluster.system.state_files import json_of, read_or_report, write_durably
from cluster.volumes.replicated import FOLDER, IMAGE
from worker import syscalls
from worker.replicated_volumes import disk
from worker.replicated_volumes.copying.pipes import CopyFailed
from worker.replicated_volumes.room.controller import Demand, RoomController
from worker.replicated_volumes.room.plan import first_size
from worker.replicated_volumes.state import State, believed
from worker.runtime.rootfs import remove_tree
from worker.runtime.spawn import ENVIRONMENT
from worker.syscalls import exchange, sync_file_system
from worker.volumes.store import DISK_IMAGE, size_of

DATA, INCOMING, EARLIER, ASIDE = "_data", "incoming", "earlier", "aside"
STATE, GENERATION = "state.json", "generation"
"""The second file has the generation that was last owned here, in case the first is damaged."""
_DEFAULT_ACL = "system.posix_acl_default"
READ_ONLY = (
    "its file system is read-only after a write error, as on a full disk: its containers are restarted"
)


class Storage:
    """Storage holds one volume's files and their state; `data` is the folder that containers mount."""

    def __init__(self, data: Path) -> None:
        self.data, self._home = data, data.parent
        self._image, self._new_image = self._home / DISK_IMAGE, self._home / "disk.new"
        self._disk = self._home / "disk"
        self._packed = self._home / "packed"
        """While it exists beside the image, the folder's own files are left-overs."""
        self._stamps = self._home / "stamps"
        self._lock = threading.RLock()
        record, self.state = self._load()
        self._misrecorded = record not in (None, self.state)
        self._controller: RoomController | None = None
        self.capacity = read_or_report(self._home / "capacity", int, "the next lease sets the size") or 0
        """The volume's files may take this many bytes; 0: as many as the node has."""

    # --- the state ----------------------------------------------------------------------------------------

    def note(self, state: State) -> None:
        """Store the content's state durably."""
        with self._lock:
            self._store(replace(state, released=self.state.released))

    def release(self, *, released: bool) -> None:
        """Store whether this node has stopped promising the owner not to take over."""
        with self._lock:
            self._store(replace(self.state, released=released))

    def own(self, generation: int) -> None:
        """Mark this node's content as the volume's current data, of this generation."""
        with self._lock:
            if self.state != State("present", generation):
                self._stamps.unlink(missing_ok=True)
                self._store(State("present", generation))
                write_durably(self._home / GENERATION, str(generation).encode())

    def _store(self, state: State) -> None:
        if state != self.state or self._misrecorded:
            write_durably(self._home / STATE, msgspec.json.encode(state))
            self.state, self._misrecorded = state, False

    def _load(self) -> tuple[State | None, State]:
        """Return what the record says, and what is believed."""
        consequence = "the volume's data is kept, and the managers decide whether it is current"
        if (record := read_or_report(self._home / STATE, json_of(State), consequence)) is None:
            return None, State(generation=read_or_report(self._home / GENERATION, int, consequence) or 0)
        empty = True
        with suppress(OSError):  # a folder that can't be read is looked at again before it is emptied
            empty = self.is_empty()
        return record, believed(record, empty=empty)

    # --- the disk -----------------------------------------------------------------------------------------

    @property
    def storage(self) -> str:
        """Return how the volume is stored here: in a disk image or a plain folder."""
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
                    if self.state.role not in ("copy", "blank"):
                        raise CopyFailed(
                            f"{self._image} is gone, and what this node had of the volume with it"
                        )
                    self.note(State("blank"))  # the next copy makes it anew
                    disk.unmount(self.data)
                    self._abandon_image()
                if self._new_image.exists():
                    self._abandon_image()
                return
            if idle and self._disk.is_mount() and disk.failed(self._disk):
                self.close()
            if not (mounted := self._disk.is_mount()):
                disk.unmount(self.data)
                disk.unmount_elsewhere(self.data)
                disk.unmount_elsewhere(self._disk)
                disk.mount(self._image, self._disk)
            if self._packed.exists():
                self._remove_unpacked()
            self._bind()
            if self._controller is None or self._controller.stopped:
                self._controller = RoomController(self._image, self._disk, self._demand, adopted=mounted)

    def close(self) -> None:
        """Unmount the image."""
        with self._lock:
            if self._controller is not None:
                self._controller.stop()
                self._controller = None
            if self.storage == IMAGE:
                disk.unmount(self.data)
            disk.unmount(self._disk)

    def error(self) -> str:
        """Return what is wrong with the volume's disk; "" if nothing."""
        if disk.spare(self._home) < 0:
            return f"the disk of {self._home.parent} is full, or nearly so"
        if self.storage == IMAGE and self._disk.is_mount() and disk.failed(self._disk):
            return READ_ONLY
        if (controller := self._controller) is not None and controller.cramped:
            return f"it is nearly full, as is the disk of {self._home.parent}: delete files in either"
        return ""

    def limit(self, capacity: int) -> None:
        """Set the bytes that the volume's files may take, also for a shoald that starts without managers."""
        if capacity != self.capacity:
            self.capacity = capacity
            with disk.unless(errno.ENOSPC):  # each lease brings it again
                write_durably(self._home / "capacity", str(capacity).encode())

    def fit(self) -> None:
        """Give an image the room for its present use now, rather than within seconds."""
        if (controller := self._controller) is not None:
            controller.fit()

    def _demand(self) -> Demand:
        state, filling = self.state, (self._disk / INCOMING).exists()
        used = state.for_image or (state.role in ("present", "") and not state.handed_over)
        capacity = self.capacity if used and not filling else 0
        return Demand(used or filling, self.data, capacity, sum(each.size for each in self.set_aside()))

    def check_room(self, more: int) -> int:
        """Return the bytes that may be written now. Raises CopyFailed unless that is more than `more`."""
        if (controller := self._controller) is None:
            return disk.check_room(self._home, more)
        if (free := controller.fit(more)) <= more:
            raise disk.no_room(self._home)
        return free

    def pack(self) -> None:
        """Move the content from the folder into a disk image, while nobody writes to it. Until one moment the
        folder counts, from then on the image. Raises CopyFailed, OSError."""
        with self._lock:
            if any(self._home.glob(f"{ASIDE}/*/*.img")):
                raise CopyFailed("it has set-aside data of a sync volume: remove that first")
            folders = [self.data, *(self._home / ASIDE / each.id / DATA for each in self.set_aside())]
            self._abandon_image()
            size = first_size(sum(map(_packed_size, folders)), self.capacity, disk.spare(self._home))
            disk.check_room(self._home, size)
            try:
                disk.create(self._new_image, size)
                disk.mount(self._new_image, self._disk)
                for folder in folders:
                    _copy_into_subvolume(folder, self._disk / folder.relative_to(self._home))
                for record in self._home.glob(f"{ASIDE}/*/record.json"):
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
            self.fit()

    def drop_image(self) -> None:
        """Delete the image with all that is in it; the state must say that this is a copy, or blank."""
        with self._lock:
            self.close()
            self._image.unlink()
            self._abandon_image()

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
        for name in ("blank", ASIDE, INCOMING, EARLIER):
            remove_tree(self._home / name)
        for path in self.data.iterdir():  # after a second try
            remove_tree(path) if path.is_dir() and not path.is_symlink() else path.unlink()
        self._packed.unlink()

    def _bind(self) -> None:
        source = self._root / DATA
        if not os.path.samefile(source, self.data):
            disk.unmount(self.data)
            syscalls.mount(str(source), str(self.data), "", syscalls.MS_BIND)

    def is_empty(self) -> bool:
        """Tell whether the content has no file."""
        with os.scandir(self.data) as entries:
            return next(entries, None) is None

    def set_aside(self) -> tuple[SetAside, ...]:
        """Return what was set aside, the oldest first."""
        entries = []
        for data in self._root.glob(f"{ASIDE}/*/{DATA}"):
            record = read_or_report(
                data.with_name("record.json"), json_of(SetAside), "the data beside it is kept"
            )
            entries.append(record or SetAside(id=data.parent.name, reason="found"))
        return tuple(sorted(entries, key=lambda each: (each.at, each.id)))

    def size(self) -> int:
        """Return the bytes that the content takes; in an image without a capacity, with its snapshots."""
        if self.storage == FOLDER:
            return size_of(self.data)
        self.fit()
        return max(0, self.last_size)

    @property
    def last_size(self) -> int:
        """Return an image's `size` of a moment ago, without blocking; -1 if that is not known."""
        return controller.size if (controller := self._controller) is not None else -1

    # --- parts --------------------------------------------------------------------------------------------

    def _exchange(self, other: Path) -> None:
        with self._lock:
            sync_file_system(str(other))
            exchange(str(other), str(self._root / DATA))
            sync_file_system(str(other))  # the managers are told next, and a power loss must not undo it
            if self.storage == IMAGE:
                self._bind()

    def _clear(self) -> None:
        for name in (INCOMING, EARLIER):
            self._remove(self._root / name)

    def _remove(self, folder: Path) -> None:
        if not folder.exists():
            return
        if self.storage == IMAGE:
            disk.btrfs("subvolume", "delete", folder)
        else:
            remove_tree(folder)


def _packed_size(folder: Path) -> int:
    """Return the bytes that a folder takes in an image, where even an empty file needs some."""
    return size_of(folder) + 2048 * sum(len(folders) + len(files) for _, folders, files in os.walk(folder))


def _copy_into_subvolume(source: Path, target: Path) -> None:
    target.parent.mkdir(parents=True, exist_ok=True)
    disk.btrfs("subvolume", "create", target)
    copy_files(source, target)


def copy_files(source: Path, target: Path) -> None:
    """Copy a folder's files with all their attributes. Raises CopyFailed."""
    command = ("cp", "--archive", "--preserve=xattr", "--no-target-directory", str(source), str(target))
    done = subprocess.run(command, capture_output=True, env=ENVIRONMENT, errors="replace", check=False)
    if done.returncode:
        raise CopyFailed(done.stderr.partition("\n")[0])
    if _acl_error(target) == errno.EOPNOTSUPP:  # cp fails for any other ACL, but drops these in silence
        for folder, _, _ in os.walk(source):
            if not _acl_error(folder):
                raise CopyFailed(f"{folder} has a default ACL, and the file system of {target} keeps no ACLs")


def _acl_error(folder: Path | str) -> int | None:
    """Return the errno of reading a folder's default ACL; None if it has one."""
    try:
        os.getxattr(folder, _DEFAULT_ACL)
    except OSError as error:
        return error.errno
    return None
