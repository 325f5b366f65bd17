"""Copies tar streams into and out of containers (`docker cp`, `export`). It blocks.

Paths are resolved inside the container's root: no symbolic link there leads to a file of this machine.
"""

import errno
import os
import stat
import tarfile
from collections.abc import Callable, Iterator
from contextlib import closing, contextmanager, suppress
from dataclasses import dataclass
from pathlib import PurePosixPath

from cluster.errors import Conflict, InvalidArgument, NotFound
from cluster.files import closing_fd
from worker import filemode, syscalls
from worker.images.tar import attributes
from worker.images.tar.header import header
from worker.images.tar.rootdir import split
from worker.images.tar.tarstream import Entry, Kind, TarReader
from worker.images.tar.upper import TAR_TYPES
from worker.runtime.rootfs import LastDirectory, Root, change_mode

Write = Callable[[bytes], object]
_CHUNK = 256 << 10
_NEW = os.O_WRONLY | os.O_CREAT | os.O_EXCL | os.O_NOFOLLOW | os.O_CLOEXEC
_OF_THE_KERNEL = (0x9FA0, 0x62656572)
"""These are the magic numbers of proc and sysfs, whose files can't be read to a size."""


@dataclass(frozen=True)
class PathStat:
    """A PathStat describes a path: `mode` is Go's os.FileMode, `mtime` is in ns since the epoch."""

    name: str
    size: int
    mode: int
    mtime: int
    link: str


def path_stat(root: Root, path: str) -> PathStat:
    """Stat a path, following a final symlink only if the path ends in a slash. Raises NotFound."""
    with _located(root, path) as (parent, name):
        info = os.stat(name, dir_fd=parent, follow_symlinks=False)
        link = os.readlink(name, dir_fd=parent) if stat.S_ISLNK(info.st_mode) else ""
    base = PurePosixPath(path).name or "/"
    if link:
        link = os.path.normpath(os.path.join("/", os.path.dirname(path), link))
    return PathStat(base, info.st_size, filemode.of(info), info.st_mtime_ns, link)


def top_name(path: str) -> str:
    """Return a path's name in its tar, as dockerd does: its base name, or `.` if that is its last part."""
    last = path.rstrip("/").rpartition("/")[2]
    return "." if last == "." else PurePosixPath(os.path.normpath("/" + path)).name or "/"


def write_tar(root: Root, path: str, write: Write, *, exact: bool = False) -> None:
    """Write a tar of a path, in which a /proc or /sys below it is empty.

    `exact`: raise Conflict for a socket, or a file whose size is wrong.
    """
    with _located(root, path) as (parent, name):
        if exact and stat.S_ISSOCK(os.stat(name, dir_fd=parent, follow_symlinks=False).st_mode):
            raise Conflict(f"{path} is a socket, which can't be copied")
        _Archive(root, write, exact).add(parent, name, top_name(path))
    write(bytes(2 * tarfile.BLOCKSIZE))


def write_tree(root: Root, write: Write) -> None:
    """Write a tar of the whole root file system, without a top-level directory."""
    with closing_fd(root.open("/", os.O_RDONLY | os.O_DIRECTORY)) as top:
        archive = _Archive(root, write)
        for name in sorted(os.listdir(top)):
            archive.add(top, name, name)
    write(bytes(2 * tarfile.BLOCKSIZE))


@contextmanager
def _located(root: Root, path: str) -> Iterator[tuple[int, str]]:
    """The directory that holds a path's last component, open, and that component."""
    clean = os.path.normpath("/" + path)
    follow = path.endswith(("/", "/.")) or not clean.strip("/")
    try:
        if follow:
            parent, name = root.open(clean, os.O_RDONLY | os.O_DIRECTORY), "."
        else:
            parent = root.open(os.path.dirname(clean), os.O_RDONLY | os.O_DIRECTORY)
            name = os.path.basename(clean)
        with closing_fd(parent):
            yield parent, name
    except (FileNotFoundError, NotADirectoryError) as error:
        raise NotFound(f"Could not find the file {path} in container") from error
    except OSError as error:
        if error.errno == errno.ELOOP:
            raise InvalidArgument(f"too many symbolic links in {path}") from error
        raise


@contextmanager
def _naming(path: str) -> Iterator[None]:
    """Let an error name its file: a call on a descriptor knows no path."""
    try:
        yield
    except OSError as error:
        if error.errno and not isinstance(error, ConnectionError):
            error.filename = path
        raise


class _Archive:
    """A tar that is being written."""

    def __init__(self, root: Root, write: Write, exact: bool = False) -> None:
        self._root, self._write, self._exact = root, write, exact
        self._seen: dict[tuple[int, int], str] = {}
        """Files with several names: device and inode → the first of them."""

    def add(self, parent: int, name: str, path: str, device: int | None = None) -> None:
        """Add what is called `name` in an open directory, with all below, as `path`.

        `device` is that of the directory, if that is in the tar too.
        """
        try:
            with _naming(path):
                info = os.stat(name, dir_fd=parent, follow_symlinks=False)
        except FileNotFoundError:
            return  # it went while we were here
        member = _member(path, info)
        if member is None:
            return
        member.uid, member.gid = self._root.inside(info.st_uid, info.st_gid)
        if member.issym():
            with _naming(path):
                member.linkname = os.readlink(name, dir_fd=parent)
        if member.isreg() and info.st_nlink > 1:
            first = self._seen.setdefault((info.st_dev, info.st_ino), path)
            if first != path:  # another name of a file that is in the archive already
                member.type, member.linkname, member.size = tarfile.LNKTYPE, first, 0
        if member.isreg():
            with _naming(path):
                self._add_file(parent, name, member)
        elif not member.isdir():
            self._write(header(member))
        else:
            flags = os.O_RDONLY | os.O_DIRECTORY | os.O_NOFOLLOW | os.O_CLOEXEC
            with _naming(path):
                directory = os.open(name, flags, dir_fd=parent)
            with closing_fd(directory):
                with _naming(path):
                    member.pax_headers = attributes.headers(directory, self._root.outside(0, 0)[0])
                    mounted = device not in (None, info.st_dev)
                    names = [] if mounted and _is_of_the_kernel(directory) else os.listdir(directory)
                self._write(header(member))
                for each in sorted(names):
                    self.add(directory, each, f"{path.rstrip('/')}/{each}", info.st_dev)

    def _add_file(self, parent: int, name: str, member: tarfile.TarInfo) -> None:
        flags = os.O_RDONLY | os.O_NOFOLLOW | os.O_NONBLOCK | os.O_CLOEXEC
        with closing_fd(os.open(name, flags, dir_fd=parent)) as file:
            if self._exact and not member.size and os.read(file, 1) and not os.fstat(file).st_size:
                raise Conflict(
                    f"{member.name} has content but no size, as in /proc: use `shoal exec` and `cat`"
                )
            member.pax_headers = attributes.headers(file, self._root.outside(0, 0)[0])
            self._write(header(member))
            left = member.size
            while left:
                data = os.read(file, min(left, _CHUNK))
                if not data and self._exact:
                    raise Conflict(f"{member.name} became shorter while it was copied: copy it again")
                data = data or bytes(min(left, _CHUNK))  # filled up: its length is said already
                self._write(data)
                left -= len(data)
            self._write(bytes(-member.size % tarfile.BLOCKSIZE))


def _is_of_the_kernel(directory: int) -> bool:
    return syscalls.filesystem_type(f"/proc/self/fd/{directory}") in _OF_THE_KERNEL


def _member(path: str, info: os.stat_result) -> tarfile.TarInfo | None:
    """Built by hand: tarfile would look owners' names up on this machine."""
    kind = TAR_TYPES.get(stat.S_IFMT(info.st_mode))
    if kind is None:
        return None  # a socket
    member = tarfile.TarInfo(path if kind != tarfile.DIRTYPE else f"{path.rstrip('/')}/")
    member.type = kind
    member.mode = stat.S_IMODE(info.st_mode)
    member.mtime = int(info.st_mtime)
    if kind == tarfile.REGTYPE:
        member.size = info.st_size
    elif kind in (tarfile.CHRTYPE, tarfile.BLKTYPE):
        member.devmajor, member.devminor = os.major(info.st_rdev), os.minor(info.st_rdev)
    return member


@dataclass(frozen=True)
class Extraction:
    """These options control how a tar is extracted. `owner` gets all files; None: as the tar says."""

    keep_kinds: bool = False  # no directory in place of another thing, nor the other way round
    owner: tuple[int, int] | None = None
    inherit_group: bool = False  # directories that the tar does not list get a setgid parent's group
    whole_files: bool = False  # a file gets its name only when it is complete, and the tar must be


def extract(
    root: Root,
    path: str,
    read: Callable[[int], bytes],
    how: Extraction,
    pour: Callable[[int, int], int] | None = None,
) -> None:
    """Extract a tar into an existing directory; for `pour`, see TarReader. Raises NotFound,
    InvalidArgument."""
    try:
        top = root.open(path, os.O_RDONLY | os.O_DIRECTORY)
    except FileNotFoundError as error:
        raise NotFound(f"Could not find the file {path} in container") from error
    except NotADirectoryError as error:
        raise InvalidArgument("extraction point is not a directory") from error
    with closing_fd(top):
        _check_writable(root, top)
    directories: dict[str, Entry] = {}
    with root.making_files(), closing(LastDirectory(root)) as last:
        try:
            _extract(root, last, path, TarReader(read, pour=pour), how, directories)
            while read(_CHUNK):
                pass  # what follows the end mark
        except Exception:
            with suppress(OSError):
                _finish(root, directories)
            raise
        _finish(root, directories)


def _extract(
    root: Root,
    last: LastDirectory,
    path: str,
    reader: TarReader,
    how: Extraction,
    directories: dict[str, Entry],
) -> None:
    """Write the entries. Directories stay open to their owner, and are added to `directories`."""
    for entry in reader:
        parts = split(entry.name)
        if not parts:
            continue
        where = "/".join((path.rstrip("/"), *parts[:-1])) or "/"
        try:
            whole = how.whole_files and entry.kind is Kind.FILE
            if where != last.path:
                owner = (how.owner or (0, 0)) if whole else (0, -1 if how.inherit_group else 0)
                root.make_directories(where, *owner)
            if (_put_whole if whole else _put)(root, path, last.open(where), parts[-1], entry, reader, how):
                last.forget()
        except OSError as error:
            if error.errno in (errno.ENOSPC, errno.EDQUOT, errno.EIO):
                raise
            raise InvalidArgument(f"can't write {entry.name}: {error.strerror}") from error
        if entry.kind is Kind.DIRECTORY:
            directories[f"{where}/{parts[-1]}"] = entry
        else:
            directories.pop(f"{where}/{parts[-1]}", None)
    if how.whole_files and not reader.complete:
        raise InvalidArgument("the tar is empty or cut short: it has no end mark, so files may be missing")


def _finish(root: Root, directories: dict[str, Entry]) -> None:
    """Give directories their modes and times, each after all that is in it."""
    for name, entry in sorted(directories.items(), key=lambda each: each[0], reverse=True):
        with closing_fd(root.open(name, os.O_RDONLY | os.O_DIRECTORY)) as directory:
            if ~entry.mode & stat.S_IRWXU:
                os.chmod(directory, entry.mode)
            os.utime(directory, ns=(entry.mtime, entry.mtime))


def _check_writable(root: Root, directory: int) -> None:
    """InvalidArgument where nothing can be written: what is mounted there counts, by whatever path."""
    if not os.fstatvfs(directory).f_flag & os.ST_RDONLY:
        return
    with closing_fd(root.open("/", os.O_PATH)) as above:
        own = os.fstat(above).st_dev == os.fstat(directory).st_dev
    raise InvalidArgument(f"{'container rootfs' if own else 'mounted volume'} is marked read-only")


def _put(
    root: Root, top: str, parent: int, name: str, entry: Entry, reader: TarReader, how: Extraction
) -> bool:
    """Write one entry; return whether it may have changed where a path leads."""
    owner = root.outside(*(how.owner or (entry.uid, entry.gid)))
    if entry.kind is Kind.FILE and not how.whole_files and not entry.xattrs:
        with suppress(FileExistsError), closing_fd(os.open(name, _NEW, 0o600, dir_fd=parent)) as file:
            reader.write_to(file, entry)
            os.fchown(file, *owner)
            os.fchmod(file, entry.mode)
            os.utime(file, ns=(entry.mtime, entry.mtime))
            return False
    if not _make_way(parent, name, entry, how):
        match entry.kind:
            case Kind.DIRECTORY:
                os.mkdir(name, 0o700, dir_fd=parent)
            case Kind.FILE:
                if not (how.whole_files and _put_unnamed(parent, name, entry, reader)):
                    _put_file(parent, name, entry, reader)
            case Kind.SYMLINK:
                os.symlink(entry.link, name, dir_fd=parent)
            case Kind.HARD_LINK:
                _put_link(root, top, parent, name, entry)
                return True
            case Kind.FIFO:
                os.mkfifo(name, 0o600, dir_fd=parent)
            case Kind.CHAR_DEVICE | Kind.BLOCK_DEVICE:
                kind = stat.S_IFCHR if entry.kind is Kind.CHAR_DEVICE else stat.S_IFBLK
                os.mknod(name, kind | 0o600, os.makedev(*entry.device), dir_fd=parent)
    os.chown(name, *owner, dir_fd=parent, follow_symlinks=False)
    if entry.kind in (Kind.FILE, Kind.DIRECTORY) and entry.xattrs:
        _put_attributes(root, parent, name, entry)  # after the owner, whose change takes capabilities
    if entry.kind is not Kind.SYMLINK:
        change_mode(parent, name, entry.mode | (stat.S_IRWXU if entry.kind is Kind.DIRECTORY else 0))
    os.utime(name, ns=(entry.mtime, entry.mtime), dir_fd=parent, follow_symlinks=False)
    return True


def _put_attributes(root: Root, parent: int, name: str, entry: Entry) -> None:
    """Set extended attributes. A user's own take the permission to write, which an ACL may end."""
    change_mode(parent, name, entry.mode & 0o777 | stat.S_IRUSR | stat.S_IWUSR)
    with closing_fd(os.open(name, os.O_RDONLY | os.O_NOFOLLOW | os.O_CLOEXEC, dir_fd=parent)) as file:
        ordered = sorted(entry.xattrs.items(), key=lambda each: not each[0].startswith("user."))
        attributes.restore(file, dict(ordered), root.outside(0, 0)[0])


def _put_whole(
    root: Root, top: str, parent: int, name: str, entry: Entry, reader: TarReader, how: Extraction
) -> bool:
    partial = f".shoal-cp-{os.urandom(6).hex()}"
    try:
        _put(root, top, parent, partial, entry, reader, how)
        os.rename(partial, name, src_dir_fd=parent, dst_dir_fd=parent)
    finally:
        with suppress(OSError):
            os.unlink(partial, dir_fd=parent)
    return True


def _make_way(parent: int, name: str, entry: Entry, how: Extraction) -> bool:
    """Remove what is in the way; True for a directory that stays."""
    try:
        there = os.stat(name, dir_fd=parent, follow_symlinks=False).st_mode
    except FileNotFoundError:
        return False
    is_directory = stat.S_ISDIR(there)
    if is_directory and entry.kind is Kind.DIRECTORY:
        return True
    if how.keep_kinds and is_directory != (entry.kind is Kind.DIRECTORY):
        kinds = ("directory", "non-directory") if is_directory else ("non-directory", "directory")
        raise InvalidArgument(f'cannot overwrite {kinds[0]} "{entry.name}" with {kinds[1]}')
    if is_directory:
        os.rmdir(name, dir_fd=parent)  # only an empty one: nobody loses a tree by a mistake
    else:
        os.unlink(name, dir_fd=parent)
    return False


def _put_file(parent: int, name: str, entry: Entry, reader: TarReader) -> None:
    with closing_fd(os.open(name, _NEW, 0o600, dir_fd=parent)) as file:
        reader.write_to(file, entry)


def _put_unnamed(parent: int, name: str, entry: Entry, reader: TarReader) -> bool:
    """Write a file that has no name until it is complete, so that a crash leaves nothing of it. Return False
    if the file system has no such files."""
    try:
        file = os.open(".", os.O_TMPFILE | os.O_WRONLY | os.O_CLOEXEC, 0o600, dir_fd=parent)
    except OSError:
        return False  # any other cause also stops the file with a name
    with closing_fd(file):
        reader.write_to(file, entry)
        os.link(f"/proc/self/fd/{file}", name, dst_dir_fd=parent)
    return True


def _put_link(root: Root, top: str, parent: int, name: str, entry: Entry) -> None:
    target = split(entry.link)
    if not target:
        raise InvalidArgument(f"{entry.name} is a hard link to nothing")
    above = root.open("/".join((top.rstrip("/"), *target[:-1])) or "/", os.O_RDONLY | os.O_DIRECTORY)
    with closing_fd(above):
        os.link(target[-1], name, src_dir_fd=above, dst_dir_fd=parent, follow_symlinks=False)
