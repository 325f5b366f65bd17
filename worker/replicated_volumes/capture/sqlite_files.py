"""Saves large SQLite files while they change, without a connection or a lock, which programs would notice.

Such a file is *followed*: it is read once in place, and each catch-up round stages only the pages that differ
from what was read. A `WriteTrace` says which pages to look at. Without one, a round compares the hashes of
all pages. After the last round, what was read and the staged pages add up to the file at the moment, byte for
byte. The file's log or journal is staged like any other file, so the journal mode does not matter.
"""

import os
import stat
from array import array
from collections.abc import Callable, Iterator
from contextlib import suppress

from worker.replicated_volumes.capture import members, sqlite_journal
from worker.replicated_volumes.capture.changes import ChangeFinder, is_replaced
from worker.replicated_volumes.capture.members import Metadata
from worker.replicated_volumes.capture.sqlite_journal import Region
from worker.replicated_volumes.capture.stage import Copy, Stage
from worker.replicated_volumes.capture.tree import Entry, Tree, opened, stamp_of
from worker.replicated_volumes.capture.watch import Change, Changes
from worker.replicated_volumes.capture.write_trace import WriteTrace
from worker.replicated_volumes.copying.sparse import extents

MIN_BYTES = 16 << 20
"""A smaller SQLite file is staged like any other file."""
LOGS = (b"-wal", b"-shm", sqlite_journal.ENDING)
_MAGIC = b"SQLite format 3\0"
_LOCK_BYTE = 1 << 30
"""SQLite stores nothing in the page with this byte, and ends the playback of a journal at its number."""
_LONGEST_NAME = 255 - len(sqlite_journal.ENDING)
_PIECE = 256 << 10
_NO_HASH = -1
"""`hash` never returns this."""


class _NoRoom(Exception):
    """The stage has no room for a further page."""


class FollowedFile:
    """One open SQLite file, with the hash of each page that the capture has, and the staged pages."""

    def __init__(self, path: bytes, descriptor: int, page_size: int, stage: Stage) -> None:
        self.path, self.descriptor, self.page_size, self._stage = path, descriptor, page_size, stage
        self.metadata = self._first = self._metadata_now()
        self.inode = self.metadata.status.st_ino
        self.max_pages = 2 * self._pages()
        """A file that outgrows this is mostly new, and is no longer followed."""
        self._hashes, self._trusted_before = array("q"), 0
        self._staged: Copy | None = None
        self._offsets: dict[int, int] = {}

    def close(self) -> None:
        """Close the file, and delete its staged pages."""
        os.close(self.descriptor)
        self._stage.remove(self._staged)

    def begin(self, trusted_before: int) -> None:
        """Take the file's present state as the one from which changes count."""
        self.metadata = self._first = self._metadata_now()
        self._trusted_before = trusted_before

    def note_read(self, start: int, piece: bytes) -> None:
        """Remember the hashes of the whole pages in a `piece` that went into a layer."""
        size, view = self.page_size, memoryview(piece)
        self._extend_hashes(-(-start // size))
        self._hashes.extend(
            hash(view[at : at + size]) for at in range(-start % size, len(piece) - size + 1, size)
        )

    def update(
        self, written: bytearray | None, change: Change, trusted_before: int, *, is_reported: bool
    ) -> int | None:
        """Stage the pages that have changed, and return how many bytes were compared.

        `written` and `is_reported` are what the trace knows. Return None if pages alone can't bring the file
        up to date, or have no room.
        """
        before, whole_pages = self.metadata.status, self.metadata.status.st_size // self.page_size
        self.metadata = self._metadata_now()
        if not self._is_alike():
            return None
        status, pages = self.metadata.status, self._pages()
        has_same_stamp = stamp_of(status) == stamp_of(before) and status.st_ctime_ns < self._trusted_before
        self._trusted_before = trusted_before
        if written is not None and is_reported:
            spans = [*_marked(written, min(whole_pages, pages)), (whole_pages, pages)]
        elif has_same_stamp and (written is not None or change == Change.OPEN):  # no mapping hides a write
            spans = []
        else:
            spans = [(0, pages)]
        self._extend_hashes(pages)
        try:
            return sum(self._compare(first, end) for first, end in spans)
        except _NoRoom:
            return None

    @property
    def needs_repair(self) -> bool:
        """Return whether the file in the layer differs from the file at the last `update`."""
        return bool(self._offsets) or stamp_of(self.metadata.status) != stamp_of(self._first.status)

    def repair_journal(self, own: Region | None) -> tuple[int, Iterator[bytes]]:
        """Return the size and the bytes of the journal that repairs the file. `own` is the application's."""
        records = Region(self._staged.file, 0, self._staged.room) if self._staged else Region(-1, 0, 0)
        return sqlite_journal.content(self.metadata.status, self.page_size, records, own)

    def _is_alike(self) -> bool:
        """Return whether the file has changed only in what a journal can carry."""
        now, first = (
            (each.status.st_mode, each.status.st_uid, each.status.st_gid, each.records)
            for each in (self.metadata, self._first)
        )
        return (
            now == first
            and self.metadata.status.st_nlink == 1
            and self._pages() <= self.max_pages
            and _page_size_of(self.descriptor) == self.page_size
        )

    def _compare(self, first: int, end: int) -> int:
        size, hashes, step = self.page_size, self._hashes, _PIECE // self.page_size
        for start in range(first, end, step):
            wanted = min(step, end - start) * size
            view = memoryview(os.pread(self.descriptor, wanted, start * size).ljust(wanted, b"\0"))
            for index, at in enumerate(range(0, wanted, size), start):
                if (now := hash(page := view[at : at + size])) != hashes[
                    index
                ] and index != _LOCK_BYTE // size:
                    self._stage_page(index, bytes(page))
                    hashes[index] = now
        return max(0, end - first) * size

    def _stage_page(self, index: int, page: bytes) -> None:
        offset = self._offsets.setdefault(index, self._staged.room if self._staged else 0)
        self._staged = self._stage.write(self._staged, sqlite_journal.record(index, page), offset)
        if self._staged is None:
            raise _NoRoom

    def _extend_hashes(self, pages: int) -> None:
        self._hashes.extend(array("q", [_NO_HASH]) * (pages - len(self._hashes)))

    def _pages(self) -> int:
        return -(-self.metadata.status.st_size // self.page_size)

    def _metadata_now(self) -> Metadata:
        return members.metadata_of(self.descriptor, os.fstat(self.descriptor))


class SqliteFiles:
    """The followed files of one volume. Call `add` for each, then `begin`, and `update` in each round."""

    def __init__(self, tree: Tree, changes: ChangeFinder, stage: Stage) -> None:
        self._tree, self._changes, self._stage = tree, changes, stage
        self.files: dict[bytes, FollowedFile] = {}
        self._trace: WriteTrace | None = None

    def close(self) -> None:
        """Stop the trace, and close the files."""
        self.stop_tracing()
        while self.files:
            self.files.popitem()[1].close()

    def add(self, entry: Entry) -> bool:
        """Follow a file if it is a large SQLite file, and return whether it is followed.

        A file that the stage can clone is not followed, because a clone takes hardly any time or room.
        """
        if entry.path not in self.files and _is_candidate(entry):
            with opened(entry) as file:
                if file and (page_size := _page_size_of(file[0])):
                    descriptor, status = file
                    data = sum(end - start for start, end in extents(descriptor, status.st_size))
                    if 2 * data > status.st_size and not self._stage.can_clone(descriptor):
                        self.files[entry.path] = FollowedFile(
                            entry.path, os.dup(descriptor), page_size, self._stage
                        )
        return entry.path in self.files

    def begin(self) -> None:
        """Start the trace, if the kernel allows one. The files may be read from now on."""
        files = {each.inode: (each.page_size, each.max_pages) for each in self._on_own_disk()}
        if files:
            with suppress(OSError):
                self._trace = WriteTrace(self._tree.root, files)
        for each in self.files.values():
            each.begin(self._changes.trusted_before())

    def update(self, changes: Changes, note_work: Callable[[bytes, int], None]) -> None:
        """Stage the changed pages, and take the followed files out of `changes`.

        A file that can no longer be followed is put into `changes` as replaced, so that it is staged whole.
        `note_work` gets the path of each file that was compared, and the number of bytes.
        """
        trusted_before, written = self._changes.trusted_before(), self._trace.take() if self._trace else {}
        traced = {each.path: written.get(each.inode) for each in self._on_own_disk()}
        for path, file in list(self.files.items()):
            change, compared = changes.get(path, Change.OPEN), None
            if change != Change.FOUND and not is_replaced(path, changes) and self._is_in_place(file):
                is_reported = self._trace is not None and file.inode in self._trace.reported
                compared = file.update(traced.get(path), change, trusted_before, is_reported=is_reported)
            if compared is None:
                self.files.pop(path).close()
                changes[path] = Change.REPLACED
            else:
                changes.pop(path, None)
                note_work(path, compared)

    def needed_journals(self) -> dict[bytes, FollowedFile]:
        """Return the files that need a repair journal, by that journal's path."""
        return {path + sqlite_journal.ENDING: each for path, each in self.files.items() if each.needs_repair}

    def stop_tracing(self) -> None:
        """End the trace, if there is one."""
        if self._trace is not None:
            self._trace.close()
            self._trace = None

    def _on_own_disk(self) -> Iterator[FollowedFile]:
        return (each for each in self.files.values() if each.metadata.status.st_dev == self._tree.device)

    def _is_in_place(self, file: FollowedFile) -> bool:
        """Return whether the open file is still at its path, and the path of its journal can take one."""
        with (
            self._tree.entry(file.path) as entry,
            self._tree.entry(file.path + sqlite_journal.ENDING) as journal,
        ):
            is_there = entry is not None and os.path.samestat(entry.status, file.metadata.status)
            return is_there and (journal is None or _is_plain(journal.status))


def is_large_database(entry: Entry) -> bool:
    """Return whether an entry looks like a file that `SqliteFiles.add` would follow."""
    if not _is_candidate(entry):
        return False
    with opened(entry) as file:
        return file is not None and bool(_page_size_of(file[0]))


def _is_candidate(entry: Entry) -> bool:
    return entry.status.st_size >= MIN_BYTES and _is_plain(entry.status) and len(entry.name) <= _LONGEST_NAME


def _is_plain(status: os.stat_result) -> bool:
    return stat.S_ISREG(status.st_mode) and status.st_nlink == 1


def _page_size_of(file: int) -> int:
    """Return the page size in an SQLite file's header, or 0 for any other file."""
    head = os.pread(file, len(_MAGIC) + 2, 0)
    size = int.from_bytes(head[len(_MAGIC) :])
    size = 1 << 16 if size == 1 else size
    return size if head.startswith(_MAGIC) and size in sqlite_journal.PAGE_SIZES else 0


def _marked(pages: bytearray, end: int) -> Iterator[tuple[int, int]]:
    """Yield the first and the end index of each run of written pages below `end`."""
    stop = 0
    while (start := pages.find(1, stop, end)) >= 0:
        stop = found if (found := pages.find(0, start, end)) >= 0 else end
        yield start, stop
