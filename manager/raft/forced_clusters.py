"""Handles a new cluster that was forced on one surviving member: this node, or another."""

import logging

from manager.raft.elections import Elections
from manager.raft.hooks import Engine
from manager.raft.members import Members
from manager.raft.membership import Change, parse_change
from manager.raft.peers.transport import PeerTransport
from manager.raft.storage.fence import Fence, LeftBehind

log = logging.getLogger("shoal.raft")


class ForcedClusters:
    """This class makes this node the only member, or fences it when another node became that."""

    def __init__(
        self, core: Engine, members: Members, elections: Elections, transport: PeerTransport, fence: Fence
    ) -> None:
        self._core = core
        self._members = members
        self._elections = elections
        self._transport = transport
        self._fence = fence
        transport.left_behind = self.was_left_behind

    def force(self) -> None:
        """Make this node the only member, durably and in one step: a crash leaves the old members or the new.

        The whole log is kept: what was acknowledged may be in a part that this node does not know to be
        committed. It leads at once, and commits it.
        """
        core, members, journal = self._core, self._members, self._core.journal()
        changes = [change for entry in journal[:] if (change := parse_change(entry[0])) is not None]
        known = [members.generation, *(change.generation for change in changes)]
        if members.left_behind is not None:
            known.append(members.left_behind.generation)
        own = core.selfNode
        change = Change("force", own.id, own.address, generation=max(known) + 1)
        term = core.raftCurrentTerm + 1
        journal.add(change.command(), journal.last_index() + 1, term)
        core.set_term(term, own.id)  # syncs, in one frame with the entry
        self._no_longer_left_behind()
        members.removed = False
        members.adopt(change)
        log.warning("a new cluster is forced on this manager alone", extra={"generation": change.generation})

    def recover(self) -> None:
        """Check after a start whether this node is still left behind."""
        told = self._members.left_behind
        if told is None:
            return
        if told.generation <= self._members.standing():
            # Forced here since: a crash may have kept the note, or brought it back.
            self._no_longer_left_behind()
        else:
            log.error(told.reason)

    def _no_longer_left_behind(self) -> None:
        self._fence.open()
        self._members.left_behind = None

    def was_left_behind(self, generation: int, reason: str) -> None:
        """Fence this node, as a forced new cluster goes on without it. That applies only if it has had no
        leader since its start, or for long: a working cluster is not stopped, not even during an election."""
        members = self._members
        if members.left_behind is not None:
            self._note()
            return
        if generation <= members.generation:
            return
        if self._elections.had_leader and not self._elections.lost():
            self._transport.complain(
                "two clusters",
                "a new cluster was forced on a manager that this working one has lost: two clusters have the "
                f"same nodes now. Stop one of them ({reason})",
            )
            return
        members.left_behind = LeftBehind(generation, reason)
        log.error(reason)
        self._note()
        self._core.become_follower()
        self._core.set_leader(None)

    def _note(self) -> None:
        """On the disk; if there is no room now, then when it is told again."""
        told = self._members.left_behind
        if told is None or self._fence.closed:
            return
        try:
            self._fence.close(told)
        except OSError as error:
            problem = f"can't note that this manager was left behind: {error.strerror}"
            self._transport.complain("left behind", problem)
