"""A copy of a sync volume is two preallocated files on loop devices: the data, and DRBD's metadata.

All of this blocks, and raises OSError or CopyFailed.
"""

import ctypes
import errno
import fcntl
import os
import struct
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path

import msgspec

from cluster.files import sync_directory
from cluster.libc import check, libc
from cluster.objects.replicated_volume import SetAside
from cluster.system.state_files import json_of, read_or_report, write_durably
from worker.replicated_volumes import disk

DATA, METADATA, ASIDE = "data.img", "metadata.img", "aside"
_SUPERBLOCK = struct.Struct(">56xII")  # the flags and the magic of the kernel's meta_data_on_disk
_MAGICS, _CONSISTENT = (0x8374026B, 0x8374026C), 1  # <linux/drbd.h>
_RECORD = "record.json"
_BLOCK, _MIB = 4096, 1 << 20
_BYTES_A_BITMAP_BYTE = 8 * _BLOCK
_LOOP_SET_CAPACITY = 0x4C07  # loop(4)
_GET_FLAGS, _SET_FLAGS, _NO_COPY_ON_WRITE = 0x80086601, 0x40086602, 0x800000  # ioctl_iflags(2)
_SECTOR = 512


def data_size(size: int) -> int:
    """Return a volume's size in whole blocks."""
    return -(-size // _BLOCK) * _BLOCK


def metadata_size(size: int) -> int:
    """Return the bytes for a volume's bitmap, with a mebibyte for DRBD's superblock and activity log."""
    return (1 + -(-size // (_BYTES_A_BITMAP_BYTE * _MIB))) * _MIB


class Files:
    """Files keeps one copy in a folder. The data file comes last, so a copy that has it is complete."""

    def __init__(self, folder: Path) -> None:
        self.folder = folder
        self.data, self.metadata = folder / DATA, folder / METADATA
        self._new = folder / f"{DATA}.new"

    def room(self) -> int:
        """Return the size that the files are large enough for; 0 if there are none."""
        try:
            return self.data.stat().st_size
        except FileNotFoundError:
            return 0

    def whole(self) -> bool:
        """Tell whether both files are there."""
        return self.data.exists() and self.metadata.exists()

    def begin(self, size: int) -> None:
        """Allocate files of zeros, which count once `finish` is called."""
        if self.data.exists():
            raise FileExistsError(f"{self.data} exists, and is not overwritten")
        self.folder.mkdir(mode=0o700, parents=True, exist_ok=True)
        self.remove()
        disk.check_room(self.folder, size + metadata_size(size))
        _allocate(self.metadata, metadata_size(size))
        _allocate(self._new, data_size(size))

    def finish(self) -> None:
        """Make the new files the copy, once the metadata is written."""
        with self.metadata.open("rb") as file:
            os.fsync(file.fileno())
        self._new.rename(self.data)
        sync_directory(self.folder)
        sync_directory(self.folder.parent)

    def extend(self, size: int) -> None:
        """Make the files large enough for a size. They never shrink."""
        if (more := size - self.data.stat().st_size) > 0:
            disk.check_room(self.folder, more)
            _allocate(self.metadata, metadata_size(size))
            _allocate(self.data, data_size(size))

    def blank_metadata(self) -> None:
        """Replace the metadata by zeros."""
        self.metadata.unlink(missing_ok=True)
        _allocate(self.metadata, metadata_size(self.room()))
        sync_directory(self.folder)

    def fill_holes(self) -> None:
        """Reserve again what a discard has given back to the node's disk, as far as that has room."""
        with suppress(OSError):
            status = self.data.stat()
            if status.st_blocks * _SECTOR < status.st_size:
                with self.data.open("r+b", buffering=0) as file:
                    # posix_fallocate may fall back to writing zeros, which would race with the device.
                    span = ctypes.c_int64(0), ctypes.c_int64(status.st_size)
                    check(libc.fallocate64(file.fileno(), 0, *span), "fallocate")

    def set_aside(self, record: SetAside) -> None:
        """Move the data, an image of ext4, to aside/ID, so that the node has no copy. Mere zeros go."""
        if _only_zeros(self.data):
            self.remove()
            return
        place = self.folder / ASIDE / record.id
        place.mkdir(mode=0o700, parents=True, exist_ok=True)
        if (place / DATA).exists():
            raise FileExistsError(f"{place / DATA} exists, and is not overwritten")
        status = self.data.stat()
        record = msgspec.structs.replace(
            record, size=status.st_size, modified=status.st_mtime_ns, incomplete=self._inconsistent()
        )
        write_durably(place / _RECORD, msgspec.json.encode(record))
        self.data.rename(place / DATA)
        for folder in (place, place.parent, self.folder):
            sync_directory(folder)
        self.remove()

    def _inconsistent(self) -> bool:
        """Tell whether DRBD's metadata says that a resync has not ended, or that a write has failed."""
        try:
            with self.metadata.open("rb") as file:
                flags, magic = _SUPERBLOCK.unpack(file.read(_SUPERBLOCK.size))
        except (FileNotFoundError, struct.error):
            return False
        return magic in _MAGICS and not flags & _CONSISTENT

    def asides(self) -> tuple[SetAside, ...]:
        """Return what was set aside, the oldest first."""
        entries = []
        for data in self.folder.glob(f"{ASIDE}/*/{DATA}"):
            record = read_or_report(data.with_name(_RECORD), json_of(SetAside), "the data beside it is kept")
            entries.append(record or SetAside(id=data.parent.name, reason="found"))
        return tuple(sorted(entries, key=lambda each: (each.at, each.id)))

    def remove(self) -> None:
        """Delete the copy. What was set aside stays."""
        for path in (self.data, self._new, self.metadata):
            path.unlink(missing_ok=True)


@contextmanager
def loop_device(path: Path) -> Iterator[str]:
    """Put a file on a loop device, which goes by itself when its last user, here or in the kernel, does."""
    with path.open("r+b", buffering=0) as file:
        disk.lock(file.fileno(), path)
        device, descriptor = disk.attach(file.fileno())
    try:
        yield device
    finally:
        os.close(descriptor)


def reread_size(loop: str) -> None:
    """Have a loop device take on the size of its file."""
    with open(loop, "rb", buffering=0) as device:
        fcntl.ioctl(device, _LOOP_SET_CAPACITY)


def refuse_discards(minor: int) -> None:
    """Keep `fstrim` from punching holes into the files of both nodes, which a full disk could not fill."""
    limit = Path(f"/sys/block/drbd{minor}/queue/discard_max_bytes")
    if int(limit.read_text()):
        limit.write_text("0")


def overwrite_in_place(descriptor: int) -> None:
    """Have Btrfs write an empty file's blocks in place from now on, which needs no more room."""
    with suppress(OSError):  # other file systems do so anyway, or can't
        (flags,) = struct.unpack_from("I", fcntl.ioctl(descriptor, _GET_FLAGS, bytes(8)))
        fcntl.ioctl(descriptor, _SET_FLAGS, struct.pack("I4x", flags | _NO_COPY_ON_WRITE))


def _only_zeros(path: Path) -> bool:
    """Tell whether a file is known to hold nothing. What was never written is skipped."""
    try:
        with path.open("rb", buffering=0) as file:
            while True:
                file.seek(file.tell(), os.SEEK_DATA)
                if (piece := file.read(_MIB)) != bytes(len(piece)):
                    return False
    except OSError as error:
        return error.errno == errno.ENXIO  # lseek(2): no data follows


def _allocate(path: Path, size: int) -> None:
    descriptor = os.open(path, os.O_CREAT | os.O_RDWR | os.O_CLOEXEC, 0o600)
    try:
        if (before := os.fstat(descriptor).st_size) >= size:
            return
        if not before:
            overwrite_in_place(descriptor)
        try:
            os.posix_fallocate(descriptor, before, size - before)
        except OSError:
            os.ftruncate(descriptor, before)  # a part of it would fill the disk, and count as room
            raise
        os.fsync(descriptor)
    finally:
        os.close(descriptor)
