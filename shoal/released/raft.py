"""Adapters for Raft. The first release took the fields of `Environment` one by one."""

from collections.abc import Callable
from typing import Any

from cluster.seams import Clock, Random
from manager.raft.engine import Raft
from manager.raft.environment import Environment
from manager.raft.members import Members
from manager.raft.membership import Change, Learner
from manager.raft.node import RaftNode
from manager.raft.peers.peer import Peer
from manager.raft.storage.disk import Disk
from manager.raft.timing import RaftLimits, RaftTiming


def raft(
    self: Raft,
    *,
    timing: RaftTiming | None = None,
    limits: RaftLimits | None = None,
    clock: Clock | None = None,
    random: Random | None = None,
    disk: Disk | None = None,
    on_fatal: Callable[[str], None] | None = None,
    own_thread: bool = True,
    **others: Any,
) -> None:
    given: dict[str, Any] = {"timing": timing, "limits": limits, "clock": clock, "random": random}
    given |= {"disk": disk, "on_fatal": on_fatal, "own_thread": own_thread}
    environment = Environment(**{name: value for name, value in given.items() if value is not None})
    Raft.__init__(self, environment=environment, **others)


def node(
    self: RaftNode, *, timing: RaftTiming, limits: RaftLimits, clock: Clock, random: Random, **others: Any
) -> None:
    RaftNode.__init__(self, environment=Environment(timing, limits, clock, random), **others)


def members(members: Members) -> dict[str, str]:
    """`RaftNode.members` was a method."""
    return dict(members.committed)


def learner(self: Learner, peer: Peer, waiter: Any, deadline: int, left_at: int) -> None:
    Learner.__init__(self, peer, waiter, deadline)


def engine_request(change: Change) -> tuple[str, str, Peer]:
    return change.kind, change.node_id, Peer(change.node_id, change.address)
