"""Mounts a container's root file system on overlayfs, and gives safe access into it."""

import errno
import os
import shutil
import stat
from collections.abc import Iterator, Sequence
from contextlib import AbstractContextManager, contextmanager, nullcontext, suppress
from pathlib import Path
from typing import NamedTuple

from cluster.errors import InvalidArgument
from cluster.files import closing_fd
from cluster.system.state_files import make_folder
from cluster.values.linux import CAPABILITIES
from worker import syscalls
from worker.model.id_map import IdMap

_PAGE = 4096


def mount_overlay(
    layers: Sequence[Path],
    upper: Path,
    work: Path,
    target: Path,
    label: str = "",
    *,
    volatile: bool = False,
) -> None:
    """Mount `layers` (lowest first) below a writable `upper`; with an SELinux context, if given.

    `volatile`: who writes there, or unmounts it, never waits for the disk, on which all of it may be lost.
    """
    if not layers:
        raise InvalidArgument("a container needs at least one image layer")
    rest = f",upperdir={_escape(str(upper))},workdir={_escape(str(work))}"
    if volatile:
        remove_tree(work / "work" / "incompat")  # the mark of an earlier mount, by which it would be refused
        rest += ",volatile"
    rest += f',context="{label}"' if label else ""
    _mount_layers(layers, target, 0, rest)


def mount_read_only(layers: Sequence[Path], target: Path) -> None:
    """Mount `layers` (lowest first) with nothing to write to: overlayfs wants two directories at least."""
    if len(layers) == 1:
        syscalls.mount(str(layers[0]), str(target), "", syscalls.MS_BIND)
        syscalls.mount("", str(target), "", syscalls.MS_BIND | syscalls.MS_REMOUNT | syscalls.MS_RDONLY)
        return
    _mount_layers(layers, target, syscalls.MS_RDONLY, "")


def _mount_layers(layers: Sequence[Path], target: Path, flags: int, rest: str) -> None:
    """overlayfs separates lower directories by colons, and mount(2) takes one page of options.

    Where the paths are longer, those of open descriptors stand in for them. The new mount API would take the
    layers one by one, but only from Linux 6.8 on.
    """
    options = f"lowerdir={':'.join(_escape(str(path)) for path in reversed(layers))}{rest}"
    if len(options.encode()) < _PAGE:
        syscalls.mount("overlay", str(target), "overlay", flags, options)
        return
    opened: list[int] = []
    try:
        for path in reversed(layers):
            opened.append(os.open(path, os.O_PATH | os.O_DIRECTORY | os.O_CLOEXEC))
        lower = ":".join(f"/proc/self/fd/{descriptor}" for descriptor in opened)
        syscalls.mount("overlay", str(target), "overlay", flags, f"lowerdir={lower}{rest}")
    finally:
        for descriptor in opened:
            os.close(descriptor)


def _escape(path: str) -> str:
    """overlayfs reads `:`, `,` and backslash in its options specially."""
    return path.replace("\\", "\\\\").replace(":", "\\:").replace(",", "\\,")


class Credentials(NamedTuple):
    """These are a container's process's ids, as it sees them, and its effective capabilities."""

    uid: int
    gid: int
    groups: tuple[int, ...]
    capabilities: tuple[str, ...]


class Root:
    """A Root opens a container's files as the container sees them: no symlink leads out of it.

    `ids`: those of its user namespace, where the files are seen with them.
    """

    def __init__(self, descriptor: int, ids: IdMap | None = None) -> None:
        self._root, self._ids = descriptor, ids
        self._confined = False

    def outside(self, uid: int, gid: int) -> tuple[int, int]:
        """Map a container's user and group to the host's ids. Raises InvalidArgument."""
        return (uid, gid) if self._ids is None else self._ids.outside(uid, gid)

    def inside(self, uid: int, gid: int) -> tuple[int, int]:
        """Map a file's user and group to the container's ids."""
        return (uid, gid) if self._ids is None else self._ids.inside(uid, gid)

    def making_files(self) -> AbstractContextManager[None]:
        """Return a context in which the calling thread creates files as the container's root."""
        if self._ids is None or self._confined:
            return nullcontext()
        return syscalls.making_files_of(*self._ids.root)

    def confine_thread(self, who: Credentials) -> None:
        """Leave the calling thread only this process's rights to files. The thread must end afterwards."""
        self._confined = True
        groups = [self.outside(who.uid, each)[1] for each in who.groups]
        mask = sum(1 << bit for bit, name in enumerate(CAPABILITIES) if name in who.capabilities)
        syscalls.confine_thread(*self.outside(who.uid, who.gid), groups, mask)

    def open(self, path: str, flags: int = os.O_RDONLY) -> int:
        """Open a file; the caller closes the descriptor."""
        return syscalls.open_in_root(self._root, path, flags)

    def open_beneath(self, path: str, flags: int) -> int:
        """Open what is below the root; a symlink that leads out of it is OSError (EXDEV), not followed."""
        return syscalls.open_beneath(self._root, path, flags)

    def read_text(self, path: str, limit: int = 1 << 20) -> str:
        """Return a regular file's text up to `limit` bytes; empty when there is no such file."""
        try:
            descriptor = self.open(path, os.O_RDONLY | os.O_NONBLOCK)
        except (FileNotFoundError, NotADirectoryError):
            return ""
        except OSError as error:
            if error.errno == errno.ELOOP:
                return ""
            raise
        with closing_fd(descriptor):
            status = os.fstat(descriptor)
            if not stat.S_ISREG(status.st_mode):
                return ""
            return os.read(descriptor, min(limit, status.st_size or limit)).decode(errors="replace")

    def is_directory(self, path: str) -> bool:
        """Return whether a path is a directory."""
        try:
            descriptor = self.open(path, os.O_PATH)
        except OSError:
            return False
        with closing_fd(descriptor):
            return stat.S_ISDIR(os.fstat(descriptor).st_mode)

    def make_directories(self, path: str, uid: int = 0, gid: int = 0, mode: int = 0o755) -> None:
        """Create the directory and its parents; those created belong to uid:gid."""
        done = ""
        for part in [part for part in path.split("/") if part not in ("", ".")]:
            parent, done = done or "/", f"{done}/{part}"
            try:
                descriptor = self.open(done, os.O_PATH)
            except FileNotFoundError:
                self._make_directory(parent, part, uid, gid, mode)
                continue
            with closing_fd(descriptor):
                if not stat.S_ISDIR(os.fstat(descriptor).st_mode):
                    raise InvalidArgument(f"cannot make directory {path}: {done} is not a directory")

    def _make_directory(self, parent: str, name: str, uid: int, gid: int, mode: int) -> None:
        if name == "..":
            return
        descriptor = self.open(parent, os.O_PATH | os.O_DIRECTORY)
        try:
            os.mkdir(name, mode, dir_fd=descriptor)
            os.chown(name, *self.outside(uid, gid), dir_fd=descriptor, follow_symlinks=False)
            change_mode(descriptor, name, mode)
        except FileExistsError:
            # A symlink to nowhere: nothing of ours to follow.
            raise InvalidArgument(
                f"cannot make directory {name} in {parent}: a dangling link is in its place"
            ) from None
        finally:
            os.close(descriptor)


class LastDirectory:
    """Keeps a root's last used directory open: archives and transfers bring a directory's files in a row."""

    def __init__(self, root: Root) -> None:
        self._root, self._descriptor = root, -1
        self.path: str | None = None

    def open(self, path: str) -> int:
        """Return a directory's descriptor, which is valid until the next call."""
        if path != self.path:
            self.close()
            self._descriptor, self.path = self._root.open(path, os.O_RDONLY | os.O_DIRECTORY), path
        return self._descriptor

    def forget(self) -> None:
        """Resolve the next path anew, as something on the way has been replaced."""
        self.path = None

    def close(self) -> None:
        """Close the directory."""
        if self._descriptor >= 0:
            os.close(self._descriptor)
        self._descriptor, self.path = -1, None


@contextmanager
def opened(path: Path, ids: IdMap | None = None) -> Iterator[Root]:
    """Open the root file system at `path`; `ids` is as for Root."""
    with closing_fd(os.open(path, os.O_PATH | os.O_DIRECTORY | os.O_CLOEXEC)) as descriptor:
        yield Root(descriptor, ids)


def change_mode(parent: int, name: str, mode: int) -> None:
    """Change a file's mode without following a symlink, which a running container could have just put there
    to reach a file of the host."""
    with closing_fd(os.open(name, os.O_PATH | os.O_NOFOLLOW | os.O_CLOEXEC, dir_fd=parent)) as descriptor:
        if not stat.S_ISLNK(os.fstat(descriptor).st_mode):
            os.chmod(f"/proc/self/fd/{descriptor}", mode)


def copy_up(root: Root, path: str, volume: Path) -> None:
    """Fill an empty volume from the image's directory at `path`, as Docker does at first use."""
    if any(volume.iterdir()):
        return
    try:
        descriptor = root.open(path, os.O_RDONLY | os.O_DIRECTORY)
    except OSError as error:
        if error.errno in (errno.ENOENT, errno.ENOTDIR, errno.ELOOP):
            return
        raise
    with closing_fd(descriptor):
        source = Path(f"/proc/self/fd/{descriptor}")
        _copy_attributes(source, volume)
        copied: dict[tuple[int, int], Path] = {}
        for name in os.listdir(descriptor):
            _copy_tree(source / name, volume / name, copied)


def _copy_tree(source: Path, target: Path, copied: dict[tuple[int, int], Path]) -> None:
    """Copy one entry with owner, mode, times and extended attributes; never follows a symlink.

    `copied` are the files with several names that were copied before, by device and inode.
    """
    info = source.lstat()
    if info.st_nlink > 1 and not stat.S_ISDIR(info.st_mode):
        first = copied.setdefault((info.st_dev, info.st_ino), target)
        if first != target:
            os.link(first, target, follow_symlinks=False)
            return
    if stat.S_ISLNK(info.st_mode):
        target.symlink_to(source.readlink())
        os.lchown(target, info.st_uid, info.st_gid)
    elif stat.S_ISDIR(info.st_mode):
        target.mkdir()
        for name in os.listdir(source):
            _copy_tree(source / name, target / name, copied)
        _copy_attributes(source, target)
    elif stat.S_ISREG(info.st_mode):
        shutil.copyfile(source, target, follow_symlinks=False)
        _copy_attributes(source, target)
    else:
        os.mknod(target, info.st_mode, info.st_rdev)
        _copy_attributes(source, target)


def _copy_attributes(source: Path, target: Path) -> None:
    info = source.stat()
    os.chown(target, info.st_uid, info.st_gid)
    shutil.copystat(source, target)


def private_directory(path: Path) -> None:
    """Create a directory that only root can enter, or reset its mode to that.

    Below it containers keep their files, setuid programs among them, which no user of this machine may run.
    """
    make_folder(path, 0o700)
    path.chmod(0o700)


def remove_files(path: Path) -> None:
    """Remove all files below a directory: their space is free then. Directories stay, and take far longer."""
    for _, _, names, directory in os.fwalk(path):
        for name in names:
            with suppress(FileNotFoundError):
                os.unlink(name, dir_fd=directory)


def remove_tree(path: Path) -> None:
    """Remove a directory; it may be gone already."""
    if os.path.lexists(path):
        shutil.rmtree(path, onerror=_raise_unless_gone)


def _raise_unless_gone(_function: object, _path: object, info: tuple[type, BaseException, object]) -> None:
    if not isinstance(info[1], FileNotFoundError):
        raise info[1]
