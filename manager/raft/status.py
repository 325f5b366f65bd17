"""Defines Raft's status, for the API and for the managers' reachability."""

from dataclasses import dataclass, field

from cluster.seams import SECOND

ELECTIONS_WINDOW = 300 * SECOND
"""Elections are counted over this time."""


@dataclass(frozen=True, slots=True)
class Silence:
    """A peer that was alive was not heard for `length` ns, `until` this monotonic time. Without a `peer_id`,
    an election brought no leader for so long. `frozen`: this node itself did not run meanwhile."""

    until: int
    length: int
    peer_id: str
    frozen: bool = False


@dataclass(frozen=True, slots=True)
class PeerStatus:
    """This is another member's status as this node sees it."""

    node_id: str
    address: str
    connected: bool
    match_index: int = 0
    """On the leader: the log is known to agree up to here."""
    since_contact: int | None = None
    """On the leader: this is the ns since the peer last answered; None if it has not, and on followers."""
    full: bool = False
    """On the leader: the peer's disk is too full for the log."""
    since_heard: int | None = None
    """This is the ns since the peer's last message; without a leader, all live peers ask for votes."""
    learner: bool = False
    """A learner receives the log and has no vote yet."""
    older: bool | None = None
    """The peer runs an older version; None while it has no connection to this node."""


@dataclass(frozen=True, slots=True)
class RaftStatus:
    """This is one node's view of Raft; the members are those in effect, committed or not."""

    node_id: str
    leader_id: str | None = None
    is_leader: bool = False
    term: int = 0
    last_index: int = 0
    commit_index: int = 0
    snapshot_index: int = 0
    journal_bytes: int = 0
    removed: bool = False
    """This node's removal has been committed; it takes no further part."""
    no_room: str = ""
    """This says that the node's disk is too full for the log, and what to do; it is empty otherwise."""
    members: dict[str, str] = field(default_factory=dict)
    peers: tuple[PeerStatus, ...] = ()
    member: bool = False
    """This is True if the node is a voter by its log, committed or not."""
    generation: int = 0
    """This counts how many times a new cluster was forced."""
    since_leader: int | None = None
    """On a follower: this is the ns since it heard the leader; None if it knows of no leader."""
    predecessor: str = ""
    """On a leader: this member transferred its leadership to it. It is empty after an ordinary election."""
    election_timeout: int = 0
    """This node waits for at least so many ns for a silent leader."""
    elections: int = 0
    """So many leaders were elected within ELECTIONS_WINDOW."""
    silence: Silence | None = None
    """This is the worst of the latest silences."""
