"""Handles leadership: terms, pre-votes before an election, and the time without a leader.

Upstream pysyncobj counts the votes. The pre-vote is here: a node that a majority wouldn't elect must not
unseat a working leader.
"""

from collections.abc import Callable
from typing import NoReturn

from cluster.seams import Random
from manager.raft.hooks import Engine
from manager.raft.members import Members
from manager.raft.outbox import Outbox
from manager.raft.peers.peer import Peer
from manager.raft.peers.transport import PeerTransport
from manager.raft.peers.wire import PreVote, RequestPreVote
from manager.raft.storage.disk_reserve import DiskReserve

LOST_AFTER = 4
"""A node is lost after this many maximum election timeouts without a leader."""


class Elections:
    """This class follows the leader, and decides when to stand for election."""

    def __init__(
        self,
        core: Engine,
        outbox: Outbox,
        members: Members,
        transport: PeerTransport,
        room: DiskReserve,
        random: Random,
        fail_stop: Callable[[str], NoReturn],
    ) -> None:
        self._core = core
        self._outbox = outbox
        self._members = members
        self._transport = transport
        self._reserve = room
        self._random = random
        self._fail_stop = fail_stop
        self.pre_votes: PreVotes | None = None
        """This is the current round of pre-votes."""
        self.heard_leader = core.now()
        self.heard_from: dict[str, float] = {}
        """This says when each node was last heard."""
        self.had_leader = False
        """This is True if there was a leader since this node started."""
        self.handed_over = (0, "")
        """These are the term that this node was last asked to lead, and the leader that asked it."""
        transport.lost = self.lost

    # -- following

    def follow(self, peer: Peer, term: int) -> None:
        """Accept the peer as the leader of a term that is not older than this node's."""
        core = self._core
        if term > core.raftCurrentTerm:
            core.end_transfer()
        elif core.leads():
            self._fail_stop(f"node {peer.id} claims to lead in term {term}, in which this node leads")
        self.heard_leader = core.now()
        self.pre_votes = None
        if not core.transferring():
            core.postpone_election()
        if term > core.raftCurrentTerm:
            core.set_term(term)
        self.had_leader = True
        core.set_leader(peer)
        core.become_follower()

    def step_down(self, term: int) -> None:
        """Become a follower, because a peer knows a newer term."""
        self._core.set_term(term)
        self._core.become_follower()
        self._core.set_leader(None)
        self._core.postpone_election()

    def _hears_leader(self) -> bool:
        silent = self._core.now() - self.heard_leader
        return self._core.leads() or (
            self._core.leader() is not None and silent < self._core.conf.raftMinTimeout
        )

    def lost(self) -> bool:
        """Return whether there was no leader for so long that the known members may have been replaced."""
        silent = self._core.now() - self.heard_leader
        return not self._core.leads() and silent > LOST_AFTER * self._core.conf.raftMaxTimeout

    def settle_unknown_peers(self) -> None:
        """With a leader again, keep those that turned out to be members, or the leader, and drop the rest."""
        leader, unknown = self._core.leader(), self._transport.unknown_peers
        for peer in list(unknown.values()):
            if peer in self._core.voters():
                del unknown[peer.id]
            elif leader not in (None, peer) and not self.lost():
                del unknown[peer.id]
                self._transport.dropNode(peer)

    # -- voting

    def may_vote(self) -> bool:
        """Return whether this node may vote. With an empty log it may not, unless it founds the cluster: it
        may have been a member before, with another disk, and an outdated peer may still count on that."""
        return self._core.journal().last_index() > 1 or self._members.standing() >= 0

    def answer_pre_vote(self, peer: Peer, request: RequestPreVote) -> None:
        """Say whether this node would vote for a peer."""
        term, last = self._core.raftCurrentTerm, self._core.journal()[-1]
        fresh = (request.last_log_term, request.last_log_index) >= (last[2], last[1])
        granted = request.term > term and fresh and not self._hears_leader()
        self._outbox.send(peer, PreVote(request.term, granted, term))

    def count_pre_vote(self, peer: Peer, answer: PreVote) -> None:
        """Count a peer's answer to this node's pre-vote request."""
        if answer.own_term > self._core.raftCurrentTerm and not self._core.leads():
            self.step_down(answer.own_term)
        elif answer.granted and self.pre_votes is not None and self.pre_votes.term == answer.term:
            self.pre_votes.granted.add(peer)

    # -- standing for election

    def may_stand(self) -> bool:
        """Return whether to start an election now, which requires winning a pre-vote.

        A node that a majority wouldn't elect must not raise the term, or it would unseat a working leader
        whenever it comes back.
        """
        core, members = self._core, self._members
        voters = core.voters()
        if members.removed or members.left_behind is not None or members.standing() < 0:
            return False
        if voters and self._reserve.full and not self.lost():
            core.end_transfer()  # one of the others can lead better; if none does, this one can still be read
            return False
        if not voters or core.transferring():
            return True
        term = core.raftCurrentTerm + 1
        asked = self.pre_votes
        if asked is not None and asked.term == term:
            if (len(asked.granted & voters) + 1) * 2 > len(voters) + 1:
                self.pre_votes = None
                return True
            if core.now() < asked.until:
                return False
        self.pre_votes = PreVotes(term, core.now() + 0.1 + 0.1 * self._random.random())
        core.set_leader(None)
        last = core.journal()[-1]
        for peer in voters:
            self._outbox.send(peer, RequestPreVote(term, last[1], last[2]))
        return False


class PreVotes:
    """This round of pre-votes collects the peers that would vote for this node in a term."""

    def __init__(self, term: int, until: float) -> None:
        self.term = term
        self.until = until
        self.granted: set[Peer] = set()
