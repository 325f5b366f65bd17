"""Knows a sync volume's ext4: its layout and its errors. It blocks, and raises OSError."""

import os
import struct
from pathlib import Path

_SUPERBLOCK = 1024
_MAGIC_AND_STATE, _ERROR_COUNT = 0x38, 0x194  # the kernel's Documentation/filesystems/ext4/super.rst
_MAGIC, _HAS_ERRORS = 0xEF53, 2
_BLOCK, _GROUP, _BYTES_PER_INODE = 4096, 128 << 20, 16 << 10
_OWN_BYTES, _OWN_INODES = 16 << 20, 16
"""ext4 takes at most this much for itself, and a tenth of the device."""


def mkfs_options(size: int) -> tuple[str, ...]:
    """Return the options of `mkfs.ext4` for a device of so many bytes."""
    # Growing adds block groups like the first, so each gets the inodes of a whole one.
    inodes = -(-size // _GROUP) * _GROUP // _BYTES_PER_INODE
    # The files begin as zeros, and zeroing or discarding a range would punch a hole into them.
    extended = "nodiscard,lazy_itable_init=1,lazy_journal_init=1"
    return "-q", "-F", "-b", str(_BLOCK), "-m", "0", "-T", "default", "-N", str(inodes), "-E", extended


def size_for(folder: Path) -> int:
    """Return the size of a device that has the blocks and the inodes for a folder's files."""
    blocks = inodes = 0
    linked: set[int] = set()
    below = [os.fspath(folder)]
    while below:
        for entry in list(os.scandir(below.pop())):
            status = entry.stat(follow_symlinks=False)
            own = -(-status.st_blocks * 512 // _BLOCK)
            if entry.is_dir(follow_symlinks=False):
                below.append(entry.path)
                own = max(own, 1)
            elif status.st_nlink > 1:
                if status.st_ino in linked:
                    continue
                linked.add(status.st_ino)
            blocks, inodes = blocks + own, inodes + 1
    for_inodes = (inodes + _OWN_INODES) * _BYTES_PER_INODE
    # ext4 leaves out a last block group that is too small for its own tables, and so that group's inodes.
    last_group = (for_inodes - 1) // _GROUP * _GROUP + _OWN_BYTES
    return max(blocks * _BLOCK * 10 // 9 + _OWN_BYTES, for_inodes, last_group)


def needs_check(device: str) -> bool:
    """Tell whether a file system that is not mounted has recorded errors, or has lost its superblock."""
    with open(device, "rb") as file:
        block = os.pread(file.fileno(), _SUPERBLOCK, _SUPERBLOCK)
    magic, state = struct.unpack_from("<HH", block, _MAGIC_AND_STATE)
    (errors,) = struct.unpack_from("<I", block, _ERROR_COUNT)
    return magic != _MAGIC or bool(state & _HAS_ERRORS or errors)


def has_errors(device: str) -> bool:
    """Tell whether a mounted file system has met errors. This does no I/O on the device."""
    try:
        return int(_setting(device, "errors_count").read_text()) > 0
    except FileNotFoundError:  # it was unmounted meanwhile
        return False


def never_zero_out(device: str) -> None:
    """Keep a mounted file system from zeroing ranges, which a loop device does by punching holes."""
    _setting(device, "extent_max_zeroout_kb").write_text("0")


def _setting(device: str, name: str) -> Path:
    return Path("/sys/fs/ext4", Path(device).name, name)
