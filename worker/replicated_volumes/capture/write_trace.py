"""Learns from ext4's tracepoints which pages of some open files are written. fanotify names only the files.

A trace never guesses. Where it may have missed a write, it says that it does not know.
"""

import errno
import os
import re
import threading
from collections.abc import Mapping
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path

from worker import syscalls
from worker.replicated_volumes.capture.tracepoints import Listener, Tracepoint, description_of

_EXT4 = 0xEF53
_WRITES = ("ext4/ext4_write_end", "ext4/ext4_da_write_end", "ext4/ext4_journalled_write_end")
"""The kernel passes one of these after it has copied the data of a write, so a later read sees the data."""
_TRUNCATION = "ext4/ext4_es_remove_extent"
_OTHER_CHANGES = (
    *(f"ext4/ext4_{name}" for name in ("punch_hole", "zero_range", "collapse_range", "insert_range")),
    "iomap/iomap_dio_rw_begin",
)
"""These come before their changes. SQLite causes none of them, and older kernels lack the last."""
_MAX_FILTERED = 100
"""A filter's text is limited to a page. With more files than this, the kernel reports the whole disk."""
_GATHER_SECONDS = 0.02
_WRITABLE_MAPPING = re.compile(rb"^\S+ .w.s \S+ (\w+):(\w+) (\d+)", re.MULTILINE)


@dataclass(slots=True)
class _File:
    page_size: int
    written: bytearray
    """This has one byte for each page, which is 1 if the page was written."""
    has_gap: bool = False
    is_untraceable: bool = False


class WriteTrace:
    """Collects the written pages of some files on one ext4, in a thread."""

    def __init__(self, folder: int, files: Mapping[int, tuple[int, int]]) -> None:
        """Start tracing files on the disk of an open `folder`. Raises OSError if that is not possible.

        `files` has (page size, number of pages) by inode number. The caller keeps the files open, so that no
        other file can get one of these numbers.
        """
        if syscalls.filesystem_type(f"/proc/self/fd/{folder}") != _EXT4:
            raise OSError(errno.EOPNOTSUPP, "only ext4 is traced")
        self._device = os.fstat(folder).st_dev
        self._files = {inode: _File(size, bytearray(pages)) for inode, (size, pages) in files.items()}
        self._block_size = os.fstatvfs(folder).f_frsize
        self.reported: set[int] = set()
        """The kernel has reported a write to the files with these inode numbers.

        Only that proves that a kernel's writes to a file still pass the tracepoints.
        """
        wanted = [
            *(Tracepoint(name, ("ino", "pos", "len"), self._note_write) for name in _WRITES),
            Tracepoint(_TRUNCATION, ("ino", "lblk", "len"), self._note_truncation),
            *(Tracepoint(name, ("ino",), self._give_up) for name in _OTHER_CHANGES if description_of(name)),
        ]
        condition = f"dev == {os.major(self._device) << 20 | os.minor(self._device)}"
        if len(files) <= _MAX_FILTERED:
            condition += f" && ({' || '.join(f'ino == {inode}' for inode in files)})"
        self._listener = Listener(wanted, condition, self._note_mapping)
        self._may_have_mappings = True
        self._lock, self._closed = threading.Lock(), threading.Event()
        self._thread = threading.Thread(target=self._gather, name="trace", daemon=True)
        self._thread.start()
        self._find_mappings()

    def take(self) -> dict[int, bytearray]:
        """Return the pages that were written since the last call, by inode number: a byte of 1 for each.

        A file is left out if any of its pages may have changed.
        """
        with self._lock:
            self._drain()
            taken = {inode: each.written for inode, each in self._files.items() if not each.has_gap}
            for each in self._files.values():
                each.written, each.has_gap = bytearray(len(each.written)), False
        self._find_mappings()
        return {inode: pages for inode, pages in taken.items() if not self._files[inode].is_untraceable}

    def close(self) -> None:
        """Stop the trace. Blocks briefly."""
        self._closed.set()
        self._thread.join()
        self._listener.close()

    def _gather(self) -> None:
        while not self._closed.wait(_GATHER_SECONDS):
            with self._lock:
                self._drain()

    def _drain(self) -> None:
        if not self._listener.drain():
            self._may_have_mappings = True
            for each in self._files.values():
                each.has_gap = True

    def _find_mappings(self) -> None:
        """Look for the writable mappings that the listener can't have heard of, if there may be any."""
        with self._lock:
            is_needed, self._may_have_mappings = self._may_have_mappings, False
        for pid in filter(str.isdigit, os.listdir("/proc")) if is_needed else ():
            with suppress(FileNotFoundError, ProcessLookupError, PermissionError):  # it has ended
                for major, minor, inode in _WRITABLE_MAPPING.findall(Path(f"/proc/{pid}/maps").read_bytes()):
                    self._note_mapping(os.makedev(int(major, 16), int(minor, 16)), int(inode))

    def _note_write(self, inode: int, start: int, length: int) -> None:
        if inode in self._files:
            self.reported.add(inode)
            self._mark(self._files[inode], start, start + length)

    def _note_truncation(self, inode: int, first_block: int, blocks: int) -> None:
        if inode in self._files:  # the end of the block before is zeroed
            start, end = max(0, first_block - 1), first_block + blocks
            self._mark(self._files[inode], start * self._block_size, end * self._block_size)

    @staticmethod
    def _mark(file: _File, start: int, end: int) -> None:
        first, last = start // file.page_size, min(-(-end // file.page_size), len(file.written))
        file.written[first:last] = b"\1" * (last - first)

    def _note_mapping(self, device: int, inode: int) -> None:
        if device == self._device:
            self._give_up(inode)

    def _give_up(self, inode: int) -> None:
        if inode in self._files:
            self._files[inode].is_untraceable = True
