"""Writes the members of a POSIX tar archive.

`worker.replicated_volumes.archive` unpacks such archives with GNU tar.
"""

import errno
import os
import stat
import struct
import tarfile
from collections.abc import Callable, Iterator
from typing import NamedTuple

from cluster.seams import SECOND
from worker.replicated_volumes.capture.tree import GONE, Entry
from worker.replicated_volumes.copying.sparse import extents

BLOCK = tarfile.BLOCKSIZE
END = bytes(2 * BLOCK)
_PIECE = 256 << 10
_TYPES = {
    stat.S_IFREG: tarfile.REGTYPE,
    stat.S_IFDIR: tarfile.DIRTYPE,
    stat.S_IFLNK: tarfile.SYMTYPE,
    stat.S_IFIFO: tarfile.FIFOTYPE,
    stat.S_IFCHR: tarfile.CHRTYPE,
    stat.S_IFBLK: tarfile.BLKTYPE,
}
_MARK = ".shoal.mark."
"""Extended attributes with this in their name are the data guard's marks (`worker.volumes.mark_attributes`).

They are not archived, because an archive may be unpacked into a different volume.
"""
_ACLS = {"system.posix_acl_access": "SCHILY.acl.access", "system.posix_acl_default": "SCHILY.acl.default"}
_ACL_ENTRY = struct.Struct("<HHI")
_ACL_TAGS = {1: "user:", 2: "user:{}", 4: "group:", 8: "group:{}", 16: "mask:", 32: "other:"}
Observe = Callable[[int, bytes], None]


class Metadata(NamedTuple):
    """A file's `stat` result, and its extended attributes and ACLs as the `records` of a tar PAX header."""

    status: os.stat_result
    records: dict[str, str]


def metadata_of(file: int | bytes, status: os.stat_result) -> Metadata:
    """Return a file's metadata with its extended attributes.

    `file` is a descriptor, or a path (a symlink is not followed).
    """
    records, follows = {}, isinstance(file, int)
    try:
        names = os.listxattr(file, follow_symlinks=follows)
    except OSError as error:
        if error.errno != errno.EOPNOTSUPP:
            raise
        names = []
    for name in sorted(each for each in names if _MARK not in each):
        try:
            value = os.getxattr(file, name, follow_symlinks=follows)
        except OSError as error:
            if error.errno != errno.ENODATA:  # it was removed meanwhile
                raise
            continue
        if name in _ACLS:
            records[_ACLS[name]] = _acl_text(value)
        else:
            records["SCHILY.xattr." + name.replace("%", "%25").replace("=", "%3D")] = _text(value)
    return Metadata(status, records)


def header_of(entry: Entry) -> bytes:
    """Return the tar member for a directory, symlink, device or FIFO.

    Return b"" for a socket, or a path that has vanished.
    """
    status = entry.status
    if stat.S_IFMT(status.st_mode) not in _TYPES:
        return b""
    try:
        info = _info(entry.path, metadata_of(b"/proc/self/fd/%d/%s" % (entry.parent, entry.name), status))
        if info.issym():
            info.linkname = _text(os.readlink(entry.name, dir_fd=entry.parent))
    except OSError as error:
        if isinstance(error, GONE) or error.errno == errno.EINVAL:  # it is no link any more
            return b""
        raise
    if info.ischr() or info.isblk():
        info.devmajor, info.devminor = os.major(status.st_rdev), os.minor(status.st_rdev)
    return _bytes(info)


def hard_link(path: bytes, status: os.stat_result, first: bytes) -> bytes:
    """Return the tar member that makes `path` a hard link to the path `first`."""
    info = _info(path, Metadata(status, {}))
    info.type, info.linkname = tarfile.LNKTYPE, _name(first)
    return _bytes(info)


def text_file(path: bytes, content: bytes, owner: os.stat_result) -> bytes:
    """Return a tar member with `content` for a file that is not on disk.

    It gets mode 0600, and the user and group of `owner`.
    """
    info = _info(path, Metadata(owner, {}))
    info.type, info.mode, info.size = tarfile.REGTYPE, 0o600, len(content)
    return _bytes(info) + content + bytes(-len(content) % BLOCK)


def write_file(
    write: Callable[[bytes], None],
    path: bytes,
    metadata: Metadata,
    file: int,
    at: int = 0,
    observe: Observe | None = None,
) -> None:
    """Write the tar member of a regular file whose content starts at offset `at` of the descriptor `file`.

    A file that has shrunk meanwhile is padded with zeros, so that the archive stays readable. `observe`
    gets the offset and the bytes of each piece that is written.
    """
    info, size = _info(path, metadata), metadata.status.st_size
    stretches, head = [(0, size)], b""
    if not at and size > _PIECE and metadata.status.st_blocks * 512 < size:
        stretches = list(_aligned(extents(file, size), size))
        # This is version 1.0 of GNU tar's format for sparse files. Its map must reach the file's end.
        numbers = [
            len(stretches) + 1,
            *(n for start, end in stretches for n in (start, end - start)),
            size,
            0,
        ]
        head = b"".join(b"%d\n" % each for each in numbers)
        head += bytes(-len(head) % BLOCK)
        sparse = {"major": "1", "minor": "0", "name": info.name, "realsize": str(size)}
        info.pax_headers = {**info.pax_headers, **{f"GNU.sparse.{key}": text for key, text in sparse.items()}}
        info.name = "./GNUSparseFile.0/file"
    info.size = len(head) + sum(end - start for start, end in stretches)
    write(_bytes(info) + head)
    for start, end in stretches:
        while start < end:
            wanted = min(_PIECE, end - start)
            write(piece := os.pread(file, wanted, at + start) or bytes(wanted))
            if observe:
                observe(start, piece)
            start += len(piece)
    write(bytes(-info.size % BLOCK))


def write_pieces(
    write: Callable[[bytes], None], path: bytes, metadata: Metadata, size: int, pieces: Iterator[bytes]
) -> None:
    """Write the tar member of a regular file whose `size` bytes are `pieces`, and not what is on disk."""
    info = _info(path, metadata)
    info.size = size
    write(_bytes(info))
    for piece in pieces:
        write(piece)
    write(bytes(-size % BLOCK))


def _aligned(stretches: Iterator[tuple[int, int]], size: int) -> Iterator[tuple[int, int]]:
    """Yield a sparse file's data ranges widened to whole tar blocks, which is how GNU tar reads them."""
    covered = 0
    for start, end in stretches:
        start, end = max(covered, start - start % BLOCK), min(size, end + -end % BLOCK)
        if start < end:
            yield start, (covered := end)


def _info(path: bytes, metadata: Metadata) -> tarfile.TarInfo:
    status, info = metadata.status, tarfile.TarInfo(_name(path))
    info.type, info.mode = _TYPES[stat.S_IFMT(status.st_mode)], stat.S_IMODE(status.st_mode)
    info.uid, info.gid, info.mtime = status.st_uid, status.st_gid, status.st_mtime_ns // SECOND
    seconds, fraction = divmod(abs(status.st_mtime_ns), SECOND)
    info.pax_headers = {
        "mtime": f"{'-' * (status.st_mtime_ns < 0)}{seconds}.{fraction:09}",
        **metadata.records,
    }
    return info


def _bytes(info: tarfile.TarInfo) -> bytes:
    return info.tobuf(tarfile.PAX_FORMAT, "utf-8", "surrogateescape")


def _name(path: bytes) -> str:
    return "./" + _text(path)


def _text(data: bytes) -> str:
    return data.decode("utf-8", "surrogateescape")


def _acl_text(value: bytes) -> str:
    """Convert an ACL from the kernel's binary form to the text form of acl(5), with numeric ids."""
    lines = []
    for tag, rights, id in _ACL_ENTRY.iter_unpack(value[4:]):
        letters = "".join(
            letter if rights & bit else "-" for letter, bit in zip("rwx", (4, 2, 1), strict=True)
        )
        lines.append(f"{_ACL_TAGS[tag].format(id)}:{letters}\n")
    return "".join(lines)
