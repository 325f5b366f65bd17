"""A manager updates these counters while it works; each update is cheap enough for hot paths."""

from prometheus_client.metrics import Counter, Histogram
from prometheus_client.registry import CollectorRegistry

_COMMIT = (0.001, 0.0025, 0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1.0, 2.5, 5.0, 10.0)
_DECISION = (0.0005, 0.001, 0.0025, 0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1.0)
_START = (0.25, 0.5, 1.0, 2.5, 5.0, 10.0, 30.0, 60.0, 300.0)


class Counts:
    """The counters start at zero with the manager."""

    def __init__(self) -> None:
        self.registry = registry = CollectorRegistry()
        self.writes = Counter(
            "shoal_store_writes_total",
            "Writes to the cluster's state by this manager: committed, overtaken by another one, refused, or "
            "failed without a leader, a quorum or disk space",
            ("outcome",),
            registry=registry,
        )
        self.commit_seconds = Histogram(
            "shoal_store_commit_duration_seconds",
            "Time from a write to its commit by a majority of the managers",
            buckets=_COMMIT,
            registry=registry,
        )
        self.elections = Counter(
            "shoal_raft_elections_won_total", "Times that this manager became the leader", registry=registry
        )
        self.decision_seconds = Histogram(
            "shoal_scheduler_decision_duration_seconds",
            "Duration of one scheduling pass over all pending tasks",
            buckets=_DECISION,
            registry=registry,
        )
        self.placements = Counter(
            "shoal_scheduler_placements_total", "Tasks that were given a node", registry=registry
        )
        self.controller_errors = Counter(
            "shoal_controller_errors_total",
            "Attempts of a controller that failed with an unexpected error, and that it repeats",
            ("controller",),
            registry=registry,
        )
        self.messages = Counter(
            "shoal_dispatcher_messages_total",
            "Messages between this manager and the nodes' agents",
            ("direction", "type"),
            registry=registry,
        )
        self.failures = Counter(
            "shoal_service_task_failures_total",
            "Tasks that failed or were rejected",
            ("service", "stack"),
            registry=registry,
        )
        self.start_seconds = Histogram(
            "shoal_task_start_duration_seconds",
            "Time from a task's creation, or the end of its restart delay, until it was known to run",
            buckets=_START,
            registry=registry,
        )
