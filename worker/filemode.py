"""Converts file types and permissions to and from Go's os.FileMode, which BuildKit and `docker cp` use."""

import os
import stat

FOLDER, LINK, FIFO, SOCKET = 1 << 31, 1 << 27, 1 << 25, 1 << 24
DEVICE, CHARACTER = 1 << 26, 1 << 21
KIND = FOLDER | LINK | FIFO | SOCKET | DEVICE | CHARACTER
_BITS = ((1 << 23, stat.S_ISUID), (1 << 22, stat.S_ISGID), (1 << 20, stat.S_ISVTX))
_KINDS = {
    stat.S_IFDIR: FOLDER,
    stat.S_IFLNK: LINK,
    stat.S_IFIFO: FIFO,
    stat.S_IFSOCK: SOCKET,
    stat.S_IFBLK: DEVICE,
    stat.S_IFCHR: DEVICE | CHARACTER,
}


def permissions(mode: int) -> int:
    """Return the permissions in a Go FileMode, as chmod(2) takes them."""
    return int(mode & 0o777) | sum(ours for theirs, ours in _BITS if mode & theirs)


def of(info: os.stat_result) -> int:
    """Return a file's Go FileMode."""
    mode = info.st_mode
    return _KINDS.get(stat.S_IFMT(mode), 0) | mode & 0o777 | sum(go for go, ours in _BITS if mode & ours)
