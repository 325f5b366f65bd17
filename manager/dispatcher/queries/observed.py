"""Defines what the leader knows of the nodes beyond the store."""

import logging
from collections.abc import Collection, Mapping
from typing import NamedTuple

from cluster.protocol.reachability import NodePath
from cluster.seams import SECOND, Clock
from manager.dispatcher.queries.answers import Answers
from manager.dispatcher.queries.down_nodes import Reached
from manager.dispatcher.queries.usages import Used
from manager.health import ClusterHealth
from manager.raft import RaftStatus

log = logging.getLogger("shoal.dispatcher.refusals")

REPORTED_FOR = 90 * SECOND
"""A refusal is reported for this long after the node's last attempt."""


class Certificate(NamedTuple):
    """This is a certificate's expiry and the time from which its renewal is overdue, as Unix times in ns."""

    expires: int
    overdue: int


class Observed(NamedTuple):
    """These are the leader's observations, most of them by node id."""

    trouble: str = ""
    """This says why the leader can't do all of its work, and what to do."""

    connected: Collection[str] = ()
    """These nodes have a session now."""
    left: Collection[str] = ()
    """These nodes announced that they were leaving."""
    used: Mapping[str, Used] = {}
    reached: Mapping[str, Reached] = {}
    """This says for each node that is down whether other nodes can connect to it."""
    lost_ways: Collection[NodePath] = ()
    """Nodes with a session lose each other's packets on these paths."""
    lost_tunnels: Collection[NodePath] = ()
    """Nothing passes through WireGuard on these paths."""
    certificates: Mapping[str, Certificate] = {}
    """These are the certificates that the nodes use."""
    refused: Mapping[str, str] = {}
    """This says why a manager refused a node's certificate or its renewal."""
    raft: RaftStatus | None = None
    managers: ClusterHealth | None = None
    """This follows from the managers' latest reports."""
    answers: Mapping[str, Answers] = {}
    """The routes have answered so in the last minutes, by service id."""
    awaits_counts: bool = False
    """`answers` is out of date, and the nodes were asked for new counts."""
    clones: Mapping[str, tuple[str, ...]] = {}
    """Refused machines at these addresses have a node's identity."""
    skews: Mapping[str, int] = {}
    """These nodes' clocks are so many ns ahead of the leader's, or behind it if negative."""


class Refusals:
    """Keeps why each node's certificate or renewal was refused. Nodes retry within half a minute."""

    def __init__(self, clock: Clock) -> None:
        self._clock = clock
        self._last: dict[str, tuple[str, int]] = {}

    def note(self, node_id: str, reason: str) -> None:
        """Record that a node's certificate was just refused."""
        if node_id not in self.look():
            log.warning("a certificate was refused", extra={"node": node_id, "reason": reason})
        self._last[node_id] = reason, self._clock.monotonic()

    def forget(self, node_id: str) -> None:
        """Drop the refusal of a node that reconnected or was removed."""
        self._last.pop(node_id, None)

    def look(self) -> Mapping[str, str]:
        """Return the reasons of recent refusals, by node id."""
        now = self._clock.monotonic()
        return {node_id: reason for node_id, (reason, at) in self._last.items() if now - at < REPORTED_FOR}
