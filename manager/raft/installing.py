"""Installs a snapshot, from the leader or from disk, and compacts the log behind one.

See D1, D2, D3 and D4 in docs/concepts/raft.md.
"""

import logging
from collections.abc import Iterator

from cluster.seams import SECOND, Clock
from manager.raft.delivery import Delivery, Restore
from manager.raft.errors import RaftCorrupt
from manager.raft.follower import Follower
from manager.raft.hooks import Engine
from manager.raft.members import Members
from manager.raft.outbox import Outbox
from manager.raft.peers.peer import Peer
from manager.raft.peers.wire import Progress, SnapshotChunk
from manager.raft.storage.disk_reserve import means_full
from manager.raft.storage.snapshot import SnapshotMeta, Snapshots
from manager.raft.timing import RaftLimits

log = logging.getLogger("shoal.raft")

_SNAPSHOT_PAUSE = 10 * SECOND


class Base:
    """This class manages the snapshot on which the log is based. snapshot.py has the files."""

    def __init__(
        self,
        core: Engine,
        outbox: Outbox,
        members: Members,
        follower: Follower,
        snapshots: Snapshots,
        delivery: Delivery,
        clock: Clock,
        limits: RaftLimits,
    ) -> None:
        self._core = core
        self._outbox = outbox
        self._members = members
        self._follower = follower
        self._snapshots = snapshots
        self._delivery = delivery
        self._clock = clock
        self._keep_bytes, self._compact_bytes = limits.keep_bytes, limits.compact_bytes
        self._compacted_size = 0
        self.keep_entries = limits.keep_entries
        """This many entries are kept behind a snapshot, for slow followers."""

    def receive(self, peer: Peer, chunk: SnapshotChunk) -> None:
        """Receive a chunk of the leader's snapshot, and install the snapshot after the last one."""
        core = self._core
        if chunk.index <= core.raftLastApplied:
            # Older than what is applied here, which the leader has too: every leader holds what is committed.
            self._snapshots.abandon()
            self._outbox.send(peer, Progress(chunk.term, core.raftLastApplied + 1, reset=True))
            return
        try:
            complete = not self._follower.short_of_room() and self._snapshots.receive(chunk)
        except OSError as error:
            if not means_full(error):
                raise
            log.error("no room for a snapshot: it is asked for again later", extra={"error": str(error)})
            self._snapshots.discard()
            self._follower.no_snapshot_before = self._clock.monotonic() + _SNAPSHOT_PAUSE
            complete = False
        if self._follower.short_of_room():
            self._snapshots.discard()
            self._outbox.send(peer, Progress(chunk.term, core.journal().last_index() + 1))
        elif complete:
            meta, chunks = self._snapshots.install_received()
            self.adopt(meta, chunks)
            self._follower.acks[peer] = Progress(chunk.term, meta.index + 1, success=True)
        elif chunk.last:
            self._outbox.send(peer, Progress(chunk.term, core.journal().last_index() + 1, reset=True))
        else:
            self._outbox.send(peer, Progress(chunk.term, chunk.index))

    def adopt(self, meta: SnapshotMeta, chunks: Iterator[bytes]) -> None:
        """Make a verified, durable snapshot the base of the log; keep entries that provably follow it."""
        core, journal = self._core, self._core.journal()
        held = len(journal) > 0 and journal.first_index() <= meta.index <= journal.last_index()
        if held and journal.entry(meta.index)[1:] == meta.last[1:]:
            pass
        elif len(journal) and journal.first_index() == meta.index + 1:
            journal.reset([meta.previous, meta.last, *journal[:]])
        elif len(journal) and journal.first_index() > meta.index + 1:
            raise RaftCorrupt(
                f"the Raft log starts at entry {journal.first_index()}, but the snapshot ends at {meta.index}"
            )
        else:
            journal.reset([meta.previous, meta.last])
        self._delivery.put(Restore(meta.index, chunks))
        core.set_last_applied(meta.index)
        if core.raftCommitIndex < meta.index:
            core.set_commit_index(meta.index)
        self._members.restore(meta)
        for entry in journal.from_index(meta.index + 1):
            self._members.adopt_entry(entry)

    def compact(self, to: int) -> None:
        """Drop the log up to there, but keep the newest entries for followers that are slightly behind."""
        journal = self._core.journal()
        keep_from, size = to, 0
        while keep_from > max(journal.first_index(), to - self.keep_entries):
            size += len(journal.entry(keep_from - 1)[0])
            if size > self._keep_bytes:
                break
            keep_from -= 1
        journal.deleteEntriesTo(keep_from - journal.first_index())
        self._compacted_size = journal.size

    def look(self) -> None:
        """Request a snapshot if the log has grown, or data is unencrypted or under an old key."""
        journal = self._core.journal()
        grown = journal.size > max(self._compact_bytes, 2 * self._compacted_size)
        if grown or journal.stale or self._snapshots.stale:
            self._core.compaction_wanted()
