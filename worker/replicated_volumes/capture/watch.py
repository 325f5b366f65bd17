"""Uses fanotify(7) to learn which paths below a folder change, so that the folder need not be walked again.

The kernel does not report writes through a memory mapping or by asynchronous I/O. A file that is written in
those ways is reported only when it is closed.
"""

import contextlib
import ctypes
import errno
import os
import select
import stat
import struct
import threading
import time
from collections.abc import Iterable, Iterator
from enum import IntEnum
from pathlib import Path

from cluster.files import closing_fd
from cluster.libc import check, libc

MAX_CHANGES = 1_000_000
"""A watch stops tracking changes once more than this many changed paths wait for `take`."""
_MODIFY, _ATTRIB, _CLOSE_WRITE = 0x2, 0x4, 0x8
_MOVED, _CREATE, _DELETE, _OVERFLOW, _ON_DIRECTORY = 0xC0, 0x100, 0x200, 0x4000, 0x40000000
_RENAMES = _MOVED | _CREATE | _DELETE
_EVENTS = _MODIFY | _ATTRIB | _CLOSE_WRITE | _RENAMES | _ON_DIRECTORY
_CLOEXEC, _NONBLOCK, _UNLIMITED_QUEUE, _REPORT_FOLDER_AND_NAME = 0x1, 0x2, 0x10, 0xC00
_REPORT_FILE = 0x200
_MARK_ADD, _MARK_FILE_SYSTEM = 0x1, 0x100
_EVENT = struct.Struct("IBBHQii")
_INFO = struct.Struct("BBH8x")
_HANDLE = struct.Struct("Ii")
_OF_FILE, _WITH_NAME, _MAX_HANDLE, _EMPTY_PATH = 1, 2, 128, 0x1000
_BLANK_HANDLE = _HANDLE.pack(_MAX_HANDLE, 0) + bytes(_MAX_HANDLE)
_HandleBuffer = ctypes.c_char * len(_BLANK_HANDLE)
_UNUSED_MOUNT_ID = ctypes.byref(ctypes.c_int())
_STATX = struct.Struct("28xH106xII112x")
"""Unpacks the mode, and the major and minor device numbers from a `struct statx`."""
_DONT_SYNC, _BASIC_STATS = 0x4000, 0x7FF
_READ_BYTES = 1 << 16
_GATHER_SECONDS = 0.05
"""The interval between reads of fanotify events.

The kernel merges equal waiting events, so rarer reads are cheaper.
"""
_MAX_KNOWN_FOLDERS = 100_000
_REUSE_PAUSES = tuple(0.0001 * 1.2**number for number in range(50))
"""The seconds between tries to open a handle, about 5 in all: a new file's maker may wait for the disk."""


class Change(IntEnum):
    """What has happened to a path. If several kinds apply, the one with the greatest value is reported."""

    OPEN = 0
    """The file is open for writing. If it was written, its ctime has changed."""
    CLOSED = 1
    """The file was closed after being open for writing, or is memory-mapped.

    Its ctime may miss writes after the first since a sync.
    """
    FOUND = 2
    """A later walk has found a file that the capture lacks at this path. A watch never reports this kind."""
    MODIFIED = 3
    REPLACED = 4
    """The name was created, deleted or renamed, so all paths below it have changed too."""


Changes = dict[bytes, Change]
"""The kind of change for each changed path.

Paths are relative to the folder, which itself is the empty path.
"""


class Watch:
    """Collects the changes below a folder with fanotify, in a thread.

    File systems mounted below the folder are not watched.
    """

    def __init__(self, folder: Path, *, with_links: bool = False) -> None:
        """Start watching `folder`. `with_links` enables `relinked`.

        Raises OSError if the file system can't be watched, such as NFS or a Btrfs subvolume.
        """
        with contextlib.ExitStack() as undo:
            self._folder = os.open(folder, os.O_RDONLY | os.O_DIRECTORY)
            undo.callback(os.close, self._folder)
            flags = (
                _CLOEXEC | _NONBLOCK | _UNLIMITED_QUEUE | _REPORT_FOLDER_AND_NAME | _REPORT_FILE * with_links
            )
            self._events = check(libc.fanotify_init(flags, os.O_RDONLY), "fanotify_init")
            undo.callback(os.close, self._events)
            mark, mask = _MARK_ADD | _MARK_FILE_SYSTEM, ctypes.c_uint64(_EVENTS)
            check(libc.fanotify_mark(self._events, mark, mask, self._folder, None), "fanotify_mark")
            undo.pop_all()
        self._paths: dict[bytes, bytes | None] = {}
        self._changes: Changes | None = {}
        self._relinked: set[bytes] = set()
        self._changed_relinked: set[bytes] = set()
        self._lock, self._closed = threading.Lock(), threading.Event()
        self._thread = threading.Thread(target=self._gather, name="watch", daemon=True)
        self._thread.start()

    def take(self) -> Changes | None:
        """Return the changes since the last call. Once the watch has lost an event, always return None."""
        with self._lock:
            self._drain()
            changes = self._changes
            self._changes = None if changes is None else {}
            return changes

    def relinked(self) -> Iterator[int]:
        """Yield O_PATH descriptors of changed files that have gained or lost a hard link during the watch.

        Such a file may have been changed through a name that no longer exists, and may lie outside the
        folder.
        """
        with self._lock:
            handles, self._changed_relinked = self._changed_relinked, set()
        for handle in handles:
            with self._opened(handle) as file:
                if file is not None:
                    yield file

    def in_use(self, pids: Iterable[int]) -> Changes:
        """Return the folder's files that the processes `pids` have open for writing, or in a shared mapping.

        Raises OSError.
        """
        found: Changes = {}
        device, seen = os.fstat(self._folder).st_dev, set()
        for link, change in (each for pid in pids for each in _files_of(pid)):
            with _pinned(device, link) as file:
                if file is None or not (status := os.fstat(file)).st_nlink:
                    continue
                own, name = handle_of(file), os.readlink(b"/proc/self/fd/%d" % file)
                is_relinked = status.st_nlink > 1 or name.endswith(b" (deleted)")
                if (own, change, is_relinked) in seen:
                    continue
                seen.add((own, change, is_relinked))
                path = self._resolve(own)  # which is any of its names, also a deleted one
                with self._lock:
                    self._note_file(own, is_relinked=is_relinked)
                if path is not None:
                    found[path] = max(change, found.get(path, change))
        return found

    def close(self) -> None:
        """Stop the watch. Blocks briefly, until its thread has ended."""
        self._closed.set()
        self._thread.join()
        os.close(self._events)
        os.close(self._folder)

    def _gather(self) -> None:
        while not self._closed.wait(_GATHER_SECONDS):
            with self._lock:
                self._drain()

    def _drain(self) -> None:
        """Read the queued fanotify events, and add the changes that they report.

        Reading stops once the queue is nearly empty, because on a busy file system it may never be empty.
        """
        try:
            while _is_readable(self._events):
                data = os.read(self._events, _READ_BYTES)
                if self._changes is not None:
                    self._note(data, self._changes)
                if len(data) < _READ_BYTES // 2:
                    break
        except OSError:
            self._changes = None
        if self._changes is not None and len(self._changes) + len(self._relinked) > MAX_CHANGES:
            self._changes = None

    def _note(self, data: bytes, changes: Changes) -> None:
        for mask, handle, name in _events_in(data):
            if not name:
                self._note_file(handle, is_relinked=name is None)
                continue
            if mask & _MOVED and mask & _ON_DIRECTORY:
                self._paths.clear()  # paths that were resolved too early lie below the names of this event
            if (folder := self._path_of(handle)) is None:
                continue
            path = folder if name == b"." else os.path.join(folder, name)
            if mask & _RENAMES:
                changes[path] = Change.REPLACED
                path = folder  # whose time has changed
            change = Change.CLOSED if mask == _CLOSE_WRITE else Change.MODIFIED
            changes[path] = max(change, changes.get(path, change))

    def _note_file(self, handle: bytes, *, is_relinked: bool) -> None:
        if is_relinked and handle not in self._relinked:
            with self._opened(handle) as file:
                if file is not None:
                    self._relinked.add(handle)
        if handle in self._relinked:
            self._changed_relinked.add(handle)

    def _path_of(self, handle: bytes) -> bytes | None:
        """Return the path of the directory with this file handle.

        Return None if it is deleted, or outside the watched folder.
        """
        if handle not in self._paths:
            if len(self._paths) >= _MAX_KNOWN_FOLDERS:
                self._paths.clear()
            self._paths[handle] = self._resolve(handle)
        return self._paths[handle]

    def _resolve(self, handle: bytes) -> bytes | None:
        with self._opened(handle) as file:
            if file is None:
                return None
            links = (os.readlink(b"/proc/self/fd/%d" % each) for each in (self._folder, file))
            top, path = (each.rstrip(b"/") + b"/" for each in links)
            return path[len(top) : -1] if path.startswith(top) else None

    @contextlib.contextmanager
    def _opened(self, handle: bytes) -> Iterator[int | None]:
        """Open a kernel file handle, and yield an O_PATH descriptor, or None if the file is deleted."""
        try:
            file = _open_by_handle(self._folder, handle)
        except OSError as error:
            if error.errno not in (errno.ESTALE, errno.ENOENT):
                raise
            yield None
            return
        with closing_fd(file):
            yield file if os.fstat(file).st_nlink else None


def handle_of(descriptor: int, name: bytes = b"") -> bytes:
    """Return the kernel's handle of an open file, or of `name` in an open directory. Raises OSError.

    No later file gets the same handle (name_to_handle_at(2)). A symlink is not followed.
    """
    handle = _HandleBuffer.from_buffer_copy(_BLANK_HANDLE)
    check(libc.name_to_handle_at(descriptor, name, handle, _UNUSED_MOUNT_ID, _EMPTY_PATH), "handle")
    return handle.raw[: _HANDLE.size + _HANDLE.unpack_from(handle)[0]]


def _open_by_handle(folder: int, handle: bytes) -> int:
    """Return an O_PATH descriptor for a file handle of the folder's file system. Raises OSError.

    While ext4 gives a deleted file's inode to a new file, the kernel answers ENOMEM instead of ESTALE. Only
    another try can tell that from a real lack of memory, in which the file may still exist.
    """
    pauses = iter(_REUSE_PAUSES)
    while (file := libc.open_by_handle_at(folder, handle, os.O_PATH | os.O_CLOEXEC)) < 0:
        if ctypes.get_errno() != errno.ENOMEM or (pause := next(pauses, None)) is None:
            break
        time.sleep(pause)
    return check(file, "handle")


def _files_of(pid: int) -> Iterator[tuple[bytes, Change]]:
    """Yield (/proc link, kind of change) for each file that a process may write to without reopening it.

    The kind is OPEN for a descriptor that is open for writing. It is CLOSED for a shared memory mapping,
    because that kind stands for writes that the file's ctime may not show.
    """
    with contextlib.suppress(FileNotFoundError, ProcessLookupError):
        for entry in list(os.scandir(b"/proc/%d/fd" % pid)):
            with contextlib.suppress(FileNotFoundError):
                if entry.stat(follow_symlinks=False).st_mode & stat.S_IWUSR:
                    yield entry.path, Change.OPEN
        for line in Path(f"/proc/{pid}/maps").read_bytes().split(b"\n")[:-1]:  # a name may have a CR
            span, rights, _ = line.split(b" ", 2)
            if rights.endswith(b"s"):
                start, end = (int(each, 16) for each in span.split(b"-"))
                yield b"/proc/%d/map_files/%x-%x" % (pid, start, end), Change.CLOSED


@contextlib.contextmanager
def _pinned(device: int, link: bytes) -> Iterator[int | None]:
    """Yield an O_PATH descriptor of the file behind a /proc link, or None unless it is a file on `device`.

    The link itself is no use for more than one call: its process may close the file, put a socket in its
    place, or exit.
    """
    file = None
    if _is_regular_file_on(device, link):  # to open another file could wait for a lost file server
        try:
            file = os.open(link, os.O_PATH | os.O_CLOEXEC)
        except (FileNotFoundError, ProcessLookupError):
            pass
        except PermissionError:  # which the kernel also answers for a process that has just exited
            if os.path.lexists(link):
                raise
    if file is None:
        yield None
        return
    with closing_fd(file):
        yield file if _is_regular_file_on(device, b"/proc/self/fd/%d" % file) else None


def _is_regular_file_on(device: int, link: bytes) -> bool:
    status = ctypes.create_string_buffer(_STATX.size)
    if libc.statx(-1, link, _DONT_SYNC, _BASIC_STATS, status):  # `os.stat` would wait for a lost file server
        return False
    mode, major, minor = _STATX.unpack(status)
    return stat.S_ISREG(mode) and os.makedev(major, minor) == device


def _is_readable(descriptor: int) -> bool:
    poll = select.poll()
    poll.register(descriptor, select.POLLIN)
    return bool(poll.poll(0))


def _events_in(data: bytes) -> Iterator[tuple[int, bytes, bytes | None]]:
    """Parse fanotify events, and yield one or two (mask, handle, name) tuples for each.

    The tuples have three forms:

    - (mask, directory handle, name): the event concerns `name` in that directory.
    - (mask, file handle, b""): follows the first form if the event also has the file's own handle.
    - (mask, file handle, None): the event has no directory, which means that the file's link count changed.

    Raises OSError if events were lost.
    """
    start = 0
    while start < len(data):
        length, _, _, at, mask, _, _ = _EVENT.unpack_from(data, start)
        if mask & _OVERFLOW:
            raise OSError(errno.EOVERFLOW, "events were lost")
        at, start, has_name = at + start, start + length, False
        while at < start:
            kind, _, size = _INFO.unpack_from(data, at)
            if kind in (_WITH_NAME, _OF_FILE):
                handle = at + _INFO.size
                end = handle + _HANDLE.size + _HANDLE.unpack_from(data, handle)[0]
                if kind == _WITH_NAME:
                    has_name = True
                    yield mask, data[handle:end], data[end : data.index(0, end)]
                else:
                    yield mask, data[handle:end], b"" if has_name else None
            at += size
