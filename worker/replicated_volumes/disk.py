"""A volume's disk image is a file with Btrfs, on a loop device. Its snapshots take a moment however
many files there are, and Btrfs knows which blocks changed between two of them. All of this blocks."""

import ctypes
import errno
import fcntl
import os
import struct
import subprocess
import time
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path

from cluster.libc import check, libc
from worker import syscalls
from worker.replicated_volumes.copying.pipes import CopyFailed
from worker.runtime import spawn
from worker.runtime.mounts.mountinfo import is_mount_point
from worker.runtime.spawn import ENVIRONMENT, find, find_program

MIN_SIZE, MAX_SIZE = 512 << 20, 15 << 40
"""An image has the first size unless another is asked for. ext4 has no files of 16 TiB."""
_UNLIMITED = 1 << 60
RESERVE = 256 << 20
"""Images, copies and imports leave this many bytes of the node's disk free; of a small one, a twentieth."""
_OPTIONS = "nodatacow,nodiscard"
"""Blocks are overwritten in place but for once after a snapshot, and free ones stay allocated."""
_CONTROL = "/dev/loop-control"
_LOOP_CTL_GET_FREE, _LOOP_CONFIGURE = 0x4C82, 0x4C0A  # loop(4)
_LO_FLAGS_AUTOCLEAR, _LO_FLAGS_DIRECT_IO = 4, 16
_FS_IOC_SETFLAGS, _FS_NOCOW_FL = 0x40086602, 0x800000  # ioctl_iflags(2)
_MS_NOATIME = 0x400
_LOCK_TIMEOUT_SECONDS = 20.0
_ATTEMPTS = 50


def lacking() -> str:
    """Say why this node can't keep volumes in disk images; "" if nothing is known to be missing."""
    if not find("btrfs") or not find("mkfs.btrfs"):
        return "btrfs-progs is not installed"
    if too_old := spawn.lacking("btrfs"):
        return too_old
    return "" if os.path.exists(_CONTROL) else "the kernel has no loop devices"


def create(image: Path, size: int = MIN_SIZE) -> None:
    """Make an empty image. Raises CopyFailed, OSError."""
    with open(os.open(image, os.O_CREAT | os.O_EXCL | os.O_WRONLY, 0o600), "wb") as file, suppress(OSError):
        # Only Btrfs has the flag; without it, overwriting the image's blocks would take new ones.
        fcntl.ioctl(file, _FS_IOC_SETFLAGS, struct.pack("l", _FS_NOCOW_FL))
    allocate(image, size)
    # Small tree nodes make each fsync write less.
    small = ("--nodesize", "4096") if os.sysconf("SC_PAGE_SIZE") == 4096 else ()
    _run("mkfs.btrfs", "--quiet", "--nodiscard", "--metadata", "single", *small, str(image))


def allocate(image: Path, size: int) -> None:
    """Make an image at least so long, durably, and allocate those blocks if its file system can."""
    with image.open("r+b", buffering=0) as file:
        # posix_fallocate may fall back to writing zeros, which would race with the loop device.
        with unless(errno.EOPNOTSUPP):
            check(libc.fallocate64(file.fileno(), 0, ctypes.c_int64(0), ctypes.c_int64(size)), "fallocate")
        if os.fstat(file.fileno()).st_size < size:
            file.truncate(size)
        os.fsync(file.fileno())


@contextmanager
def unless(code: int) -> Iterator[None]:
    """End the block without an error if an OSError has this errno."""
    try:
        yield
    except OSError as error:
        if error.errno != code:
            raise


def mount(image: Path, target: Path) -> None:
    """Mount an image. Raises CopyFailed, OSError."""
    target.mkdir(mode=0o700, exist_ok=True)
    with image.open("r+b", buffering=0) as file:
        lock(file.fileno(), image)
        device, descriptor = attach(file.fileno())
        try:
            syscalls.mount(device, str(target), "btrfs", _MS_NOATIME, _OPTIONS)
        finally:
            os.close(descriptor)


def unmount(target: Path) -> None:
    """Unmount what is there; an image's loop device goes with its last mount."""
    while is_mount_point(target) and syscalls.unmount(str(target)):
        pass


def unmount_elsewhere(target: Path) -> None:
    """Unmount what other mount namespaces have on a folder that is no mount point here.

    A private namespace keeps its copy of a mount, and so the loop device, for as long as it lives. Replacing
    the folder ends those copies (mount_namespaces(7)); a container's own mount of the volume stays.
    """
    blank = target.with_name(f"{target.name}.blank")
    with suppress(OSError):  # the folder is missing or has files, or the disk is full: the image's lock tells
        blank.mkdir(mode=target.stat().st_mode & 0o777, exist_ok=True)
        try:
            blank.rename(target)
        except OSError:
            blank.rmdir()


def failed(target: Path) -> bool:
    """Tell whether Btrfs has stopped writing after an error, as on a full disk."""
    return bool(os.statvfs(target).f_flag & os.ST_RDONLY)


def reclaim(target: Path) -> None:
    """Free the blocks of deleted snapshots now; by itself Btrfs takes minutes."""
    btrfs("filesystem", "sync", target)
    btrfs("subvolume", "sync", target)
    btrfs("filesystem", "sync", target)


def spare(folder: Path) -> int:
    """Return the bytes that a folder's disk has free beyond the reserve."""
    disk = os.statvfs(folder)
    if not disk.f_blocks:  # ramfs and many FUSE file systems report no size, so only a write can tell
        return _UNLIMITED
    return disk.f_bavail * disk.f_frsize - min(RESERVE, disk.f_blocks * disk.f_frsize // 20)


def check_room(folder: Path, needed: int = 0) -> int:
    """Return the spare bytes of a folder's disk. Raises CopyFailed unless there are more than are needed."""
    if (left := spare(folder)) <= needed:
        raise no_room(folder)
    return left


def no_room(folder: Path) -> CopyFailed:
    """Return the error for a volume's folder whose disk can't take what is to come."""
    return CopyFailed(f"No space left on device: the disk of {folder.parent} is full, or would be")


def btrfs(*arguments: str | Path) -> str:
    """Run the btrfs command and return what it printed. Raises CopyFailed."""
    return _run("btrfs", *map(str, arguments))


def _run(program: str, *arguments: str) -> str:
    done = subprocess.run(
        (find_program(program), *arguments),
        capture_output=True,
        env=ENVIRONMENT,
        errors="replace",
        check=False,
    )
    if done.returncode:
        line = done.stderr.strip().partition("\n")[0].removeprefix("ERROR: ")
        raise CopyFailed(f"{program}: {line or f'exit code {done.returncode}'}")
    return done.stdout


def lock(descriptor: int, image: Path) -> None:
    """Lock an image. The loop device keeps the lock for as long as it has the file, so that an image that is
    still mounted in some namespace is never mounted a second time."""
    deadline = time.monotonic() + _LOCK_TIMEOUT_SECONDS
    while True:
        try:
            return fcntl.flock(descriptor, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except BlockingIOError as error:
            if time.monotonic() > deadline:
                raise CopyFailed(f"{image} is still in use: `losetup --list` names its device") from error
            time.sleep(0.05)  # the kernel tells nobody when an unmount is through


def attach(descriptor: int) -> tuple[str, int]:
    """Give a file a loop device; return its path, and a descriptor that keeps it until it is mounted."""
    config = bytearray(304)  # struct loop_config
    struct.pack_into("I", config, 0, descriptor)
    struct.pack_into("I", config, 60, _LO_FLAGS_AUTOCLEAR | _LO_FLAGS_DIRECT_IO)
    with open(_CONTROL, "rb", buffering=0) as control:
        for _ in range(_ATTEMPTS):
            path = f"/dev/loop{fcntl.ioctl(control, _LOOP_CTL_GET_FREE)}"
            device = os.open(path, os.O_RDWR | os.O_CLOEXEC)
            try:
                fcntl.ioctl(device, _LOOP_CONFIGURE, config)
            except OSError as error:
                os.close(device)
                if error.errno != errno.EBUSY:  # else another process was quicker
                    raise
            else:
                return path, device
    raise CopyFailed("no loop device is free")
