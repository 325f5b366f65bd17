"""Defines the errors of a proposal, a read or a start, as types that callers tell apart.

After `NotLeader`, `TooLarge` and `Overloaded` the entry was certainly not applied. After `OutcomeUnknown` the
caller must look before it tries again. Every waiter is answered soon after leadership is lost.
"""

from cluster.errors import InvalidArgument, ShoalError, Unavailable


class NotLeader(Unavailable):
    """This manager doesn't lead, and what was asked has definitely not been done."""

    def __init__(self, leader_id: str | None) -> None:
        self.leader_id = leader_id
        super().__init__(
            f"this manager is not the leader; ask manager {leader_id}"
            if leader_id
            else "the cluster has no leader at present: more than half of its managers must be reachable"
        )


class OutcomeUnknown(Unavailable):
    """This manager stopped, or was deposed and did not learn the outcome: the entry may or may not apply."""

    def __init__(self, reason: str = "the leader changed before the write was confirmed") -> None:
        super().__init__(
            f"{reason}, so it may or may not have taken effect: look at the current state before trying again"
        )


class Overloaded(Unavailable):
    """Too many proposals are waiting; this one has definitely not been done."""

    def __init__(self) -> None:
        super().__init__("too many writes are waiting for the managers' agreement: try again shortly")


class NoRoom(Unavailable):
    """This manager's disk, or a majority's, is full; the request has definitely not been done (507)."""

    status = 507


class TooLarge(InvalidArgument):
    """The entry exceeds Raft's size limit; it has definitely not been applied."""

    def __init__(self, size: int, limit: int) -> None:
        super().__init__(f"a write of {size} bytes is larger than the limit of {limit} bytes")


class RaftCorrupt(ShoalError):
    """The state on disk is corrupt, so this manager refuses to start rather than forget a promise."""

    def __init__(self, what: str) -> None:
        super().__init__(
            f"{what}. This manager must not take part with damaged state. First copy the folder "
            "`swarm` of its data root to a safe place, as it may be the only copy of the cluster's state. If "
            "other managers have a quorum, remove this one there (docker node demote, then node rm), have it "
            "leave, and join again as a new node; if it is the only manager, restore the directory from a "
            "backup, or the cluster with `shoal restore cluster`"
        )


class FailStop(Exception):
    """This unwinds the stack after the fail-stop handler was called; the node does nothing more."""
