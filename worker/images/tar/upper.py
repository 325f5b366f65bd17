"""Reads an overlayfs upper directory as the members of a layer's tar. It blocks."""

import os
import stat
import tarfile
from collections.abc import Generator, Iterable, Iterator
from dataclasses import dataclass
from pathlib import Path
from typing import IO

from cluster.errors import Conflict
from cluster.files import closing_fd
from worker.images.tar import attributes
from worker.images.tar.header import header

_OPAQUE_ATTRIBUTE = "trusted.overlay.opaque"
_COPY = 256 << 10
TAR_TYPES = {
    stat.S_IFREG: tarfile.REGTYPE,
    stat.S_IFDIR: tarfile.DIRTYPE,
    stat.S_IFLNK: tarfile.SYMTYPE,
    stat.S_IFIFO: tarfile.FIFOTYPE,
    stat.S_IFCHR: tarfile.CHRTYPE,
    stat.S_IFBLK: tarfile.BLKTYPE,
}


@dataclass(frozen=True)
class Upper:
    """An upper directory holds a container's changes. `places` are its mount points, which are left out."""

    folder: Path
    places: frozenset[str] = frozenset()


def is_whiteout(info: os.stat_result) -> bool:
    """Return whether a file is an overlayfs whiteout, which hides a file of the lower layers."""
    return stat.S_ISCHR(info.st_mode) and info.st_rdev == 0


def write_upper(upper: Upper, out: IO[bytes]) -> None:
    """Write the changes as a layer's tar."""
    out.writelines(tar_of(upper))


def tar_of(upper: Upper) -> Generator[bytes, None, None]:
    """Yield the changes as a layer's tar, in pieces that are not empty. Raises Conflict, OSError."""
    length = 0
    for member, path in members(upper.folder, upper.places):
        if member is None:
            continue
        head = bytes(-length % tarfile.BLOCKSIZE) + header(member)
        length += len(head) + member.size
        yield head
        if left := member.size:
            flags = os.O_RDONLY | os.O_NOFOLLOW | os.O_NONBLOCK | os.O_CLOEXEC
            with closing_fd(os.open(f"{upper.folder}/{path}", flags)) as file:
                while left and (data := os.read(file, min(left, _COPY))):
                    left -= len(data)
                    yield data
            if left:
                raise Conflict(f"/{path} became shorter while it was read: pause the container")
    end = -length % tarfile.BLOCKSIZE + 2 * tarfile.BLOCKSIZE
    yield bytes(end + -(length + end) % tarfile.RECORDSIZE)


def members(upper: Path, places: Iterable[str]) -> Iterator[tuple[tarfile.TarInfo | None, str]]:
    """Yield a layer's tar members in order, each with its path below `upper`; the member is None for a file
    that belongs in no layer. Format: OCI image specification, layer.md."""
    made = {target.rstrip("/") for target in places}
    linked: dict[tuple[int, int], str] = {}
    for directory, subdirectories, files in os.walk(upper):
        within = os.path.relpath(directory, upper)
        within = "" if within == "." else f"{within}/"
        if within and hides_all(directory):
            yield tarfile.TarInfo(f"{within}.wh..wh..opq"), ""
        names = sorted([*subdirectories, *files])
        subdirectories[:] = sorted(each for each in subdirectories if f"/{within}{each}" not in made)
        for name in names:
            inner = f"{within}{name}"
            info = os.lstat(f"{directory}/{name}")
            if f"/{inner}" in made or stat.S_ISSOCK(info.st_mode):
                yield None, inner
            elif is_whiteout(info):
                yield tarfile.TarInfo(f"{within}.wh.{name}"), ""
            else:
                yield _member(f"{directory}/{name}", inner, info, linked), inner


def _member(
    path: str, name: str, info: os.stat_result, linked: dict[tuple[int, int], str]
) -> tarfile.TarInfo:
    member = tarfile.TarInfo(name)
    member.type = TAR_TYPES[stat.S_IFMT(info.st_mode)]
    member.mode, member.mtime = stat.S_IMODE(info.st_mode), info.st_mtime
    member.uid, member.gid = info.st_uid, info.st_gid
    if member.type == tarfile.SYMTYPE:
        member.linkname = os.readlink(path)
    elif member.type in (tarfile.CHRTYPE, tarfile.BLKTYPE):
        member.devmajor, member.devminor = os.major(info.st_rdev), os.minor(info.st_rdev)
    elif member.type == tarfile.REGTYPE:
        first = linked.setdefault((info.st_dev, info.st_ino), name) if info.st_nlink > 1 else name
        if first != name:
            member.type, member.linkname = tarfile.LNKTYPE, first
            return member
        member.size = info.st_size
        member.pax_headers = attributes.headers(path)
    return member


def hides_all(directory: str) -> bool:
    """Return whether a directory is opaque: it replaces that of the lower layers."""
    try:
        return os.getxattr(directory, _OPAQUE_ATTRIBUTE, follow_symlinks=False) == b"y"
    except OSError:
        return False
