"""Changes Raft's membership, one member at a time.

A joining node first learns the log without a vote (as one of pysyncobj's read-only nodes), so that a slow or
unreachable one can't stall the cluster: a vote counts for the majority from the moment it is logged.

A manager that is promoted again keeps its id but has an empty disk. It learns from a snapshot that is newer
than its removal, so it never takes its former membership for the present one.
"""

from cluster.errors import InvalidArgument, Unavailable
from cluster.seams import SECOND, Clock
from manager.raft.alarm import Kick
from manager.raft.delivery import Delivery, Waiter
from manager.raft.errors import NotLeader
from manager.raft.hooks import Engine
from manager.raft.leading.proposals import Proposals
from manager.raft.leading.replication import Replication
from manager.raft.members import Members
from manager.raft.membership import Change, Learner, Move, parse_change
from manager.raft.peers.peer import Peer
from manager.raft.peers.transport import PeerTransport
from manager.raft.storage.snapshot import Snapshots

LEARNING_TIMEOUT = 30 * SECOND
"""A joining member must catch up with the log within this time."""
LEARNT = 64
"""A learner that is at most this many entries behind may vote."""
MOVING_TIMEOUT = 10 * SECOND
"""A member must answer at its new address within this time."""


class MemberChanges:
    """This class adds, removes and readdresses members, on the leader."""

    def __init__(
        self,
        core: Engine,
        members: Members,
        proposals: Proposals,
        replication: Replication,
        transport: PeerTransport,
        snapshots: Snapshots,
        delivery: Delivery,
        clock: Clock,
        kick: Kick,
    ) -> None:
        self._core = core
        self._members = members
        self._proposals = proposals
        self._replication = replication
        self._transport = transport
        self._snapshots = snapshots
        self._delivery = delivery
        self._clock = clock
        self._kick = kick
        self._learning: dict[str, Learner] = {}
        self._moving: dict[str, Move] = {}

    # -- asked for

    def add(self, node_id: str, address: str, waiter: Waiter) -> None:
        """Let a node learn the log, then vote. A member with another address moves there."""
        core = self._core
        if not core.leads():
            self._delivery.answer(waiter, NotLeader(core.leader_id()))
        elif node_id in {peer.id for peer in core.voters()} | {core.selfNode.id}:
            self._move(node_id, address, waiter)
        elif node_id in self._learning:
            problem = f"manager {node_id} is being added already: try again"
            self._delivery.answer(waiter, Unavailable(problem))
        else:
            peer = Peer(node_id, address)
            deadline = self._clock.monotonic() + LEARNING_TIMEOUT
            self._learning[node_id] = Learner(peer, waiter, deadline)
            self._replication.starts_after[peer] = self._left_at(node_id)
            self._snapshots.cancelTransmisstion(peer)
            core.learners().add(peer)
            core.next_index()[peer] = core.journal().last_index() + 1
            core.match_index()[peer] = 0
            core.last_response()[peer] = core.now()
            self._transport.addNode(peer)
            self._kick()

    def _left_at(self, node_id: str) -> int:
        """The newest entry in the log that took that node's vote away; 0 if none is left.

        If it was a member before, its disk is a new one, and remembers no votes: were it to learn that it was
        once a member it would stand, vote, and alone even lead by that. So it begins with a snapshot that is
        not older.
        """
        for command, index, _ in reversed(self._core.journal()[:]):
            change = parse_change(command)
            if change is not None and (change.kind, change.node_id) == ("rem", node_id):
                return index
            if change is not None and change.kind == "force":
                return index
        return 0

    def _move(self, node_id: str, address: str, waiter: Waiter) -> None:
        if self._members.committed.get(node_id) == address:
            self._delivery.answer(waiter, None)
        elif node_id in self._moving:
            self._delivery.answer(waiter, Unavailable(f"manager {node_id} is moving already: try again"))
        elif taken := self._transport.connected_elsewhere(node_id, address):
            self._delivery.answer(waiter, Unavailable(taken))
        elif node_id == self._core.selfNode.id and address != self._core.selfNode.address:
            self._delivery.answer(waiter, Unavailable(f"manager {node_id} leads, so {address} is a clone"))
        else:
            deadline = self._clock.monotonic() + MOVING_TIMEOUT
            self._moving[node_id] = Move(Peer(node_id, address), waiter, deadline)
            self._transport.readdress(node_id, address)
            self._kick()

    def advance_moves(self) -> None:
        """Tell the members of a new address, once the one that moved answers there."""
        core, transport = self._core, self._transport
        if not core.leads():
            return
        for move in list(self._moving.values()):
            node_id, address = move.peer.id, move.peer.address
            before = self._members.committed.get(node_id, "")
            if node_id == core.selfNode.id or transport.reached(node_id, address):
                if self.objection() is None:
                    del self._moving[node_id]
                    self._append(Change("move", node_id, address, before), move.waiter)
            elif self._clock.monotonic() > move.deadline:
                del self._moving[node_id]
                transport.readdress(node_id, before)
                problem = f"manager {node_id} does not answer at {address}: can it be reached from here?"
                self._delivery.answer(move.waiter, Unavailable(problem))

    def remove(self, node_id: str, waiter: Waiter) -> None:
        """Take a node's vote away, or the one that it is about to get. A leader hands over before its own
        removal: see Raft.remove_member."""
        core, delivery = self._core, self._delivery
        peer = next((peer for peer in core.voters() if peer.id == node_id), None)
        if not core.leads():
            delivery.answer(waiter, NotLeader(core.leader_id()))
        elif node_id == core.selfNode.id:
            problem = "the leader can't remove itself: hand leadership over first"
            delivery.answer(waiter, InvalidArgument(problem))
        elif peer is None:  # done already, or logged and not committed yet, or it was still learning
            self._end_learning(node_id)
            delivery.answer(waiter, self.objection() if node_id in self._members.committed else None)
        elif (refusal := self.objection() or self._removal_objection(peer)) is not None:
            delivery.answer(waiter, refusal)
        else:
            self._append(Change("rem", node_id, peer.address), waiter)

    def may_leave(self, waiter: Waiter) -> None:
        """Answer whether a successor could remove this leader. Without this check, two members that are both
        to go would transfer leadership to each other without end."""
        if not self._core.leads() or not self._core.voters():
            self._delivery.answer(waiter, None)  # handing over says what is wrong
        else:
            own = self._core.selfNode
            self._delivery.answer(waiter, self.objection() or self._removal_objection(own))

    def _append(self, change: Change, waiter: Waiter) -> None:
        self._members.adopt(change)
        self._proposals.append(change.command(), waiter)
        self._kick()

    # -- objections

    def objection(self) -> Exception | None:
        """Return an error if another change is pending, or this leader has committed no entry of its term."""
        core = self._core
        if core.raftLastApplied < core.no_op_index():
            return Unavailable("this manager has just become the leader: try again")
        if any(parse_change(entry[0]) for entry in core.journal().from_index(core.raftCommitIndex + 1)):
            return Unavailable("another change of the managers is under way: try again")
        return None

    def _removal_objection(self, gone: Peer) -> Exception | None:
        core = self._core
        since = core.now() - core.answers_within()
        left = {core.selfNode, *core.voters()} - {gone}
        answered_at = self._replication.answered_at
        answering = {peer for peer in core.connected() if answered_at.get(peer.id, since) > since}
        reachable = len(left & {core.selfNode, *answering})
        if reachable * 2 > len(left):
            return None
        return Unavailable(
            f"only {reachable} of the {len(left)} managers that would be left can be reached, so the "
            f"cluster would stop without manager {gone.id}: bring the others back first"
        )

    # -- learners

    def advance_learners(self) -> None:
        """Promote the learners that have caught up, and give up on those that time out."""
        core = self._core
        if not core.leads():
            return
        for learner in list(self._learning.values()):
            peer = learner.peer
            if core.match_index()[peer] > 0 and core.match_index()[peer] + LEARNT >= core.raftCommitIndex:
                if self.objection() is None:
                    del self._learning[peer.id]
                    self._replication.starts_after.pop(peer, None)
                    core.learners().discard(peer)
                    self._append(Change("add", peer.id, peer.address), learner.waiter)
            elif self._clock.monotonic() > learner.deadline:
                self._forget(learner)
                problem = (
                    f"manager {peer.id} did not come up to date: can {peer.address} be reached from here?"
                )
                self._delivery.answer(learner.waiter, Unavailable(problem))

    def _end_learning(self, node_id: str) -> None:
        """A vote given after the node stopped to be a manager could leave the others without a majority."""
        learner = self._learning.get(node_id)
        if learner is not None:
            self._forget(learner)
            problem = f"manager {node_id} was removed while it joined"
            self._delivery.answer(learner.waiter, Unavailable(problem))

    def _forget(self, learner: Learner) -> None:
        core, peer = self._core, learner.peer
        self._learning.pop(peer.id, None)
        self._replication.starts_after.pop(peer, None)
        core.learners().discard(peer)
        core.next_index().pop(peer, None)
        core.match_index().pop(peer, None)
        self._transport.dropNode(peer)

    def forget_all(self) -> None:
        """Fail all pending joins and moves, as this node no longer leads."""
        for learner in list(self._learning.values()):
            self._forget(learner)
            self._delivery.resolve(learner.waiter, None, NotLeader(None))
        for move in self._moving.values():
            self._delivery.resolve(move.waiter, None, NotLeader(None))
        self._moving.clear()
