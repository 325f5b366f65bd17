"""Unpacks a layer into a directory that overlayfs can use as a lower directory.

Whiteouts (OCI image spec, layer.md): `.wh.NAME` becomes a character device 0/0, `.wh..wh..opq` the attribute
trusted.overlay.opaque (kernel, overlayfs.rst). The layer is untrusted: nothing is written outside the
directory, and size and number of entries are bounded. Device nodes are made, but for those in /dev, which are
the runtime's; the rules of a container's cgroup say which of them it may open.
"""

import contextlib
import errno
import hashlib
import logging
import os
import stat
from collections import deque
from collections.abc import Callable
from concurrent.futures import Future, ThreadPoolExecutor
from dataclasses import dataclass
from pathlib import Path
from typing import IO, Protocol

from cluster.files import closing_fd
from worker import syscalls
from worker.images.background import stop_if_cancelled
from worker.images.errors import DigestMismatch, InvalidImage
from worker.images.tar import attributes
from worker.images.tar.decompress import decompressed
from worker.images.tar.rootdir import RootDir, split
from worker.images.tar.tarstream import Entry, Kind, TarReader

_log = logging.getLogger("shoal.images")

_WHITEOUT = ".wh."
_WHITEOUT_META = ".wh..wh."
_OPAQUE = ".wh..wh..opq"
_OPAQUE_ATTRIBUTE = "trusted.overlay.opaque"
_DRAIN = 1 << 20
_READ_AHEAD = 256 << 10
_LARGE = 128 << 10
"""A smaller piece is hashed sooner than it is handed to another thread."""
_UNHASHED_PIECES = 2


@dataclass(frozen=True, slots=True)
class Limits:
    """These limits bound one layer's tar, in bytes and in entries."""

    tar_bytes: int = 64 << 30
    entries: int = 2_000_000


@dataclass(frozen=True, slots=True)
class Unpacked:
    """An unpacked layer has its tar's digest and size, and the size of its files, in bytes."""

    diff_id: str
    tar_bytes: int
    size: int


class Listener(Protocol):
    """A listener observes a tar while it is unpacked."""

    def passed(self, data: bytes) -> None:
        """Receive the tar's next bytes, in order."""

    def file(self, path: str, size: int) -> None:
        """Note that the next bytes are the content of the file at this path below the root."""

    def lost(self) -> None:
        """Note that some file content can't be read back from its path."""


def unpack_layer(
    source: IO[bytes],
    root: Path,
    *,
    expected: str | None = None,
    limits: Limits | None = None,
    progress: Callable[[int], None] | None = None,
    listener: Listener | None = None,
) -> Unpacked:
    """Unpack the layer at `source` (seekable; gzip, zstd or plain) as `unpack_tar` does.

    `expected` is the digest its tar must have; DigestMismatch otherwise. `progress` hears the position in
    `source`.
    """
    told = None if progress is None else lambda: progress(source.tell())
    unpacked = unpack_tar(decompressed(source), root, limits=limits, progress=told, listener=listener)
    if expected is not None and unpacked.diff_id != expected:
        raise DigestMismatch("layer", expected, unpacked.diff_id)
    return unpacked


def unpack_tar(
    read: Callable[[int], bytes],
    root: Path,
    *,
    limits: Limits | None = None,
    progress: Callable[[], None] | None = None,
    listener: Listener | None = None,
) -> Unpacked:
    """Unpack a layer's tar into the empty directory `root`.

    Raises InvalidImage for what must not be in a layer, OSError when the disk fails or is full. The caller
    throws `root` away after any error.
    """
    with ThreadPoolExecutor(1, "layer-hash") as thread, RootDir(root) as directory:
        tar = _HashedTar(read, limits or Limits(), listener, _Hash(thread))
        writer = _Writer(directory, listener)
        for entry in (reader := TarReader(tar.read)):
            tar.count_entry()
            writer.add(entry, reader)
            if progress is not None:
                progress()
        tar.drain()
        writer.finish()
    return Unpacked(tar.digest, tar.total, writer.size)


class _Hash:
    """SHA-256, which takes as long as writing does: large pieces are hashed in a thread meanwhile."""

    def __init__(self, thread: ThreadPoolExecutor) -> None:
        self._thread = thread
        self._state = hashlib.sha256()
        self._pending: deque[Future[None]] = deque()

    def update(self, piece: bytes) -> None:
        if len(piece) < _LARGE:
            self._catch_up(0)
            self._state.update(piece)
        else:
            self._pending.append(self._thread.submit(self._state.update, piece))
            self._catch_up(_UNHASHED_PIECES)

    def hexdigest(self) -> str:
        self._catch_up(0)
        return self._state.hexdigest()

    def _catch_up(self, behind: int) -> None:
        while len(self._pending) > behind:
            self._pending.popleft().result()


class _HashedTar:
    """The uncompressed tar: counted, bounded, hashed."""

    def __init__(
        self, read: Callable[[int], bytes], limits: Limits, listener: Listener | None, state: _Hash
    ) -> None:
        self._source = read
        self._listener = listener
        self._limits = limits
        self._hash = state
        self._entries = 0
        self._buffer = b""
        self._position = 0
        self.total = 0

    def read(self, size: int) -> bytes:
        if self._position == len(self._buffer):
            stop_if_cancelled()
            self._buffer = self._source(_READ_AHEAD)
            self._position = 0
            self._hash.update(self._buffer)
            self.total += len(self._buffer)
            if self.total > self._limits.tar_bytes:
                raise InvalidImage(f"layer unpacks to more than {self._limits.tar_bytes} bytes")
        chunk = self._buffer[self._position : self._position + size]
        self._position += len(chunk)
        if self._listener is not None:
            self._listener.passed(chunk)
        return chunk

    def count_entry(self) -> None:
        self._entries += 1
        if self._entries > self._limits.entries:
            raise InvalidImage(f"layer has more than {self._limits.entries} entries")

    def drain(self) -> None:
        """Read what follows the end mark: it is part of the digest."""
        while self.read(_DRAIN):
            pass

    @property
    def digest(self) -> str:
        return f"sha256:{self._hash.hexdigest()}"


class _Writer:
    def __init__(self, root: RootDir, listener: Listener | None) -> None:
        self._root = root
        self._listener = listener
        self._links: set[tuple[str, ...]] = set()
        self._directory_times: dict[tuple[str, ...], int] = {}
        self.size = 0

    def add(self, entry: Entry, reader: TarReader) -> None:
        parts = split(entry.name)
        if any(part.startswith(_WHITEOUT) for part in parts[:-1]):
            raise InvalidImage(f"path {entry.name[:200]!r} goes through a whiteout")
        try:
            self._add(entry, reader, parts)
        except OSError as error:
            if error.errno in (errno.ENOSPC, errno.EDQUOT, errno.EIO, errno.EROFS, errno.EMFILE):
                raise
            raise InvalidImage(f"can't unpack {entry.name[:200]!r}: {error.strerror}") from error

    def _add(self, entry: Entry, reader: TarReader, parts: list[str]) -> None:
        if not parts:
            if entry.kind is Kind.DIRECTORY:
                self._own_directory(self._root.fd, entry)
                self._directory_times[()] = entry.mtime
        elif parts[-1].startswith(_WHITEOUT):
            self._white_out(parts)
        elif entry.kind is Kind.CHAR_DEVICE and entry.device == (0, 0):  # overlayfs' own whiteout
            self._hide(self._root.parent(parts, create=True), parts[-1])
        elif entry.kind in (Kind.CHAR_DEVICE, Kind.BLOCK_DEVICE) and parts[0] == "dev":
            _log.debug("skipped a device node of a layer", extra={"path": entry.name})
        else:
            self._create(entry, reader, self._root.parent(parts, create=True), parts)

    def finish(self) -> None:
        """Set the directories' times, which their content has changed."""
        for key, mtime in self._directory_times.items():
            parts = list(key)
            with contextlib.suppress(FileNotFoundError):
                if not parts:
                    os.utime(self._root.fd, ns=(mtime, mtime))
                    continue
                parent = self._root.parent(parts, create=False)
                os.utime(parts[-1], ns=(mtime, mtime), dir_fd=parent, follow_symlinks=False)

    def _create(self, entry: Entry, reader: TarReader, parent: int, parts: list[str]) -> None:
        name = parts[-1]
        if entry.kind is Kind.DIRECTORY:
            self._directory(entry, parent, parts)
            return
        if entry.kind is Kind.HARD_LINK:
            self._hard_link(entry, parts)
            return
        self._make_way(parent, name)
        if entry.kind is Kind.FILE:
            self._tell(entry, parts)
            self._file(entry, reader, parent, name)
        elif entry.kind is Kind.SYMLINK:
            self._links.add(tuple(parts))
            os.symlink(entry.link, name, dir_fd=parent)
            os.chown(name, entry.uid, entry.gid, dir_fd=parent, follow_symlinks=False)
            os.utime(name, ns=(entry.mtime, entry.mtime), dir_fd=parent, follow_symlinks=False)
        else:
            if entry.kind is Kind.FIFO:
                os.mkfifo(name, entry.mode, dir_fd=parent)
            else:
                kind = stat.S_IFCHR if entry.kind is Kind.CHAR_DEVICE else stat.S_IFBLK
                try:
                    os.mknod(name, kind | 0o600, os.makedev(*entry.device), dir_fd=parent)
                except PermissionError:  # where Shoal itself runs in a container that may not
                    _log.warning("a device node of a layer can't be made here", extra={"path": entry.name})
                    return
            os.chown(name, entry.uid, entry.gid, dir_fd=parent, follow_symlinks=False)
            os.chmod(name, entry.mode, dir_fd=parent)
            os.utime(name, ns=(entry.mtime, entry.mtime), dir_fd=parent, follow_symlinks=False)

    def _make_way(self, parent: int, name: str) -> None:
        if self._root.make_way(parent, name) and self._listener is not None:
            self._listener.lost()

    def _tell(self, entry: Entry, parts: list[str]) -> None:
        if self._listener is None or not entry.size:
            return
        if entry.sparse is not None or any(tuple(parts[:end]) in self._links for end in range(1, len(parts))):
            self._listener.lost()
        else:
            self._listener.file("/".join(parts), entry.size)

    def _file(self, entry: Entry, reader: TarReader, parent: int, name: str) -> None:
        flags = os.O_WRONLY | os.O_CREAT | os.O_EXCL | os.O_NOFOLLOW | os.O_CLOEXEC
        with closing_fd(os.open(name, flags, 0o600, dir_fd=parent)) as fd:
            reader.write_to(fd, entry, syscalls.start_writeback)  # the layer is synced at its end
            os.fchown(fd, entry.uid, entry.gid)
            os.fchmod(fd, entry.mode)
            attributes.restore(fd, entry.xattrs)
            os.utime(fd, ns=(entry.mtime, entry.mtime))
        self.size += entry.size

    def _directory(self, entry: Entry, parent: int, parts: list[str]) -> None:
        name = parts[-1]
        mode = _mode(parent, name) or 0
        opaque = _whiteout(parent, name)  # the layer has hidden what lower layers have here
        if not stat.S_ISDIR(mode):
            self._make_way(parent, name)
            os.mkdir(name, 0o700, dir_fd=parent)
        fd = os.open(name, os.O_RDONLY | os.O_DIRECTORY | os.O_NOFOLLOW | os.O_CLOEXEC, dir_fd=parent)
        with closing_fd(fd):
            self._own_directory(fd, entry)
            if opaque:
                os.setxattr(fd, _OPAQUE_ATTRIBUTE, b"y")
        self._directory_times[tuple(parts)] = entry.mtime

    def _own_directory(self, fd: int, entry: Entry) -> None:
        os.fchown(fd, entry.uid, entry.gid)
        os.fchmod(fd, entry.mode)
        attributes.restore(fd, entry.xattrs)

    def _hard_link(self, entry: Entry, parts: list[str]) -> None:
        target = split(entry.link)
        if not target or target == parts:
            raise InvalidImage(f"{entry.name[:200]!r} is a hard link to itself or to the root")
        try:
            above = os.dup(self._root.parent(target, create=False))
        except FileNotFoundError:
            raise _missing_target(entry) from None
        with closing_fd(above):
            mode = _mode(above, target[-1])
            if mode is None:
                raise _missing_target(entry)
            if stat.S_ISDIR(mode) or _whiteout(above, target[-1]):
                raise InvalidImage(f"{entry.name[:200]!r} is a hard link to something that is not a file")
            parent = self._root.parent(parts, create=True)
            self._make_way(parent, parts[-1])
            os.link(target[-1], parts[-1], src_dir_fd=above, dst_dir_fd=parent, follow_symlinks=False)

    def _white_out(self, parts: list[str]) -> None:
        name = parts[-1]
        parent = self._root.parent(parts, create=True)
        if name == _OPAQUE:
            os.setxattr(parent, _OPAQUE_ATTRIBUTE, b"y")
            return
        if name.startswith(_WHITEOUT_META):
            return  # aufs' own bookkeeping
        hidden = name.removeprefix(_WHITEOUT)
        if hidden in ("", ".", ".."):
            raise InvalidImage(f"whiteout {'/'.join(parts)[:200]!r} hides nothing that can be named")
        self._hide(parent, hidden)

    def _hide(self, parent: int, name: str) -> None:
        """Hide what lower layers have; what this layer itself has stays."""
        if stat.S_ISDIR(_mode(parent, name) or 0):
            fd = os.open(name, os.O_RDONLY | os.O_DIRECTORY | os.O_NOFOLLOW | os.O_CLOEXEC, dir_fd=parent)
            with closing_fd(fd):
                os.setxattr(fd, _OPAQUE_ATTRIBUTE, b"y")
            return
        with contextlib.suppress(FileExistsError):
            os.mknod(name, stat.S_IFCHR, 0, dir_fd=parent)


def _mode(parent: int, name: str) -> int | None:
    """The mode of what is there, links not followed; None when there is nothing."""
    try:
        return os.stat(name, dir_fd=parent, follow_symlinks=False).st_mode
    except FileNotFoundError:
        return None


def _whiteout(parent: int, name: str) -> bool:
    """True for overlayfs' mark that hides what lower layers have."""
    try:
        status = os.stat(name, dir_fd=parent, follow_symlinks=False)
    except FileNotFoundError:
        return False
    return stat.S_ISCHR(status.st_mode) and status.st_rdev == 0


def _missing_target(entry: Entry) -> InvalidImage:
    return InvalidImage(
        f"{entry.name[:200]!r} is a hard link to {entry.link[:200]!r}, which is not in the layer"
    )
