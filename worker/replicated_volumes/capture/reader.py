"""Does the file work of a capture for one volume, in the child process. All calls block."""

import os
import stat
from collections.abc import Callable, Collection, Iterable, Mapping
from contextlib import closing, nullcontext
from dataclasses import dataclass
from itertools import islice
from pathlib import Path

from worker.replicated_volumes.capture import databases, members, removed, sqlite_files
from worker.replicated_volumes.capture.changes import ChangeFinder, is_replaced
from worker.replicated_volumes.capture.identity import UNKNOWN, Identity
from worker.replicated_volumes.capture.index import NO_LAYER, Row, Rows
from worker.replicated_volumes.capture.late import HardLinks, LateFile, LatePaths, Member
from worker.replicated_volumes.capture.layers import LayerWriter
from worker.replicated_volumes.capture.members import Metadata, Observe
from worker.replicated_volumes.capture.messages import Database, Reply
from worker.replicated_volumes.capture.sqlite_files import FollowedFile, SqliteFiles
from worker.replicated_volumes.capture.sqlite_journal import Region
from worker.replicated_volumes.capture.stage import Stage, place_for
from worker.replicated_volumes.capture.tree import Entry, Tree, is_below, opened, order, reopened, stamp_of
from worker.replicated_volumes.capture.watch import Change, Changes

SMALL_BYTES, SMALL_PATHS = 64 << 20, 2000
"""A volume with at most this many bytes and paths is small, and is staged completely."""
FLAT_BYTES, FLAT_PATHS = 1 << 30, 50_000
"""The higher limits for a small volume when the output is one archive, provided that the stage has room.

The archive of a fully staged volume contains no file twice, and no deleted file.
"""
_ALWAYS_LATE = (*sqlite_files.LOGS, removed.NAME)
"""Name endings of files that are always staged.

A single archive must not contain such files if they are gone at the moment.
"""
_Take = Callable[[Entry, Change], Member | None]


@dataclass
class _RoundStats:
    """The statistics of one catch-up round: the number of `paths` examined, and the `size` copied in bytes.

    `largest` is the path of the largest file copied, and `most` is that file's size.
    """

    paths: int = 0
    size: int = 0
    most: int = 0
    largest: bytes = b""

    def add(self, path: bytes, size: int) -> None:
        """Count the bytes that were copied or compared of one file."""
        self.size += size
        if size > self.most:
            self.most, self.largest = size, path


class Reader:
    """Captures one volume. Call `walk`, `second_pass`, `catch_up`, `finish` and `write_index` in that order.

    Only `catch_up` may be repeated. A small volume needs neither `walk` nor `second_pass`.
    """

    def __init__(
        self,
        folder: Path,
        scratch: Path,
        write: Callable[[bytes], None],
        pids: Collection[int],
        synced_at: int | None = None,
        *,
        is_flat: bool = False,
    ) -> None:
        """Open the volume's folder and start watching it.

        `write` receives the output; `messages.Open` describes the rest.
        """
        self._tree = Tree(folder)
        self._changes = ChangeFinder(self._tree, pids, synced_at)
        self._identity_of = self._changes.identities.of
        self._stage = Stage((place_for(self._tree.root), scratch) if synced_at is None else ())
        self._sqlite = SqliteFiles(self._tree, self._changes, self._stage)
        self._is_live, self._has_sqlite = synced_at is None, False
        self._layers, self._rows = LayerWriter(write, scratch), Rows(scratch)
        self._scratch = scratch
        self._late, self._links = LatePaths(), HardLinks()
        self._late_files: dict[int, LateFile] = {}
        """For each inode number, this has the last late file that had the number."""
        self._pending: Changes = {}
        self._databases: list[Database] = []
        self._held: list[Database] = []
        self._second_layer: set[bytes] = set()
        self._round, self._work = 0, _RoundStats()
        most_bytes, most_paths = SMALL_BYTES, SMALL_PATHS
        if is_flat and synced_at is None:
            most_bytes, most_paths = max(SMALL_BYTES, min(FLAT_BYTES, self._stage.spare() // 2)), FLAT_PATHS
        rooms = [_room_of(each.status) for each in islice(self._tree.walk(), most_paths + 1)]
        self.is_small = len(rooms) <= most_paths and sum(rooms) <= most_bytes
        self._quiet_allowance = SMALL_BYTES + self.is_small * sum(rooms)
        if self.is_small:
            self._pending[b""] = Change.REPLACED

    def close(self) -> None:
        """Stop the watch, delete the stage and the temporary files, and close the volume's folder."""
        self._changes.stop_watching()
        for each in (self._sqlite, self._stage, self._layers, self._rows):
            each.close()
        os.close(self._tree.root)

    # --- before the moment --------------------------------------------------------------------------------

    def walk(self, earlier_index: Iterable[bytes]) -> Reply:
        """Write the first layer, and reply with the databases that must keep their logs while they are read.

        The layer omits files that are unchanged since the previous backup, files that are changing now, and
        databases' data files.
        """
        self._layers.build_on(earlier_index)
        self._layers.begin()
        covered = None
        for entry in self._tree.walk():
            path, status = entry.path, entry.status
            inode, is_file = self._tree.inode(status), stat.S_ISREG(status.st_mode)
            if inode < 0:  # another file system is mounted here
                self._changes.stop_watching()
            row = self._layers.unchanged(path, inode, stamp_of(status)) if is_file else None
            if covered is not None and not is_below(path, covered):
                covered = None
            if covered is None and (found := databases.database_at(entry)):
                self._databases.append(found)
                covered = databases.covered_path(found)
            is_linked = is_file and status.st_nlink > 1 and covered is None
            identity = self._identity_of(status, entry.parent, entry.name) if is_linked or row else UNKNOWN
            if not is_file:
                row = self._row_without_content(entry)
            elif row is None and self._is_live and sqlite_files.is_large_database(entry):
                self._has_sqlite = True
            elif self._changes.is_recent(status) or entry.name.endswith(_ALWAYS_LATE):
                row = None
            elif is_linked and (first := self._links.first(identity)) is not None:
                row = Row(path, inode, header=members.hard_link(path, status, first), identity=identity)
            elif row is not None:
                row.identity = identity
            elif covered is None:
                row = self._write_now(entry)
            if row is None:
                self._pending[path] = Change.MODIFIED
                continue
            self._rows.append(row)
            if is_linked:
                self._links.add(path, row.identity)
        self._rewrite_files_of(self._layers.outdated())
        return Reply(databases=tuple(self._databases))

    def _rewrite_files_of(self, layers: Collection[int]) -> None:
        """Copy unchanged files from the volume to the new layer, if they are in one of the old `layers`.

        The new backup then does not depend on those layers, so they can be deleted with their backups.
        """
        if not layers:
            return
        with closing(self._rows) as rows:
            self._rows = Rows(self._scratch)
            for row in rows:
                with self._tree.entry(row.path) if row.layer in layers else nullcontext() as entry:
                    is_unchanged = entry and stamp_of(entry.status) == row.stamp
                    self._rows.append((self._write_now(entry) if entry and is_unchanged else None) or row)

    def second_pass(self, held: Collection[Database], pids: Collection[int]) -> Reply:
        """Write the second layer: the databases' data files, and changed files too many or large to stage.

        To stage a file is to make a temporary copy of it, which `catch_up` does later. The data files of the
        `held` databases, and large SQLite files, are always written here. Of the other files, these are left
        for `catch_up`:

        - files that are still changing, or have hard links, and SQLite's log files;
        - the first `SMALL_PATHS` other changed files outside databases, up to a total of `SMALL_BYTES`.
        """
        self._layers.begin()
        self._held = list(held)
        if not (self._databases or self._has_sqlite or self._changes.is_watched):
            return Reply()  # the walk for changes would take longer than it saves
        tops, left = [databases.covered_path(each) for each in self._databases], _RoundStats()
        covered, unread = [databases.covered_path(each) for each in held], set[bytes]()

        def take(entry: Entry, change: Change) -> Member | None:
            path, status = entry.path, entry.status
            if any(is_below(path, top) for top in covered):
                is_left = False
            elif self._is_live and self._sqlite.add(entry):
                unread.add(path)
                return None
            elif (
                status.st_nlink > 1
                or entry.name.endswith(_ALWAYS_LATE)
                or self._changes.is_busy(path, status)
            ):
                is_left = True
            elif any(is_below(path, top) for top in tops):
                is_left = False
            else:
                left.paths, left.size = left.paths + 1, left.size + _room_of(status)
                is_left = left.paths <= SMALL_PATHS and left.size <= SMALL_BYTES
            if is_left:
                self._pending[path] = Change.MODIFIED
                return None
            self._second_layer.add(path)
            return self._write_now(entry)

        changes = self._find(pids, is_frozen=False)
        self._links.spread(changes)
        self._examine(changes, take)
        in_use = [path for path, change in changes.items() if change < Change.FOUND]
        self._follow(unread, [path for path in in_use if not any(is_below(path, top) for top in covered)])
        return Reply()

    def _follow(self, unread: Collection[bytes], in_use: Iterable[bytes]) -> None:
        """Begin to follow the large SQLite files, and write those that no layer has as they are now.

        The `unread` files were added already. An unchanged file that is `in_use` may be written at any time.
        """
        for path in in_use:
            with self._tree.entry(path) as entry:
                if entry is not None:
                    self._sqlite.add(entry)
        self._sqlite.begin()
        for path, file in self._sqlite.files.items():
            if path in unread or self._changes.is_recent(file.metadata.status):
                self._second_layer.add(path)
                row = self._written(path, file.descriptor, file.metadata, file.note_read)
                self._late.put(path, row, is_whole=True)

    def catch_up(self, held: Collection[Database], pids: Collection[int], *, is_frozen: bool) -> Reply:
        """Update the temporary copies (the stage) of the files that have changed since the last round.

        If the containers are paused (`is_frozen`), the copies then have the state that the capture will
        output.
        """
        for each in [e for e in self._held if e not in held or not databases.is_in_place(self._tree, e)]:
            self._held.remove(each)
            self._pending[databases.covered_path(each)] = Change.REPLACED
        found = self._find(pids, is_frozen=is_frozen)
        self._held = [each for each in self._held if not is_replaced(databases.covered_path(each), found)]
        changes = {
            path: e for path, e in found.items() if not any(databases.hides(d, path, e) for d in self._held)
        }
        self._round, self._work = self._round + 1, _RoundStats()
        self._sqlite.update(changes, self._work.add)
        self._links.spread(changes)
        self._examine(changes, self._staged)
        for handle in self._changes.relinked():
            with reopened(handle) as file:
                if file is not None:
                    self._copied(b"", *file, Change.MODIFIED, is_quiet=True)
        return Reply(
            paths=self._work.paths if self._changes.is_watched else self._changes.walked,
            size=self._work.size,
            largest=self._work.largest,
            is_watched=self._changes.is_watched,
            staged=self._stage.size,
            spare=self._stage.spare(),
        )

    def _find(self, pids: Collection[int], *, is_frozen: bool) -> Changes:
        changes, self._pending = self._pending, {}
        known = self._late.current(self._rows)
        for path, change in self._changes.find(known, pids, is_frozen=is_frozen).items():
            changes[path] = max(change, changes.get(path, change))
        return changes

    def _examine(self, changes: Changes, take: _Take) -> None:
        """Look up each changed path in the volume, and store what is there now in the tree of late paths.

        For a regular file, `take` is called. It copies the file to a layer or to the stage, and returns its
        `Row` or `LateFile`, or None to leave the file out for now.
        """
        walked = None
        for path in sorted(changes, key=order):
            if walked is not None and is_below(path, walked):
                continue
            if (change := changes[path]) == Change.REPLACED:
                self._work.paths, walked = self._work.paths + 1, path
                self._late.put(path, None, is_whole=True)
                for entry in self._tree.walk(path):
                    self._note(entry, Change.MODIFIED, take)
                continue
            with self._tree.entry(path) as found:
                if found is None:
                    self._late.put(path, None, is_whole=True)
                elif change >= Change.FOUND or self._changes.is_recent(found.status):
                    self._note(found, change, take)

    def _note(self, entry: Entry, change: Change, take: _Take) -> None:
        self._work.paths += 1
        mode = entry.status.st_mode
        if entry.status.st_dev != self._tree.device:
            self._changes.stop_watching()
        member = take(entry, change) if stat.S_ISREG(mode) else self._row_without_content(entry)
        self._late.put(entry.path, member, is_whole=member is None or not stat.S_ISDIR(mode))

    def _staged(self, entry: Entry, change: Change) -> LateFile | None:
        with opened(entry) as file:
            if file is None:
                return None
            descriptor, status = file
            if status.st_nlink > 1:
                self._links.add(entry.path, self._identity_of(status, descriptor))
            is_database = any(is_below(entry.path, databases.covered_path(each)) for each in self._databases)
            is_quiet = not (is_database or self._changes.is_recent(status))
            return self._copied(entry.path, descriptor, status, change, is_quiet=is_quiet)

    def _copied(
        self, path: bytes, file: int, status: os.stat_result, change: Change, *, is_quiet: bool
    ) -> LateFile:
        """Update the temporary copy of the open `file` on the stage, and return the file's `LateFile`.

        The result's `copy` is None if there was no room. `is_quiet` marks a file that is unlikely to change
        again. Quiet files share a limited part of the stage. Otherwise, renaming a large folder could fill
        the stage, because all files in that folder then count as changed.
        """
        inode, identity = self._tree.inode(status), self._identity_of(status, file)
        late = self._late_file(inode, identity)
        if late is not None and stamp_of(late.metadata.status) == stamp_of(status):
            is_proven = change in (Change.OPEN, Change.FOUND) and status.st_ctime_ns < late.trusted_before
            if is_proven or late.round == self._round:
                return late
        metadata = members.metadata_of(file, status)
        if late is None:
            earlier, late = self._late_files.get(inode), LateFile(inode, identity, metadata)
            self._late_files[inode] = late
            if earlier is not None:  # that file is gone, so its room on the stage is free
                late.copy, earlier.copy = earlier.copy, None
        late.metadata, late.round = metadata, self._round
        late.may_hide_writes = self._changes.may_hide_writes(path, status)
        late.trusted_before, room = self._changes.trusted_before(), _room_of(status)
        if late.copy is None and is_quiet:
            if room > self._quiet_allowance:
                return late
            self._quiet_allowance -= room
        late.copy = self._stage.copy(file, status, late.copy)
        if late.copy is not None:
            self._work.add(path, room)
        return late

    def _late_file(self, inode: int, identity: Identity) -> LateFile | None:
        late = self._late_files.get(inode)
        return late if late is not None and late.identity == identity else None

    def _write_now(self, entry: Entry) -> Row | None:
        with opened(entry) as file:
            if file is None:
                return None
            descriptor, status = file
            return self._written(entry.path, descriptor, members.metadata_of(descriptor, status))

    def _written(self, path: bytes, file: int, metadata: Metadata, observe: Observe | None = None) -> Row:
        status = metadata.status
        stamp = 0 if self._changes.is_recent(status) else stamp_of(status)
        row = Row(path, self._tree.inode(status), stamp, identity=self._identity_of(status, file))
        return self._layers.write_file(row, metadata, file, 0, observe)

    def _row_without_content(self, entry: Entry) -> Row | None:
        header = members.header_of(entry)
        inode, is_directory = self._tree.inode(entry.status), stat.S_ISDIR(entry.status.st_mode)
        return Row(entry.path, inode, header=header, is_directory=is_directory) if header else None

    # --- after the moment ---------------------------------------------------------------------------------

    def finish(self, added: Mapping[bytes, bytes], *, is_flat: bool) -> Reply:
        """Write the last layer: the files that changed during the capture, and all directories and links.

        `added` has extra files to include, as content by path. With `is_flat`, raises `removed.InTheWay`.
        """
        self._changes.stop_watching()
        self._sqlite.stop_tracing()
        self._layers.begin()
        # A server's label belongs only to files that its log has covered to the end.
        folders = {each.path for each in self._held}
        added = {path: content for path, content in added.items() if os.path.dirname(path) in folders}
        repairs = self._sqlite.needed_journals()
        for path in repairs:
            self._late.include(path)
        for path in (*added, removed.NAME):  # a list that was unpacked by hand must never be applied
            self._late.put(path, None, is_whole=True)
        first_names: dict[LateFile, bytes] = {}
        outdated, worst = removed.Outdated(self._second_layer if is_flat else set()), (False, 0, b"")
        for path, member, old in self._late.merged(self._rows):
            if isinstance(member, Row) and path not in self._sqlite.files:
                # The file may have changed through another name.
                member = self._late_file(member.inode, member.identity) or member
            if is_flat and path not in added:
                outdated.note(path, member, old)
            if isinstance(member, Row):
                if member.layer == NO_LAYER:
                    self._layers.write(member.header)
                else:
                    self._layers.keep(member)
            elif member is not None:
                status = member.metadata.status
                if (first := first_names.get(member)) is not None:
                    self._layers.write(members.hard_link(path, status, first))
                    continue
                is_written, is_right = self._write_late(path, member, repairs.get(path))
                if is_written and status.st_nlink > 1:
                    first_names[member] = path
                is_at_risk = member.copy is None and self._changes.was_in_use(path, status)
                if not is_right or is_at_risk:
                    worst = max(worst, (not is_right, status.st_size, path))
                if is_written:
                    continue
            if path in repairs:
                self._write_repair(path, repairs[path], repairs[path].metadata, None)
        for path, content in {**added, **(outdated.as_file() if is_flat else {})}.items():
            with self._tree.entry(os.path.dirname(path)) as folder:
                owner = folder.status if folder else os.fstat(self._tree.root)
            self._layers.write(members.text_file(path, content, owner))
        return Reply(has_changed=worst[0], size=worst[1], uncopied=worst[2])

    def write_index(self) -> Reply:
        """Write the volume's index, and reply with the reused layers and the current members' total size."""
        reused, size = self._layers.write_index()
        return Reply(reused=reused, size=size)

    def _write_late(self, path: bytes, late: LateFile, repaired: FollowedFile | None) -> tuple[bool, bool]:
        """Write a file that changed during the capture to the last layer, and return (written, consistent).

        `written` is False if the file has no staged copy, and is gone. `consistent` says whether the written
        content is known to be what the file had when the containers were paused. If the file is the
        journal of the SQLite file `repaired`, it becomes part of that file's repair journal.
        """

        def write(metadata: Metadata, file: int, offset: int) -> None:
            if repaired is None:
                self._layers.write_file(Row(path, late.inode), metadata, file, offset)
            else:
                self._write_repair(path, repaired, metadata, Region(file, offset, metadata.status.st_size))

        if late.copy is not None:
            write(late.metadata, late.copy.file, late.copy.offset)
            return True, True
        with self._tree.entry(path) as entry:
            if entry is None:
                return False, False
            with opened(entry) as file:
                if file is None:
                    return False, False
                descriptor, status = file
                write(members.metadata_of(descriptor, status), descriptor, 0)
                is_unchanged = stamp_of(os.fstat(descriptor)) == stamp_of(late.metadata.status)
                is_same = self._identity_of(status, descriptor) == late.identity
                return True, is_same and is_unchanged and not late.may_hide_writes

    def _write_repair(self, path: bytes, file: FollowedFile, metadata: Metadata, own: Region | None) -> None:
        members.write_pieces(self._layers.write, path, metadata, *file.repair_journal(own))


def _room_of(status: os.stat_result) -> int:
    return min(status.st_size, status.st_blocks * 512)
