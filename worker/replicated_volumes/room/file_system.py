"""Measures and resizes the mounted Btrfs of a disk image. All of this blocks, and raises OSError."""

import errno
import fcntl
import os
import struct
import time
import uuid
from contextlib import suppress
from pathlib import Path

from cluster.files import closing_fd
from cluster.volumes.replicated import MIB
from worker.replicated_volumes import disk
from worker.replicated_volumes.room.plan import MIN_RESIZE, Usage

_DEV_INFO, _FS_INFO = 0xD000941E, 0x8400941F  # linux/btrfs.h
_START_SYNC, _WAIT_SYNC = 0x80089418, 0x40089416
_LOOP_SET_CAPACITY = 0x4C07  # loop(4)
_MIN_PIECE = 16 * MIB


class FileSystem:
    """This is the file system of `image`, which is mounted on `root`."""

    def __init__(self, image: Path, root: Path) -> None:
        self._image, self._root, self._ballast = image, root, root / "ballast"
        identity = uuid.UUID(bytes=self._ioctl(_FS_INFO, bytes(1024))[16:32])
        self._promised = Path(f"/sys/fs/btrfs/{identity}/allocation/data/bytes_may_use")

    def usage(self, images: int) -> Usage:
        """Measure it. statfs(2) leaves out what is written but not yet on the disk, so that is added."""
        inside, outside = os.statvfs(self._root), os.statvfs(self._image)
        dirty, ballast = int(self._promised.read_text()), sum(size for size, _ in self._pieces())
        return Usage(
            size=inside.f_blocks * inside.f_frsize,
            used=max(0, (inside.f_blocks - inside.f_bfree) * inside.f_frsize + dirty - ballast),
            free=max(0, inside.f_bavail * inside.f_frsize - dirty),
            ballast=ballast,
            allocated=self._image.stat().st_blocks * 512,
            disk_free=outside.f_bavail * outside.f_frsize,
            spare=disk.spare(self._image),
            images=images,
        )

    def resize(self, old: int, new: int) -> None:
        """Change the size. The image is never shorter than the file system, also after a power loss. Raises
        CopyFailed if Btrfs can't move its data."""
        disk.allocate(self._image, new)
        if new < old:
            self.drop_ballast(old)  # Btrfs would need room to move it to
        self._set_size(new)

    def clear_full_mark(self) -> None:
        """Make all free room usable again after a failed shrink. Raises CopyFailed.

        Btrfs marks itself full when it finds no place for a chunk within the smaller size. It then returns to
        the old size, but may keep the mark: writes fail with ENOSPC while statfs(2) shows free room. Growing
        clears the mark (btrfs_grow_device), so grow by one block and back, which also works on a full disk.
        """
        inside = os.statvfs(self._root)
        size = inside.f_blocks * inside.f_frsize
        if size <= MIN_RESIZE:  # too small for any shrink
            return
        with self._image.open("r+b", buffering=0) as file:
            file.truncate(max(size + inside.f_frsize, self._image.stat().st_size))
            os.fsync(file.fileno())
        self._set_size(size + inside.f_frsize)
        self._set_size(size)

    def _set_size(self, size: int) -> None:
        """Resize the file system within the image, and cut the image to that size."""
        self._announce()
        disk.btrfs("filesystem", "resize", str(size), self._root)
        self._commit()
        os.truncate(self._image, size)
        self._announce()

    def add_ballast(self, amount: int) -> None:
        """Take up free room, in several files: Btrfs frees nothing of an extent until all of it goes."""
        with disk.unless(errno.ENOSPC):  # a program was quicker
            self._ballast.mkdir(mode=0o700, exist_ok=True)
            while amount > 0:
                piece, path = min(amount, max(_MIN_PIECE, amount // 8)), self._ballast / str(time.time_ns())
                with closing_fd(os.open(path, os.O_CREAT | os.O_WRONLY, 0o600)) as descriptor:
                    os.posix_fallocate(descriptor, 0, piece)
                amount -= piece
        self._commit()

    def drop_ballast(self, amount: int) -> None:
        """Free at least so much of the ballast, or all of it."""
        for size, path in sorted(self._pieces()):
            if amount > 0:
                path.unlink()
                amount -= size
        self._commit()

    def _pieces(self) -> list[tuple[int, Path]]:
        with suppress(FileNotFoundError):
            return [(path.stat().st_blocks * 512, path) for path in self._ballast.iterdir()]
        return []

    def _announce(self) -> None:
        """Have the loop device take the image's length."""
        device = self._ioctl(_DEV_INFO, struct.pack("Q", 1).ljust(4096, b"\0"))[3072:].partition(b"\0")[0]
        with closing_fd(os.open(device, os.O_RDONLY)) as descriptor:
            fcntl.ioctl(descriptor, _LOOP_SET_CAPACITY)

    def _commit(self) -> None:
        """End the transaction, so that statfs(2) shows it. Unlike a sync, it waits for no file's data."""
        self._ioctl(_WAIT_SYNC, self._ioctl(_START_SYNC, bytes(8)))

    def _ioctl(self, request: int, argument: bytes) -> bytes:
        buffer = bytearray(argument)
        with closing_fd(os.open(self._root, os.O_RDONLY)) as descriptor:
            fcntl.ioctl(descriptor, request, buffer)
        return bytes(buffer)
