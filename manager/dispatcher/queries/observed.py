"""Defines what the leader knows of the nodes beyond the store."""

from collections.abc import Collection, Mapping
from typing import NamedTuple

from cluster.protocol.reachability import NodePath
from manager.dispatcher.queries.down_nodes import Reached
from manager.dispatcher.queries.usages import Used


class Certificate(NamedTuple):
    """This is a certificate's expiry and the time from which its renewal is overdue, as Unix times in ns."""

    expires: int
    overdue: int


class Observed(NamedTuple):
    """These are the leader's observations, all by node id except `trouble`."""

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
