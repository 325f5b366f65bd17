"""Refreshes a node's status as it steps: see status.py."""

from collections.abc import Callable

from cluster.seams import SECOND
from manager.raft.alarm import NEVER
from manager.raft.elections import Elections
from manager.raft.hooks import Engine
from manager.raft.leading.replication import Replication
from manager.raft.members import Members
from manager.raft.pace import Pace
from manager.raft.status import PeerStatus, RaftStatus
from manager.raft.storage.disk_reserve import DiskReserve
from manager.raft.storage.snapshot import Snapshots
from manager.raft.timing import RaftTiming

STATUS_AGE = 0.02
"""A status is reused for this many seconds while steps follow each other."""
LATEST = 1.5
"""Without a step the status is refreshed after this many heartbeats: between two, as each is a step."""


class Reporting:
    """This class keeps the node's status, which other threads may read."""

    def __init__(
        self,
        core: Engine,
        members: Members,
        elections: Elections,
        replication: Replication,
        snapshots: Snapshots,
        room: DiskReserve,
        timing: RaftTiming,
        pace: Pace,
        is_older: Callable[[str], bool | None],
    ) -> None:
        self._core = core
        self._members = members
        self._elections = elections
        self._replication = replication
        self._snapshots = snapshots
        self._reserve = room
        self._timing = timing
        self._pace = pace
        self._is_older = is_older
        self.renew()

    def renew(self) -> None:
        """Refresh the status now."""
        self._renewed_at, self._renewed_of = self._core.now(), self._essence()
        self.status = self._status()

    def keep(self) -> float:
        """Renew the status if it is old or something essential has changed; returns when to do so else."""
        if self._core.now() - self._renewed_at < STATUS_AGE and self._essence() == self._renewed_of:
            return self._renewed_at + LATEST * self._timing.heartbeat / SECOND
        self.renew()
        return NEVER

    def _essence(self) -> tuple[object, ...]:
        core = self._core
        members = self._members.committed
        return core.state(), core.leader(), core.raftCurrentTerm, len(core.connected()), len(members)

    def _status(self) -> RaftStatus:
        core, members, heard_from = self._core, self._members, self._elections.heard_from
        leads, now = core.leads(), core.now()
        answered_at = self._replication.answered_at if leads else {}
        peers = tuple(
            PeerStatus(
                peer.id,
                peer.address,
                peer in core.connected(),
                core.match_index().get(peer, 0) if leads else 0,
                int((now - answered_at[peer.id]) * SECOND) if peer.id in answered_at else None,
                peer in self._replication.full,
                since_heard=int((now - heard_from[peer.id]) * SECOND) if peer.id in heard_from else None,
                learner=peer in core.learners(),
                older=self._is_older(peer.id),
            )
            for peer in sorted(core.voters() | core.learners(), key=lambda peer: peer.id)
        )
        journal, since_leader = core.journal(), now - self._elections.heard_leader
        handed_term, handed_by = self._elections.handed_over
        return RaftStatus(
            node_id=core.selfNode.id,
            leader_id=core.leader_id(),
            is_leader=leads,
            term=core.raftCurrentTerm,
            last_index=journal.last_index(),
            commit_index=core.raftCommitIndex,
            snapshot_index=self._snapshots.index,
            journal_bytes=journal.size,
            removed=members.removed,
            no_room=self._reserve.reason,
            members=dict(members.committed),
            peers=peers,
            member=members.standing() >= 0,
            generation=members.generation,
            since_leader=int(since_leader * SECOND) if core.leader() and not leads else None,
            predecessor=handed_by if leads and handed_term == core.raftCurrentTerm else "",
            election_timeout=self._pace.timeout,
            elections=self._pace.elections(),
            silence=self._pace.worst_silence(),
        )
