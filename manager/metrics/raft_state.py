"""These metrics describe one manager's part in Raft. Each manager tells its own. Pure."""

from collections.abc import Iterator
from typing import NamedTuple

from prometheus_client.metrics_core import Metric

from cluster.seams import SECOND
from cluster.telemetry.metrics import alone, gauge
from manager.raft.status import RaftStatus
from manager.raft.storage.latency import SyncLatency


class RaftState(NamedTuple):
    """This is a manager's Raft state at one moment."""

    status: RaftStatus
    applied_index: int
    syncs: SyncLatency
    snapshot_at: int | None
    """Unix time in ns; None: there is none yet."""
    reachable: int | None
    """Members that the leader hears of, itself included; None on others."""


def raft_state(raft: RaftState) -> Iterator[Metric]:
    """Yield the metrics of who leads, how far the log is, and how fast it becomes durable."""
    status, syncs = raft.status, raft.syncs
    takes_part = status.member and not status.removed and not status.no_room
    numbers = [
        ("shoal_raft_leader", "Whether this manager leads", status.is_leader),
        ("swarm_manager_leader", "Whether this manager leads, under dockerd's name", status.is_leader),
        ("shoal_raft_leader_known", "Whether this manager knows of a leader", bool(status.leader_id)),
        ("shoal_raft_taking_part", "Whether this manager votes and has disk space for the log", takes_part),
        ("shoal_raft_term", "The Raft term; it rises with each election", status.term),
        ("shoal_raft_last_index", "The last entry of this manager's log", status.last_index),
        ("shoal_raft_commit_index", "The last entry that a majority has", status.commit_index),
        ("shoal_raft_applied_index", "The last entry in this manager's state", raft.applied_index),
        ("shoal_raft_members", "Managers that vote", len(status.members)),
        ("shoal_raft_log_size_bytes", "Size of the log's files", status.journal_bytes),
    ]
    for name, meaning, value in numbers:
        yield gauge(name, meaning, alone(value))
    if raft.reachable is not None:
        name = "shoal_raft_members_reachable"
        yield gauge(
            name, "Managers that vote and answer the leader; reported by the leader", alone(raft.reachable)
        )
    if raft.snapshot_at is not None:
        name = "shoal_raft_snapshot_timestamp_seconds"
        yield gauge(
            name, "When the latest snapshot of the state was written", alone(raft.snapshot_at / SECOND)
        )
    if syncs.count:
        yield gauge(
            "shoal_raft_log_sync_seconds",
            "Latency of the Raft log's latest 512 syncs to disk",
            [(("0.5",), syncs.p50 / SECOND), (("0.99",), syncs.p99 / SECOND)],
            ("quantile",),
        )
