"""Unpacks a task's tar on the user's machine. The tar is not trusted: it stays in its target."""

import os
import stat
import sys
import tarfile
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path
from typing import IO

from cluster.errors import ShoalError

_CHUNK = 256 << 10
_WINDOWS_DEVICES = {"con", "prn", "aux", "nul", "conin$", "conout$"} | {
    f"{kind}{number}" for kind in ("com", "lpt") for number in range(10)
}


class BadArchive(ShoalError):
    """The tar is damaged, or has an entry that can't be written."""


def parts_below(name: str, top: str, *, windows: bool = sys.platform == "win32") -> list[str]:
    """Return the parts of an entry's name below `top`, the name that was asked for. Raises BadArchive."""
    parts = [part for part in name.split("/") if part not in ("", ".")]
    if top not in (".", "/"):
        if parts[:1] != [top]:
            raise BadArchive(f"the task has sent {name!r}, which is no part of {top!r}")
        del parts[0]
    if any(part == ".." or "\0" in part or (windows and _odd_on_windows(part)) for part in parts):
        raise BadArchive(f"the task has sent {name!r}, which is no name that can be written here")
    return parts


def _odd_on_windows(part: str) -> bool:
    device = part.partition(".")[0].rstrip().lower() in _WINDOWS_DEVICES
    return device or part.endswith((".", " ")) or bool({*part} & {*'\\:*?"<>|'})


def unpack(source: IO[bytes], top: str, target: Path, *, owners: bool, note: Callable[[str], None]) -> None:
    """Write the tar's `top` as `target`. No link is followed below it, and a file gets its name only when it
    is complete. `note` is told what is left out. Raises BadArchive, OSError."""
    directories: list[tuple[Path, tarfile.TarInfo]] = []
    try:
        with tarfile.open(fileobj=source, mode="r|", bufsize=16 << 10, encoding="utf-8") as tar:
            while (entry := tar.next()) is not None:
                tar.members.clear()  # type: ignore[attr-defined]  # or it keeps every entry
                path = _place(target, parts_below(entry.name, top))
                if entry.isdir():
                    if _make_directory(path) or path != target:
                        directories.append((path, entry))
                        _open_to_owner(path)
                elif entry.isreg() or entry.issym() or entry.islnk():
                    _put(tar, entry, path, top, target, owners)
                elif path == target:
                    raise ShoalError(f"{entry.name} is a device or a pipe, which can't be copied")
                else:
                    note(f"{entry.name} is a device or a pipe, and is left out")
    except (tarfile.TarError, ValueError, OverflowError) as error:
        raise BadArchive(f"the task's archive is damaged: {error}") from error
    for path, entry in reversed(directories):
        _set_attributes(path, entry, owners)


def _kind(path: Path) -> int:
    try:
        return stat.S_IFMT(path.lstat().st_mode)
    except FileNotFoundError:
        return 0


def _place(target: Path, parts: list[str]) -> Path:
    """Return an entry's path, all of whose parents from the target on are real directories."""
    path = target
    for part in parts:
        if _kind(path) != stat.S_IFDIR:
            raise BadArchive(f"the task has sent an entry below {path}, which is no directory")
        path /= part
    return path


def _make_directory(path: Path) -> bool:
    """Return whether it is new."""
    if (kind := _kind(path)) not in (0, stat.S_IFDIR):
        raise BadArchive(f"can't overwrite {path}, which is no directory, with a directory")
    if not kind:
        path.mkdir(0o700)
    return not kind


def _open_to_owner(directory: Path) -> None:
    """Let a read-only directory of an earlier copy be filled. It gets its mode at the end."""
    if ~(mode := stat.S_IMODE(directory.lstat().st_mode)) & stat.S_IRWXU:
        directory.chmod(mode | stat.S_IRWXU)


def _put(
    tar: tarfile.TarFile, entry: tarfile.TarInfo, path: Path, top: str, target: Path, owners: bool
) -> None:
    if _kind(path) == stat.S_IFDIR:
        raise BadArchive(f"can't overwrite the directory {path} with a file")
    partial = path.with_name(f".shoal-cp-{os.urandom(6).hex()}")
    try:
        if entry.issym():
            partial.symlink_to(entry.linkname)
            _set_link_attributes(partial, entry, owners)
        elif entry.islnk():
            other = _place(target, parts_below(entry.linkname, top))
            if _kind(other) != stat.S_IFREG:
                raise BadArchive(f"{entry.name} is a hard link to {entry.linkname}, which is no copied file")
            os.link(other, partial)
        else:
            content = tar.extractfile(entry)
            with open(partial, "xb", opener=lambda name, flags: os.open(name, flags, 0o600)) as file:
                while content is not None and (data := content.read(_CHUNK)):
                    file.write(data)
            _set_attributes(partial, entry, owners)
        partial.replace(path)
    finally:
        with suppress(OSError):
            partial.unlink()


def _set_link_attributes(link: Path, entry: tarfile.TarInfo, owners: bool) -> None:
    """Set a symbolic link's own owner and time, never its target's. Windows can do neither."""
    if sys.platform != "win32":
        if owners:
            os.lchown(link, entry.uid, entry.gid)
        with suppress(OverflowError, ValueError):
            os.utime(link, (entry.mtime, entry.mtime), follow_symlinks=False)


def _set_attributes(path: Path, entry: tarfile.TarInfo, owners: bool) -> None:
    """The setuid and setgid bits are dropped: they would lend a task's program the user's rights."""
    if owners and sys.platform != "win32":
        os.chown(path, entry.uid, entry.gid)
    path.chmod(entry.mode & 0o1777)
    with suppress(OverflowError, ValueError):
        os.utime(path, (entry.mtime, entry.mtime))
