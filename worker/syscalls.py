"""Wraps the system calls that Python 3.11 lacks, as functions that raise OSError."""

import ctypes
import errno
import os
import platform
import re
import struct
from collections.abc import Iterator, Sequence
from contextlib import contextmanager

from cluster.files import closing_fd
from cluster.libc import check, libc

MS_RDONLY = 0x1
MS_REMOUNT = 0x20
MS_BIND = 0x1000
MS_REC = 0x4000
MS_PRIVATE = 1 << 18
MS_SLAVE = 1 << 19
MS_NOSUID, MS_NODEV, MS_NOEXEC = 0x2, 0x4, 0x8
MNT_DETACH = 2
CLONE_FS = 0x200
CLONE_NEWNS = 0x20000

RESOLVE_NO_MAGICLINKS = 0x02
RESOLVE_BENEATH = 0x08
RESOLVE_IN_ROOT = 0x10

# The numbers of system calls since Linux 5.1 are the same on every architecture.
_SYS_OPEN_TREE = 428
_SYS_MOVE_MOUNT = 429
_SYS_FSOPEN, _SYS_FSCONFIG, _SYS_FSMOUNT = 430, 431, 432
_SYS_OPENAT2 = 437
_SYS_MOUNT_SETATTR = 442
_SYS_SETGROUPS = {"x86_64": 116, "aarch64": 159, "riscv64": 159, "ppc64le": 81, "s390x": 206, "armv7l": 206}
_SYS_PERF_EVENT_OPEN = {"x86_64": 298, "aarch64": 241}
_AT_FDCWD = -100
_AT_SYMLINK_NOFOLLOW = 0x100
_AT_EMPTY_PATH = 0x1000
_AT_RECURSIVE = 0x8000
_OPEN_TREE_CLONE = 1
_FS_CLOEXEC, _FSCONFIG_CMD_CREATE = 1, 6
_PERF_FLAG_FD_CLOEXEC = 8
_RENAME_EXCHANGE = 2
_SYNC_FILE_RANGE_WRITE = 2
_STATX_BTIME, _STATX_BTIME_OFFSET, _STATX_BYTES = 0x800, 80, 256
_MOVE_MOUNT_F_EMPTY_PATH = 4
_MOUNT_ATTR_IDMAP = 0x100000
_CAPABILITY_VERSION_3 = 0x20080522

libc.mount.argtypes = (ctypes.c_char_p, ctypes.c_char_p, ctypes.c_char_p, ctypes.c_ulong, ctypes.c_char_p)
libc.umount2.argtypes = (ctypes.c_char_p, ctypes.c_int)
libc.unshare.argtypes = (ctypes.c_int,)
libc.setns.argtypes = (ctypes.c_int, ctypes.c_int)
libc.inotify_init1.argtypes = (ctypes.c_int,)
libc.inotify_add_watch.argtypes = (ctypes.c_int, ctypes.c_char_p, ctypes.c_uint32)
libc.sync_file_range.argtypes = (ctypes.c_int, ctypes.c_int64, ctypes.c_int64, ctypes.c_uint)
libc.syscall.restype = ctypes.c_long


class _OpenHow(ctypes.Structure):
    _fields_ = (("flags", ctypes.c_uint64), ("mode", ctypes.c_uint64), ("resolve", ctypes.c_uint64))


class _MountAttributes(ctypes.Structure):
    _fields_ = tuple((name, ctypes.c_uint64) for name in ("set", "clear", "propagation", "user_namespace"))


def mount(source: str, target: str, kind: str, flags: int = 0, data: str = "") -> None:
    """Mount a file system with mount(2)."""
    result = libc.mount(source.encode(), target.encode(), kind.encode(), flags, data.encode())
    check(result, f"mount {kind or 'bind'} on {target}")


def unmount(target: str, flags: int = MNT_DETACH) -> bool:
    """Unmount with umount2(2), lazily by default; return False if nothing was mounted there."""
    if libc.umount2(target.encode(), flags) == 0:
        return True
    code = ctypes.get_errno()
    if code in (errno.EINVAL, errno.ENOENT):
        return False
    raise OSError(code, f"unmount {target}: {os.strerror(code)}")


def birth_time(descriptor: int) -> int:
    """Return when an open file was created, in ns (statx(2)); 0 if its file system does not say."""
    status = ctypes.create_string_buffer(_STATX_BYTES)
    check(libc.statx(descriptor, b"", _AT_EMPTY_PATH, _STATX_BTIME, status), "statx")
    (known,) = struct.unpack_from("I", status)
    seconds, nanoseconds = struct.unpack_from("qI", status, _STATX_BTIME_OFFSET)
    return int(seconds * 10**9 + nanoseconds) if known & _STATX_BTIME else 0


def copied_mount(path: str, *, recursive: bool = False) -> int:
    """Return a descriptor of a detached copy of the mount at a path (open_tree(2)). A symlink there is not
    followed. `recursive` includes the mounts below."""
    flags = _OPEN_TREE_CLONE | _AT_SYMLINK_NOFOLLOW | os.O_CLOEXEC | (_AT_RECURSIVE if recursive else 0)
    return check(libc.syscall(_SYS_OPEN_TREE, _AT_FDCWD, os.fsencode(path), flags), f"open_tree {path}")


def new_mount(kind: str) -> int:
    """Return a descriptor of a detached mount of a file system that needs no source (fsmount(2))."""
    with closing_fd(check(libc.syscall(_SYS_FSOPEN, kind.encode(), _FS_CLOEXEC), kind)) as context:
        check(libc.syscall(_SYS_FSCONFIG, context, _FSCONFIG_CMD_CREATE, None, None, 0), kind)
        return check(libc.syscall(_SYS_FSMOUNT, context, _FS_CLOEXEC, 0), kind)


def attach_mount(descriptor: int, target: str) -> None:
    """Attach a detached mount at a path (move_mount(2))."""
    result = libc.syscall(
        _SYS_MOVE_MOUNT, descriptor, b"", _AT_FDCWD, os.fsencode(target), _MOVE_MOUNT_F_EMPTY_PATH
    )
    check(result, f"mount on {target}")


def map_mount(descriptor: int, user_namespace: int) -> None:
    """Idmap a detached mount, and those below it, to a user namespace (mount_setattr(2)). Fails with EINVAL
    if a file system does not support that."""
    wanted = _MountAttributes(_MOUNT_ATTR_IDMAP, 0, MS_PRIVATE, user_namespace)
    flags = _AT_EMPTY_PATH | _AT_RECURSIVE
    result = libc.syscall(
        _SYS_MOUNT_SETATTR, descriptor, b"", flags, ctypes.byref(wanted), ctypes.sizeof(wanted)
    )
    check(result, "mapping the ids of a mount")


@contextmanager
def making_files_of(uid: int, gid: int) -> Iterator[None]:
    """Make the calling thread create files as this user, keeping its capabilities (setfsuid(2))."""
    header = (ctypes.c_uint32 * 2)(_CAPABILITY_VERSION_3, 0)
    own = (ctypes.c_uint32 * 6)()
    check(libc.capget(header, own), "capget")
    try:
        libc.setfsgid(gid)
        libc.setfsuid(uid)  # takes rights to other users' files away
        check(libc.capset(header, own), "capset")
        yield
    finally:
        libc.setfsuid(0)
        libc.setfsgid(0)


def confine_thread(uid: int, gid: int, groups: Sequence[int], capabilities: int) -> None:
    """Leave the calling thread, for good, the rights to files of this user and this mask of capabilities."""
    if (number := _SYS_SETGROUPS.get(os.uname().machine)) is None:  # libc's would change every thread
        raise OSError(errno.ENOSYS, "this kind of processor is not supported")
    check(libc.syscall(number, len(groups), (ctypes.c_uint32 * len(groups))(*groups)), "setgroups")
    libc.setfsgid(gid)
    libc.setfsuid(uid)
    if (libc.setfsuid(-1), libc.setfsgid(-1)) != (ctypes.c_int(uid).value, ctypes.c_int(gid).value):
        raise OSError(errno.EPERM, f"can't act as user {uid}")
    low, high = capabilities & 0xFFFFFFFF, capabilities >> 32
    header = (ctypes.c_uint32 * 2)(_CAPABILITY_VERSION_3, 0)
    check(libc.capset(header, (ctypes.c_uint32 * 6)(low, low, 0, high, high, 0)), "capset")


def open_in_root(root: int, path: str, flags: int, mode: int = 0) -> int:
    """Open `path` as if the directory `root` were `/`, which no symlink can leave (openat2(2))."""
    how = _OpenHow(flags | os.O_CLOEXEC, mode, RESOLVE_IN_ROOT | RESOLVE_NO_MAGICLINKS)
    result = libc.syscall(_SYS_OPENAT2, root, os.fsencode(path), ctypes.byref(how), ctypes.sizeof(how))
    return check(result, path)


def open_beneath(root: int, path: str, flags: int) -> int:
    """Open `path` below the directory `root`; a path that leaves it fails with EXDEV (openat2(2))."""
    how = _OpenHow(flags | os.O_CLOEXEC, 0, RESOLVE_BENEATH | RESOLVE_NO_MAGICLINKS)
    result = libc.syscall(_SYS_OPENAT2, root, os.fsencode(path), ctypes.byref(how), ctypes.sizeof(how))
    return check(result, path)


def filesystem_type(path: str) -> int:
    """Return the magic number of the file system that a path is on (statfs(2))."""
    buffer = ctypes.create_string_buffer(256)
    check(libc.statfs(os.fsencode(path), buffer), f"statfs {path}")
    return int(ctypes.c_long.from_buffer(buffer).value)


def unshare(flags: int) -> None:
    """Call unshare(2), which affects only the calling thread."""
    check(libc.unshare(flags), "unshare")


def setns(descriptor: int, kind: int) -> None:
    """Call setns(2), which affects only the calling thread."""
    check(libc.setns(descriptor, kind), "setns")


def inotify_init() -> int:
    """Return a new non-blocking inotify descriptor."""
    return check(libc.inotify_init1(os.O_NONBLOCK | os.O_CLOEXEC), "inotify")


def inotify_watch(descriptor: int, path: str, mask: int) -> int:
    """Watch a path, and return the watch descriptor."""
    return check(libc.inotify_add_watch(descriptor, os.fsencode(path), mask), f"watch {path}")


def open_perf_event(attributes: bytes, processor: int) -> int:
    """Return a descriptor of an event of all processes on one processor (perf_event_open(2))."""
    if (number := _SYS_PERF_EVENT_OPEN.get(machine())) is None:
        raise OSError(errno.ENOSYS, "this kind of processor is not supported")
    buffer, flags = ctypes.create_string_buffer(attributes), ctypes.c_ulong(_PERF_FLAG_FD_CLOEXEC)
    return check(libc.syscall(number, buffer, -1, processor, -1, flags), "perf_event_open")


def release_at_least(major: int, minor: int) -> bool:
    """Return whether the kernel is this version or newer."""
    have = re.match(r"(\d+)\.(\d+)", platform.release())
    return have is not None and (int(have[1]), int(have[2])) >= (major, minor)


def machine() -> str:
    """Return the architecture, as the kernel names it."""
    return platform.machine()


def exchange(one: str, other: str) -> None:
    """Swap the names of two files or directories atomically (renameat2(2))."""
    result = libc.renameat2(_AT_FDCWD, one.encode(), _AT_FDCWD, other.encode(), _RENAME_EXCHANGE)
    check(result, f"exchange {one} and {other}")


def start_writeback(file: int, offset: int, length: int) -> None:
    """Start writing a part of a file to its disk, so that a later fsync waits less. That fsync reports any
    error (sync_file_range(2))."""
    libc.sync_file_range(file, offset, length, _SYNC_FILE_RANGE_WRITE)


def sync_file_system(path: str) -> None:
    """Flush the file system that holds this path to its disk (syncfs(2))."""
    with closing_fd(os.open(path, os.O_RDONLY | os.O_CLOEXEC)) as descriptor:
        check(libc.syncfs(descriptor), f"sync {path}")
