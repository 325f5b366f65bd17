"""The stage: temporary copies of the files that change during a capture.

It uses unnamed files, which containers can't see and a crash can't leave behind.
"""

import contextlib
import errno
import fcntl
import os
import struct
from collections.abc import Sequence
from itertools import islice
from pathlib import Path
from typing import NamedTuple

from cluster.files import closing_fd
from worker.replicated_volumes import disk
from worker.replicated_volumes.copying import snapshot, sparse

_OWN_FILE = 256 << 10
"""A copy larger than this many bytes gets its own file, in which later rounds rewrite only what differs."""
_FS_IOC_GETFLAGS, _FS_NOCOW_FL = 0x80086601, 0x800000  # ioctl_iflags(2)
_FULL = (errno.ENOSPC, errno.EDQUOT, errno.EMFILE)


class Copy(NamedTuple):
    """The location of a staged copy of a file.

    `file` is an open file descriptor, and the copy starts at its byte `offset`. `room` is the copy's size on
    disk in bytes. `place` is a folder on that disk.
    """

    file: int
    offset: int
    room: int
    place: Path


class Stage:
    """Stores temporary copies of files in the first of the folders `places` that has room.

    It never fills a disk completely, but takes only what `disk.spare` allows.
    """

    def __init__(self, places: Sequence[Path]) -> None:
        self._packs: dict[Path, int] = {}
        for place in places:
            with contextlib.suppress(OSError):  # the place is read-only, or lacks O_TMPFILE
                self._packs[place] = _nameless(place)
        self._files: set[int] = set()
        self.size = 0
        """The total bytes that the staged copies take."""

    def close(self) -> None:
        """Delete all staged copies."""
        for each in (*self._files, *self._packs.values()):
            os.close(each)

    def spare(self) -> int:
        """Return the size in bytes of the largest file that would still fit on the stage."""
        return max([0, *map(disk.spare, self._packs)])

    def copy(self, source: int, status: os.stat_result, earlier: Copy | None) -> Copy | None:
        """Copy the open file `source` to the stage, replacing its `earlier` copy.

        Return the copy, or None if there is no room.
        """
        own = earlier if earlier and earlier.file in self._files else None
        made = None
        for place in (own.place,) if own else self._packs:
            try:
                if own or status.st_size > _OWN_FILE:
                    made = self._copy_large(source, status, place, own)
                else:
                    made = self._copy_small(source, status.st_size, place)
            except OSError as error:
                if error.errno not in _FULL:
                    raise
            if made:
                break
        if made is None:
            self.remove(own)
        else:
            self.size += made.room - (own.room if own else 0)
        return made

    def write(self, own: Copy | None, data: bytes, offset: int) -> Copy | None:
        """Write into a file on the stage, which is made if `own` is None, and return that file.

        If there is no room, delete the file and return None.
        """
        try:
            if own is None and self._packs:
                place = max(self._packs, key=disk.spare)
                own = Copy(_nameless(place), 0, 0, place)
                self._files.add(own.file)
            if own is not None:
                growth = max(0, offset + len(data) - own.room)
                has_room = not growth or growth <= disk.spare(own.place)
                if has_room and os.pwrite(own.file, data, offset) == len(data):
                    self.size += growth
                    return Copy(own.file, 0, own.room + growth, own.place)
        except OSError as error:
            if error.errno not in _FULL:
                raise
        self.remove(own)
        return None

    def remove(self, own: Copy | None) -> None:
        """Delete a copy that has a file of its own."""
        if own is not None:
            self._files.remove(own.file)
            os.close(own.file)
            self.size -= own.room

    def can_clone(self, source: int) -> bool:
        """Return whether a copy of the open file would share that file's blocks."""
        for place in islice(self._packs, 1):
            with contextlib.suppress(OSError), closing_fd(_nameless(place)) as file:
                return snapshot.clone(source, file)
        return False

    def _copy_small(self, source: int, size: int, place: Path) -> Copy | None:
        if disk.spare(place) < size:
            return None
        pack, content = self._packs[place], os.pread(source, size, 0).ljust(size, b"\0")
        offset = os.lseek(pack, 0, os.SEEK_END)
        return Copy(pack, offset, size, place) if os.pwrite(pack, content, offset) == size else None

    def _copy_large(self, source: int, status: os.stat_result, place: Path, own: Copy | None) -> Copy | None:
        with contextlib.ExitStack() as undo:
            file = own.file if own else _nameless(place)
            if not own:
                undo.callback(os.close, file)
            room = 0
            if not snapshot.clone(source, file):
                room = min(status.st_size, status.st_blocks * 512)
                if room - (own.room if own else 0) > max(0, disk.spare(place)):
                    return None
                sparse.update(source, file, status.st_size)
            undo.pop_all()
            self._files.add(file)
            return Copy(file, 0, room, place)


def place_for(volume: int) -> Path:
    """Return a folder for the stage on the disk of a volume's open folder.

    inotify reports even unnamed files to a program that watches their folder. So the place is the folder
    above, unless that is on another disk, or Btrfs could not clone the volume's files into it.
    """
    own = Path(f"/proc/self/fd/{volume}")
    with contextlib.suppress(OSError), closing_fd(os.open(own / "..", os.O_DIRECTORY)) as above:
        if os.fstat(above).st_dev == os.fstat(volume).st_dev and _is_nocow(above) == _is_nocow(volume):
            os.close(_nameless(own / ".."))
            return own / ".."
    return own


def _is_nocow(folder: int) -> bool:
    with contextlib.suppress(OSError):  # the file system has no such flags
        (flags,) = struct.unpack_from("I", fcntl.ioctl(folder, _FS_IOC_GETFLAGS, bytes(8)))
        return bool(flags & _FS_NOCOW_FL)
    return False


def _nameless(place: Path) -> int:
    return os.open(place, os.O_TMPFILE | os.O_RDWR, 0o600)
