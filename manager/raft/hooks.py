"""Adapts pysyncobj's election and commit core, and replaces everything else of it.

The private parts of pysyncobj 0.3.17 that Shoal reads or replaces are all here. `check_hooks` fails at start
if another version is installed. `Engine` gives the private state plain names, and asks `Hooks` where
pysyncobj would act by itself.
"""
# ruff: noqa: N802, N803

import threading
from collections.abc import Callable, Iterable
from typing import Protocol, cast

import pysyncobj.syncobj as engine_module
from pysyncobj import SyncObj, SyncObjConf
from pysyncobj.version import VERSION

from cluster.seams import SECOND, Clock, SystemClock
from manager.raft.peers.peer import Peer
from manager.raft.peers.transport import PeerTransport
from manager.raft.peers.wire import AnyMessage
from manager.raft.storage.journal import Journal
from manager.raft.timing import RaftLimits, RaftTiming

PINNED_VERSION = "0.3.17"
FOLLOWER, CANDIDATE, LEADER = 0, 1, 2

_REPLACED = (
    "onMessageReceived",
    "doApplyCommand",
    "connectedToAnyone",
    "loadDumpFile",
    "deleteEntriesTo",
    "generateRaftTimeout",
    "sendAppendEntries",
    "onNodeConnected",
    "onNodeDisconnected",
)
_CALLED = (
    "doChangeCluster",
    "setCurrentTerm",
    "setState",
    "updateClusterConfiguration",
    "tryLogCompaction",
)


class _Time(threading.local):
    clock: Clock = SystemClock()


_time = _Time()


def _monotonic() -> float:
    return _time.clock.monotonic() / SECOND


def use_clock(clock: Clock) -> None:
    """Let pysyncobj see this clock in this thread. It reads a module-wide function, so each entry sets it."""
    _time.clock = clock


engine_module.monotonicTime = _monotonic


def check_hooks() -> None:
    """Raise RuntimeError unless pysyncobj is the version that the overrides were written for."""
    installed = VERSION
    missing = [name for name in _REPLACED + _CALLED if not hasattr(SyncObj, f"_SyncObj__{name}")]
    if installed != PINNED_VERSION or missing or not hasattr(SyncObj, "_checkCommandsToApply"):
        raise RuntimeError(
            f"Shoal's Raft needs pysyncobj {PINNED_VERSION} exactly, and {installed} is installed "
            f"(missing hooks: {', '.join(missing) or 'none'}): pip install pysyncobj=={PINNED_VERSION}"
        )


def engine_settings(
    timing: RaftTiming, limits: RaftLimits, state_changed: Callable[[int, int], None]
) -> SyncObjConf:
    """Return pysyncobj's configuration, in its own units."""
    seconds = 1 / SECOND
    return SyncObjConf(
        autoTick=False,
        appendEntriesUseBatch=True,
        commandsWaitLeader=False,
        dynamicMembershipChange=True,
        useFork=False,
        pollerType="select",
        raftMinTimeout=timing.election_min * seconds,
        raftMaxTimeout=timing.election_max * seconds,
        appendEntriesPeriod=timing.heartbeat * seconds,
        leaderFallbackTimeout=timing.quorum_timeout * seconds,
        connectionTimeout=timing.election_max * seconds,
        appendEntriesBatchSizeBytes=limits.batch,
        logCompactionMinEntries=limits.compact_entries,
        logCompactionMinTime=10**9,
        onStateChanged=state_changed,
    )


class Hooks(Protocol):
    """pysyncobj calls these hooks in place of its own code."""

    def may_stand(self) -> bool:
        """Return whether to start an election; this is called just before one, and nowhere else."""

    def election_timeout(self) -> float:
        """Return the seconds without a leader until the next election."""

    def send_log(self) -> None:
        """Send the leader's entries or a heartbeat."""

    def take_proposals(self) -> None:
        """Append the waiting proposals to the log."""

    def committed(self, command: bytes) -> object:
        """Handle the next committed entry. The result goes to the callback in `Engine.waiting`."""

    def compact(self, to: int) -> None:
        """Compact the log up to an index that a snapshot covers."""

    def received(self, peer: Peer, message: AnyMessage) -> None:
        """Handle a peer's message."""

    def connection_changed(self) -> None:
        """React to a peer's connecting or disconnecting."""


class NoPoller:
    """This poller does nothing: pysyncobj polls sockets in its tick, but asyncio owns Shoal's."""

    def poll(self, timeout: float) -> None:
        """Return at once, as there is nothing to poll."""


class Engine(SyncObj):  # type: ignore[misc]
    """The engine is a SyncObj with plain names for its private state.

    Plain methods, not properties: SyncObj's constructor evaluates every property before its state exists.
    """

    def __init__(
        self,
        hooks: Hooks,
        node: Peer,
        others: Iterable[Peer],
        settings: SyncObjConf,
        transport: PeerTransport,
        journal: Journal,
    ) -> None:
        self._hooks = hooks
        self._timeouts = settings.raftMinTimeout, settings.raftMaxTimeout, settings.leaderFallbackTimeout
        super().__init__(node, others, settings, nodeClass=Peer, transport=transport)
        self._poller = NoPoller()
        self._SyncObj__needLoadDumpFile = False
        self._SyncObj__raftLog = journal

    def use_snapshots(self, snapshots: object) -> None:
        """Set the serializer that writes pysyncobj's snapshots."""
        self._SyncObj__serializer = snapshots

    def journal(self) -> Journal:
        journal: Journal = self._SyncObj__raftLog
        return journal

    def state(self) -> int:
        state: int = self._SyncObj__raftState
        return state

    def leader(self) -> Peer | None:
        peer: Peer | None = self._SyncObj__raftLeader
        return peer

    def leads(self) -> bool:
        """Return whether this node leads, as far as it knows."""
        return self.state() == LEADER

    def leader_id(self) -> str | None:
        """Return the leader's id, as far as this node knows."""
        leader = self.leader()
        return leader.id if leader is not None else None

    def set_leader(self, peer: Peer | None) -> None:
        self._SyncObj__raftLeader = peer

    def set_term(self, term: int, vote: str | None = None) -> None:
        self._SyncObj__setCurrentTerm(term, vote)

    def become_follower(self) -> None:
        self._SyncObj__setState(FOLLOWER)

    def set_commit_index(self, index: int) -> None:
        self._SyncObj__raftCommitIndex = index
        self.journal().setRaftCommitIndex(index)

    def recover_commit_index(self, index: int) -> None:
        """Set the commit index to the value recovered from disk."""
        self._SyncObj__raftCommitIndex = index

    def set_last_applied(self, index: int) -> None:
        self._SyncObj__raftLastApplied = index

    def no_op_index(self) -> int:
        """Return the index of the entry that opened this node's leadership; 0 if it never led."""
        return cast("int | None", self._SyncObj__noopIDx) or 0

    def next_index(self) -> dict[Peer, int]:
        indexes: dict[Peer, int] = self._SyncObj__raftNextIndex
        return indexes

    def match_index(self) -> dict[Peer, int]:
        indexes: dict[Peer, int] = self._SyncObj__raftMatchIndex
        return indexes

    def last_response(self) -> dict[Peer, float]:
        moments: dict[Peer, float] = self._SyncObj__lastResponseTime
        return moments

    def voters(self) -> set[Peer]:
        """Return the other voting members."""
        peers: set[Peer] = self._SyncObj__otherNodes
        return peers

    def learners(self) -> set[Peer]:
        """Return the peers that receive the log and don't vote: pysyncobj's read-only nodes."""
        peers: set[Peer] = self._SyncObj__readonlyNodes
        return peers

    def connected(self) -> set[Peer]:
        peers: set[Peer] = self._SyncObj__connectedNodes
        return peers

    def transferring(self) -> bool:
        """Return whether the leader told this node to take over."""
        return bool(self._SyncObj__transferInProgress)

    def end_transfer(self) -> None:
        self._SyncObj__transferInProgress = False

    def postpone_election(self) -> None:
        self._SyncObj__raftElectionDeadline = _monotonic() + self._SyncObj__generateRaftTimeout()

    def election_deadline(self) -> float:
        deadline: float = self._SyncObj__raftElectionDeadline
        return deadline

    def elect_at_once(self) -> None:
        self._SyncObj__raftElectionDeadline = 0.0

    def send_entries_now(self) -> None:
        self._SyncObj__newAppendEntriesTime = 0.0

    def next_heartbeat(self) -> float:
        moment: float = self._SyncObj__newAppendEntriesTime
        return moment

    def waiting(self) -> dict[int, list[tuple[int, Callable[[object, int], None]]]]:
        """Return the callbacks of this leader's entries by index: (term, callback)."""
        return cast(
            dict[int, list[tuple[int, Callable[[object, int], None]]]], self._SyncObj__commandsWaitingCommit
        )

    def compaction_wanted(self) -> None:
        self._SyncObj__forceLogCompaction = True

    def now(self) -> float:
        """Return the monotonic time in seconds, on the clock in use."""
        return _monotonic()

    # -- steps of pysyncobj's own

    def stock_vote(self, peer: Peer, message: dict[str, object]) -> None:
        """Let pysyncobj handle a message about votes."""
        SyncObj._SyncObj__onMessageReceived(self, peer, message)

    def change_members(self, kind: str, peer: Peer, *, undo: bool = False) -> None:
        """Add or remove ("add", "rem") a voting member."""
        self._SyncObj__doChangeCluster((kind, peer.id, peer), reverse=undo)

    def set_others(self, peers: list[Peer]) -> None:
        """Set the other voting members."""
        self._SyncObj__updateClusterConfiguration(peers)

    def set_vote(self, term: int, vote: str | None) -> None:
        """Set the term and the vote in memory, to values that are already on disk."""
        self._SyncObj__raftCurrentTerm = term
        self._SyncObj__votedForNodeId = vote

    def compact_after(self, entries: int) -> None:
        """Take a snapshot when the log has so many entries."""
        self._SyncObj__conf.logCompactionMinEntries = entries

    def stretch_timeouts(self, factor: float) -> None:
        """Set the timeouts for elections and for a leader's majority to a multiple of the built-in ones."""
        conf, (low, high, quorum) = self._SyncObj__conf, self._timeouts
        conf.raftMinTimeout, conf.raftMaxTimeout = low * factor, high * factor
        conf.leaderFallbackTimeout = quorum * factor

    def answers_within(self) -> float:
        """Return the seconds within which a live member answers its leader, however long it is waited for."""
        return float(self._timeouts[2])

    def majority_heard(self) -> float:
        """Return when this leader last knew a majority behind it."""
        heard = sorted(self.last_response()[peer] for peer in self.voters())
        return heard[len(heard) // 2] if heard else self.now()

    def snapshot_again(self) -> None:
        """Take the next snapshot even if nothing was applied since the last."""
        self._SyncObj__lastSerializedEntry = None

    def send_after(self, seconds: float) -> None:
        """Schedule the leader's next send in this many seconds."""
        self._SyncObj__newAppendEntriesTime = _monotonic() + seconds

    # -- what pysyncobj would do

    def _SyncObj__connectedToAnyone(self) -> bool:
        return self._hooks.may_stand()

    def _SyncObj__generateRaftTimeout(self) -> float:
        return self._hooks.election_timeout()

    def _SyncObj__sendAppendEntries(self) -> None:
        self._hooks.send_log()

    def _checkCommandsToApply(self) -> None:
        self._hooks.take_proposals()

    def _SyncObj__doApplyCommand(self, command: bytes) -> object:
        return self._hooks.committed(command)

    def _SyncObj__deleteEntriesTo(self, toIdx: int) -> None:
        self._hooks.compact(toIdx)

    def _SyncObj__onMessageReceived(self, node: Peer, message: AnyMessage) -> None:
        self._hooks.received(node, message)

    def _SyncObj__onNodeConnected(self, node: Peer) -> None:
        self.connected().add(node)
        self._hooks.connection_changed()

    def _SyncObj__onNodeDisconnected(self, node: Peer) -> None:
        self.connected().discard(node)
        self._hooks.connection_changed()

    def _SyncObj__loadDumpFile(self, clearJournal: bool) -> None:
        raise NotImplementedError("snapshots are installed by manager.raft.installing")

    def _applyCommand(self, command: object, callback: object, commandType: int | None = None) -> None:
        raise NotImplementedError("pysyncobj's own queue forwards to the leader and loses answers: propose")
