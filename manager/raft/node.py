"""A Raft node is pysyncobj's election and commit core, with everything around it replaced.

Runs on one asyncio loop and starts no thread. `_work` is the heart: take proposals, let pysyncobj tick, make
the log durable with one sync, then send the acknowledgements held back and hand committed entries over. Each
part owns its state; here they are put together, scheduled, and given the messages that concern them.
docs/concepts/raft.md lists what is wrong with stock pysyncobj (D1 to D17) and where it is put right.
"""

import logging
import traceback
from collections import deque
from collections.abc import Callable
from functools import partial
from typing import NoReturn

from cluster.errors import Conflict
from cluster.seams import SECOND
from manager.keys.locks import Lock
from manager.raft.alarm import Alarm, Scheduler
from manager.raft.delivery import Delivery, Passed, Waiter
from manager.raft.elections import Elections
from manager.raft.environment import Environment
from manager.raft.errors import FailStop, RaftCorrupt
from manager.raft.follower import Follower
from manager.raft.forced_clusters import ForcedClusters
from manager.raft.hooks import LEADER, Engine, check_hooks, engine_settings, use_clock
from manager.raft.installing import Base
from manager.raft.leading.hand_over import HandOver
from manager.raft.leading.member_changes import MemberChanges
from manager.raft.leading.proposals import Proposals
from manager.raft.leading.replication import Replication
from manager.raft.leading.stepping_aside import SteppingAside
from manager.raft.members import Members
from manager.raft.membership import NO_OP
from manager.raft.outbox import Outbox
from manager.raft.pace import Pace
from manager.raft.peers.peer import Peer
from manager.raft.peers.transport import PeerTransport
from manager.raft.peers.wire import (
    AnyMessage,
    AppendEntries,
    ConfirmLeader,
    Heartbeat,
    HigherTerm,
    LeaderConfirmed,
    PreVote,
    Progress,
    RequestPreVote,
    RequestVote,
    SnapshotChunk,
    TimeoutNow,
    Vote,
)
from manager.raft.reads import Answer
from manager.raft.reporting import Reporting
from manager.raft.storage.disk_reserve import DiskReserve
from manager.raft.storage.fence import Fence
from manager.raft.storage.journal import Journal
from manager.raft.storage.keyring import Keyring
from manager.raft.storage.snapshot import Snapshots

log = logging.getLogger("shoal.raft")

MAX_SLEEP = 1.0
"""The node steps after at most this many seconds, even if nothing is known to be due."""


class RaftNode:
    """This is one Raft node. All methods run on its loop; waiters are answered through the delivery queue."""

    def __init__(
        self,
        *,
        node: Peer,
        room: DiskReserve,
        journal: Journal,
        keyring: Keyring,
        snapshots: Callable[[Callable[[], dict[str, str]]], Snapshots],
        transport: PeerTransport,
        delivery: Delivery,
        scheduler: Scheduler,
        environment: Environment,
        fail_stop: Callable[[str], NoReturn],
        on_leadership: Callable[[bool, int], None],
        fence: Fence,
        force_new_cluster: bool = False,
    ) -> None:
        timing, limits = environment.timing, environment.limits
        clock, random = environment.clock, environment.random
        check_hooks()
        use_clock(clock)
        if force_new_cluster and journal.fresh:
            raise Conflict("there is no state of an earlier cluster here to force a new one from")
        self._clock, self._random, self._timing = clock, random, timing
        self._reserve, self._keyring, self._delivery = room, keyring, delivery
        self._scheduler, self._fail_stop = scheduler, fail_stop
        self._scheduled = self._halted = False
        self._sent_index = 0
        self.pace = Pace(timing, environment.election_timeout, clock)
        told, known = fence.read(), dict(journal.origin.members)
        others = [Peer(node_id, address) for node_id, address in known.items() if node_id != node.id]
        settings = engine_settings(timing, limits, self._state_changed)
        self.core = core = Engine(self, node, others, settings, transport, journal)
        self._alarm = Alarm(scheduler, core.now, self.kick)
        transport.after_messages = self.step_if_kicked

        self.snapshots = snapshots(lambda: dict(self.members.committed))
        core.use_snapshots(self.snapshots)
        self.members = Members(core, transport, self.snapshots, known, told, fail_stop)
        transport.standing = self.members.standing
        self.outbox = Outbox(core, clock, transport, delivery, room, timing.confirm)
        self.elections = Elections(core, self.outbox, self.members, transport, room, random, fail_stop)
        self.follower = Follower(core, self.outbox, self.members, room, clock, fail_stop)
        self.base = Base(
            core, self.outbox, self.members, self.follower, self.snapshots, delivery, clock, limits
        )
        self.hand_over = HandOver(core, delivery, clock, random, self.kick)
        self.replication = Replication(
            core, self.outbox, transport, self.snapshots, self.hand_over, limits.batch, self.kick
        )
        self._stepping_aside = SteppingAside(core, room, self.replication, self.hand_over, clock)
        self.proposals = Proposals(
            core, delivery, self.members, self.hand_over, self._stepping_aside, on_leadership, self.kick
        )
        self.changes = MemberChanges(
            core,
            self.members,
            self.proposals,
            self.replication,
            transport,
            self.snapshots,
            delivery,
            clock,
            self.kick,
        )
        forced = ForcedClusters(core, self.members, self.elections, transport, fence)

        for peer in others:
            transport.addNode(peer)
        self._recover(journal)
        if force_new_cluster:
            forced.force()
        else:
            forced.recover()
        self.reporting = Reporting(
            core,
            self.members,
            self.elections,
            self.replication,
            self.snapshots,
            room,
            timing,
            self.pace,
            transport.is_older,
        )

    def _recover(self, journal: Journal) -> None:
        """Snapshot first, then the log; refuse any gap rather than start with less than was acknowledged."""
        core, has_snapshot = self.core, self.snapshots.exists()
        if has_snapshot and journal.fresh:
            raise RaftCorrupt("there is a Raft snapshot but no Raft log, so this node's votes are forgotten")
        if not has_snapshot:
            if not len(journal):
                journal.add(NO_OP, 1, 0)
                journal.sync()
            if journal.first_index() != 1:
                raise RaftCorrupt(
                    f"the Raft log starts at entry {journal.first_index()} and the snapshot before it is gone"
                )
        last_term = journal[-1][2] if len(journal) else 0
        term = max(journal.getCurrentTerm(), last_term)
        core.set_vote(term, journal.getVotedForNodeId() if journal.getCurrentTerm() == term else None)
        if has_snapshot:
            self.base.adopt(*self.snapshots.load())
        else:
            self._delivery.put(Passed(core.raftLastApplied))
            for entry in journal[:]:
                self.members.adopt_entry(entry)
        core.recover_commit_index(max(journal.getRaftCommitIndex(), core.raftLastApplied))

    def begin(self) -> None:
        """Start taking part in Raft."""
        if not self.core.voters():
            self.core.elect_at_once()
        self.kick()

    def end(self) -> None:
        """Stop, syncing what is held; everything under way has an unknown outcome."""
        self.halt()
        self.core.journal().close()

    def halt(self) -> None:
        """Halt the node, and fail all waiters."""
        if not self._halted:
            self._halted = True
            self._alarm.cancel()
            self.core.set_leader(None)
            self.proposals.fail_under_way()
            self.outbox.reads.fail()
            self.proposals.refuse_waiting()
            self.snapshots.close()
            self._delivery.post()

    # -- scheduling

    def kick(self) -> None:
        """Schedule a step in the loop's next iteration."""
        if not self._scheduled and not self._halted:
            self._scheduled = True
            self._scheduler.call_soon(self.step_if_kicked)

    def step_if_kicked(self) -> None:
        """Step now rather than in the loop's next turn: nothing more of this turn is to be expected."""
        if self._scheduled:
            self._step()

    def perform(self, calls: deque[Callable[["RaftNode"], None]]) -> None:
        """Make these calls and one step for all of them."""
        while calls:
            call = calls.popleft()
            self._guarded(partial(call, self))
        self.step_if_kicked()

    def _step(self) -> None:
        self._scheduled = False
        self._guarded(self._work)
        if not self._halted:
            due = min(self._next_deadline(), self.reporting.keep())
            self.pace.step_due = int(max(due, self.core.now()) * SECOND)
            self._alarm.set(due)

    def _next_deadline(self) -> float:
        """When something is due although no message comes: a heartbeat, an election."""
        core = self.core
        latest = core.now() + MAX_SLEEP
        if core.leads():
            return min(latest, core.next_heartbeat()) if core.voters() or core.learners() else latest
        if self.members.removed or self.members.left_behind is not None:
            return latest
        deadline = core.election_deadline()
        if deadline < core.now() and self.elections.pre_votes is not None:
            deadline = self.elections.pre_votes.until
        return min(latest, deadline)

    def _work(self) -> None:
        core, journal = self.core, self.core.journal()
        self._keep_pace()
        self._reserve.look()
        self._stepping_aside.advance()
        self.proposals.take()
        self.changes.advance_learners()
        self.changes.advance_moves()
        self.elections.settle_unknown_peers()
        self.hand_over.advance()
        leading = core.leads()
        if leading and journal.last_index() > self._sent_index:
            core.send_entries_now()
            self._sent_index = journal.last_index()
        journal.leading = leading
        if not leading:
            self.follower.acknowledge()  # at once: the leader waits for it
        core.doTick(0.0)
        self.follower.acknowledge()
        self.base.look()
        self.proposals.settle()
        if core.leads():
            self.outbox.reads.advance(
                term=core.raftCurrentTerm,
                commit_index=core.raftCommitIndex,
                ready=core.raftLastApplied >= core.no_op_index(),
                voters=core.voters(),
            )
            if not core.voters() and core.raftCommitIndex < journal.last_index():
                self.kick()
        else:
            self.outbox.reads.fail()
        self._delivery.post()

    def _keep_pace(self) -> None:
        core, pace = self.core, self.pace
        contact = core.majority_heard() if core.leads() else self.elections.heard_leader
        led = core.leader() is not None
        pace.step(core.raftCurrentTerm, int(contact * SECOND) if led else None, leads=core.leads())
        core.stretch_timeouts(pace.stretch)
        self.replication.election_timeout = pace.for_followers

    def _guarded(self, work: Callable[[], None]) -> None:
        """No exception may leave the log half-changed and the node running."""
        if self._halted:
            return
        use_clock(self._clock)
        try:
            try:
                work()
            except FailStop:
                raise
            except Exception:  # noqa: BLE001 - any surprise here is fail-stop, by design
                self._fail_stop(f"unexpected failure in Raft:\n{traceback.format_exc()}")
        except FailStop:
            self.halt()

    # -- messages

    def received(self, peer: Peer, message: AnyMessage) -> None:
        """Handle a message; most are followed by a step."""
        self._guarded(lambda: self._handle(peer, message))
        core = self.core
        self.pace.heard(peer.id, regularly=peer in core.voters() if core.leads() else core.leader() == peer)
        if not isinstance(message, Progress):
            self.kick()

    def _handle(self, peer: Peer, message: AnyMessage) -> None:
        if self.members.left_behind is not None:
            return
        core, elections, outbox = self.core, self.elections, self.outbox
        elections.heard_from[peer.id] = core.now()
        term: int = core.raftCurrentTerm
        match message:
            case AppendEntries() | Heartbeat() | SnapshotChunk():
                if message.term < term:
                    outbox.send(peer, HigherTerm(term))
                    return
                if isinstance(message, AppendEntries):
                    self.pace.of_leader = message.election_timeout
                elections.follow(peer, message.term)
                if isinstance(message, AppendEntries):
                    self.follower.append(peer, message)
                elif isinstance(message, SnapshotChunk):
                    self.base.receive(peer, message)
                else:
                    outbox.note_confirmed(message.confirmed, message.asked)
                    outbox.send(peer, Progress(message.term, core.journal().last_index() + 1))
            case Progress():
                self.replication.progress(peer, message)
            case RequestVote() | RequestPreVote() if not elections.may_vote():
                pass
            case RequestVote(vote_term, index, last_term):
                request = {"type": "request_vote", "term": vote_term}
                request |= {"last_log_index": index, "last_log_term": last_term}
                core.stock_vote(peer, request)
            case Vote(vote_term):
                core.stock_vote(peer, {"type": "response_vote", "term": vote_term})
            case TimeoutNow(leader_term):
                elections.handed_over = (leader_term + 1, peer.id)
                core.stock_vote(peer, {"type": "timeout_now", "term": leader_term})
            case RequestPreVote():
                elections.answer_pre_vote(peer, message)
            case PreVote():
                elections.count_pre_vote(peer, message)
            case HigherTerm(newer):
                if newer > term:
                    elections.step_down(newer)
            case ConfirmLeader(leader_term, number):
                if leader_term == term and core.leader() == peer:
                    elections.heard_leader = core.now()
                    outbox.send(peer, LeaderConfirmed(term, number))
            case LeaderConfirmed(leader_term):
                if leader_term == term and core.leads():
                    self.replication.answered(peer)
                    outbox.reads.confirmed(peer, message)
            case _:
                log.warning("unexpected message", extra={"peer": peer.id, "kind": type(message).__name__})

    # -- what pysyncobj asks for

    def election_timeout(self) -> float:
        """Return a randomized number of seconds without a leader until the next election."""
        low, high = self._timing.election_min, self._timing.election_max
        return (low + (high - low) * self._random.random()) * self.pace.stretch / SECOND

    def may_stand(self) -> bool:
        """Return whether to start an election now."""
        if stands := self.elections.may_stand():
            self.pace.stands()
        return stands

    def send_log(self) -> None:
        """Send the leader's entries or a heartbeat."""
        self.replication.send()

    def take_proposals(self) -> None:
        """Append the waiting proposals to the log."""
        self.proposals.take()

    def committed(self, command: bytes) -> object:
        """Handle the next committed entry."""
        return self.proposals.committed(command)

    def compact(self, to: int) -> None:
        """Compact the log up to an index that a snapshot covers."""
        self.base.compact(to)

    def connection_changed(self) -> None:
        """Schedule a step after a peer connected or disconnected."""
        self.pace.keep_expecting({peer.id for peer in self.core.connected()})
        self.kick()

    def _state_changed(self, old: int, new: int) -> None:
        core = self.core
        core.journal().leading = new == LEADER
        for peer in core.voters() | core.learners():
            self.snapshots.cancelTransmisstion(peer)
        self._sent_index = 0
        self.hand_over.end()
        if new == LEADER:
            self.elections.had_leader, self.pace.of_leader = True, 0
            log.info("this manager leads", extra={"term": core.raftCurrentTerm})
        if old == LEADER:
            log.info("this manager no longer leads", extra={"term": core.raftCurrentTerm})
            self.proposals.deposed()
            self.outbox.reads.fail()
            self.changes.forget_all()
            self.replication.full.clear()
            self.proposals.announce_end()

    # -- reads

    def read_barrier(self, answer: Answer) -> None:
        """Answer with the index that a linearizable read must wait for; None if this node doesn't lead."""
        if not self.core.leads():
            answer(None)
        else:
            self.outbox.reads.ask(answer)
            self.kick()

    # -- snapshots and keys

    def change_snapshots(self, interval: int, keep_entries: int, keep_old: int, waiter: Waiter) -> None:
        """Set the snapshot interval in entries, and what is kept; existing entries count already."""

        def change() -> None:
            self.base.keep_entries = keep_entries
            self.core.compact_after(interval + keep_entries)
            self.snapshots.former.keep(keep_old)
            self._delivery.resolve(waiter, None)

        self._guarded(change)
        self.kick()

    @property
    def lock(self) -> Lock:
        """Return the lock that protects the files at rest."""
        return self._keyring.lock

    def change_lock(self, lock: Lock, waiter: Waiter) -> None:
        """Switch to another unlock key, or none; the log continues under a new data key."""

        def change() -> None:
            try:
                self._keyring.rotate(lock)
            except OSError as error:
                self._delivery.resolve(waiter, None, error)
                return
            self.core.journal().change_key()
            self.core.snapshot_again()  # even if nothing was written since the last one
            self._delivery.resolve(waiter, None)

        self._guarded(change)
        self.kick()
