"""Appends the leader's entries to a follower's log, and applies their membership changes.

Its differences from upstream pysyncobj keep acknowledged writes: D1, D12 and D13 in docs/concepts/raft.md.
"""

from collections.abc import Callable
from typing import NoReturn

from cluster.seams import Clock
from manager.raft.hooks import Engine
from manager.raft.members import Members
from manager.raft.membership import parse_change
from manager.raft.outbox import Outbox
from manager.raft.peers.peer import Peer
from manager.raft.peers.wire import AppendEntries, Progress
from manager.raft.storage.disk_reserve import DiskReserve


class Follower:
    """The follower appends what the leader sends, and holds acknowledgements until the log is synced."""

    def __init__(
        self,
        core: Engine,
        outbox: Outbox,
        members: Members,
        room: DiskReserve,
        clock: Clock,
        fail_stop: Callable[[str], NoReturn],
    ) -> None:
        self._core = core
        self._outbox = outbox
        self._members = members
        self._reserve = room
        self._clock = clock
        self._fail_stop = fail_stop
        self.acks: dict[Peer, Progress] = {}
        """These acknowledgements wait for the next sync, by leader."""
        self.no_snapshot_before = 0
        """After a snapshot met a full disk, none is accepted before this time (monotonic, ns)."""

    def append(self, peer: Peer, message: AppendEntries) -> None:
        """Append the entries if they match this log; otherwise tell the leader from where to send."""
        core, journal = self._core, self._core.journal()
        first, last, previous = journal.first_index(), journal.last_index(), message.previous_index
        short = self.short_of_room()
        if previous > last and short:
            self._outbox.send(peer, Progress(message.term, last + 1))  # `reset` would have it all sent again
            return
        if previous > last or previous < first:
            resume = last + 1 if previous > last else core.raftCommitIndex + 1
            self._outbox.send(peer, Progress(message.term, resume, reset=True))
            return
        own_term = journal.entry(previous)[2]
        if own_term != message.previous_term:
            self._refuse_contradiction(peer, previous)
            index = previous
            while index > first and journal.entry(index)[2] == own_term:
                index -= 1
            resume = max(index + 1, core.raftCommitIndex + 1)
            self._outbox.send(peer, Progress(message.term, resume, reset=True))
            return
        matched = previous
        for position, (_, index, term) in enumerate(message.entries):
            if index != matched + 1:
                self._fail_stop(f"leader {peer.id} sent entries that don't follow each other")
            if index <= last and journal.entry(index)[2] == term:
                matched = index  # Known already: a repeated message must never cut the log.
                continue
            if short:
                break
            if index <= last:
                self._refuse_contradiction(peer, index)
                self.cut(index)
            for entry in message.entries[position:]:
                if entry[1] != matched + 1:
                    self._fail_stop(f"leader {peer.id} sent entries that don't follow each other")
                journal.add(*entry)
                matched = entry[1]
                self._members.adopt_entry(entry)
            break
        # Only what is known to agree with the leader's log may be committed.
        commit = min(message.commit_index, matched)
        if commit > core.raftCommitIndex:
            core.set_commit_index(commit)
        self.acks[peer] = Progress(message.term, matched + 1, success=True)

    def acknowledge(self) -> None:
        """Sync the log, and only then send the held acknowledgements."""
        self._core.journal().sync()
        if self.acks:
            acks, self.acks = self.acks, {}
            for peer, progress in acks.items():
                if progress.term == self._core.raftCurrentTerm:
                    self._outbox.send(peer, progress)

    def short_of_room(self) -> bool:
        """Return whether the disk is too full for new entries. Votes and confirmations still work."""
        return self._reserve.full or self._clock.monotonic() < self.no_snapshot_before

    def cut(self, index: int) -> None:
        """Drop uncommitted entries from index on, undoing their membership changes, newest first."""
        journal = self._core.journal()
        for entry in reversed(journal.from_index(index)):
            change = parse_change(entry[0])
            if change is not None:
                self._members.undo(change)
        journal.deleteEntriesFrom(index - journal.first_index())

    def _refuse_contradiction(self, peer: Peer, index: int) -> None:
        if index <= self._core.raftCommitIndex:
            self._fail_stop(f"leader {peer.id} contradicts the committed entry {index}")
