"""Implements the managers' replicated log with Raft."""

from typing import TYPE_CHECKING

import manager.raft.upstream  # noqa: F401 - first
from cluster import lazy
from manager.raft.errors import FailStop, NotLeader, OutcomeUnknown, Overloaded, RaftCorrupt, TooLarge
from manager.raft.peers.wire import ALPN
from manager.raft.status import PeerStatus, RaftStatus
from manager.raft.timing import RaftLimits, RaftTiming

if TYPE_CHECKING:
    from manager.raft.delivery import StateMachine
    from manager.raft.engine import Raft
    from manager.raft.environment import Environment
    from manager.raft.peers.network import TlsMaterial
else:  # shoald reads Raft's files, and never runs it
    __getattr__ = lazy.exports(
        __name__,
        {
            "StateMachine": "delivery",
            "Raft": "engine",
            "Environment": "environment",
            "TlsMaterial": "peers.network",
        },
    )

__all__ = [
    "ALPN",
    "Environment",
    "FailStop",
    "NotLeader",
    "OutcomeUnknown",
    "Overloaded",
    "PeerStatus",
    "Raft",
    "RaftCorrupt",
    "RaftLimits",
    "RaftStatus",
    "RaftTiming",
    "StateMachine",
    "TlsMaterial",
    "TooLarge",
]
