"""A node reports its own and its tasks' resource usage with these structs."""

import msgspec

from cluster.seams import SECOND

OOM_KILLS_KEPT = 600 * SECOND
"""A node reports an OOM kill for so long."""
MAX_ERROR_READINGS = 21
"""A node keeps so many error readings of a service, which span at least its last 20 requests."""
MAX_REDIRECTS = 5
"""A probe follows this many redirects, and a visit is assumed to have no more."""
NO_ANSWER = 0
"""A probe that gets no HTTP answer in time has this status."""
NOT_SENT = -1
"""A probe that its node can't send has this status, which says nothing about the task."""


class TaskUsage(msgspec.Struct, frozen=True, omit_defaults=True):
    """Task usage has a container's CPU time (ns) and network and disk bytes since its start, its memory in
    bytes, and its number of processes and threads."""

    cpu: int = 0
    memory: int = 0
    received: int = 0
    sent: int = 0
    read: int = 0
    written: int = 0
    pids: int = 0
    connections: int | None = None
    """The task has this many open inbound connections; None unless the count was requested."""
    memory_without_cache: int | None = None
    """`memory` has the active page cache, as in `docker stats`, and this has none."""


class RequestUsage(msgspec.Struct, frozen=True, omit_defaults=True):
    """Request usage counts the HTTP requests that a node routed to a service, and the failed ones (5xx)."""

    requests: int = 0
    failed: int = 0
    begun: int = 0
    """So many requests have arrived, while `requests` has those that are over."""
    abandoned: int = 0
    """The clients of so many have left early. The proxy may count these among `requests`, as 4xx."""
    redirected: int = 0
    """This many of `requests` got a 3xx status."""

    def __add__(self, other: "RequestUsage") -> "RequestUsage":
        return RequestUsage(
            self.requests + other.requests,
            self.failed + other.failed,
            self.begun + other.begun,
            self.abandoned + other.abandoned,
            self.redirected + other.redirected,
        )

    @property
    def served(self) -> int:
        """Return how many requests got neither a server error nor a redirect."""
        return self.requests - self.failed - self.redirected

    @property
    def visits(self) -> int:
        """Return the number of requests by which to divide `failed` for an error rate.

        A redirect and the request that follows it are one visit. Only the redirects that are too many to
        have led to the other requests are visits of their own: they lead elsewhere, as at a link shortener.
        """
        pages = self.requests - self.redirected
        return pages + max(0, self.redirected - MAX_REDIRECTS * pages)


class ErrorReading(msgspec.Struct, frozen=True, array_like=True):
    """A service had these totals just after a 5xx. `at` is by the node's monotonic clock, in ns."""

    at: int
    requests: int
    failed: int
    redirected: int = 0


class Trial(msgspec.Struct, frozen=True, omit_defaults=True):
    """A trial names the tasks of a service's new version, whose HTTP requests a node is to count apart."""

    id: int = 0
    """This number tells one update of the service from the next."""
    tasks: tuple[str, ...] = ()


class TrialUsage(msgspec.Struct, frozen=True, omit_defaults=True):
    """Trial usage counts the HTTP requests that a node sent to tasks on trial. Only the difference between
    two samples with the same `id` has a meaning."""

    id: int = 0
    requests: int = 0
    """The tasks took the connections of so many requests, which are over."""
    failed: int = 0
    """Of these, so many got a status of 500 and above, or no answer."""
    refused: int = 0
    """So many more requests got no connection."""
    redirected: int = 0
    """This many of `requests` got a 3xx status."""


class Probe(msgspec.Struct, frozen=True, omit_defaults=True):
    """A probe is one GET request that a node sends to one of its tasks, with the headers of a route."""

    node_id: str
    task_id: str
    port: int
    host: str
    path: str = "/"
    scheme: str = "http"
    query: str = ""
    prefix: str = ""
    """The route strips this prefix from a visitor's path."""
    visited: tuple[str, ...] = ()
    """These URLs redirected to this request, in this order."""


class ProbeResult(msgspec.Struct, frozen=True, omit_defaults=True):
    """A probe has got this HTTP status. `sent_at` is by the node's monotonic clock, in ns."""

    status: int
    sent_at: int
    timed_out: bool = False
    """The task has neither answered nor closed the connection."""
    location: str = ""
    """The Location header of a redirect, as the task sent it."""
    request: Probe | None = None
    """The probe that got the `location`, so that the leader can follow it without remembering anything."""


class OomKill(msgspec.Struct, frozen=True, omit_defaults=True):
    """The kernel has killed `count` processes of a service, or of a plain container, for lack of memory."""

    at: int
    """The last kill was noticed at this time, by the node's monotonic clock in ns."""
    container: str = ""
    service_id: str = ""
    limit: int = 0
    """The container had this memory limit in bytes; 0: none."""
    by_node: bool = False
    """The node ran out of memory; otherwise the container reached its limit."""
    count: int = 1
    evicted_at: int = 0
    """The last kill was Shoal's, of a whole container that used so many bytes; 0: it was the kernel's."""


class NodeUsage(msgspec.Struct, frozen=True, omit_defaults=True):
    """Node usage has the busy time of all CPUs since the node's start (ns), and memory and disk in bytes."""

    at: int
    """The sample was taken at this time, by the node's monotonic clock in ns."""
    cpu: int = 0
    cpus: int = 0
    memory: int = 0
    memory_total: int = 0
    disk: int = 0
    disk_total: int = 0
    """This is `disk` plus what is available, as `df` counts."""
    tasks: dict[str, TaskUsage] = {}
    requests: dict[str, RequestUsage] = {}
    """This maps service ids to their HTTP requests since the node began to count."""
    trials: dict[str, TrialUsage] | None = None
    """This has the trials that the leader named, by service id."""
    probed: dict[str, ProbeResult] | None = None
    """These probes have ended since the last sample, by service id."""
    oom_kills: tuple[OomKill, ...] = ()
    error_readings: dict[str, tuple[ErrorReading, ...]] | None = None
    """These date the recent 5xx of each service, by id, the oldest first."""
    set_aside: dict[str, int] = {}
    """These local copies, which may be the only ones of their data, take so many bytes."""


class Rate(msgspec.Struct, frozen=True, omit_defaults=True):
    """A rate has the CPUs in use, memory in bytes, processes and threads, and I/O in bytes a second."""

    cpu: float = 0.0
    memory: int = 0
    received: float = 0.0
    sent: float = 0.0
    read: float = 0.0
    written: float = 0.0
    pids: int = 0

    def __add__(self, other: "Rate") -> "Rate":
        return Rate(
            self.cpu + other.cpu,
            self.memory + other.memory,
            self.received + other.received,
            self.sent + other.sent,
            self.read + other.read,
            self.written + other.written,
            self.pids + other.pids,
        )


def rates(before: NodeUsage | None, now: NodeUsage) -> dict[str, Rate]:
    """Return each task's rates between two samples; without an earlier one, only its memory and pids."""
    by_id = {}
    passed = now.at - before.at if before is not None else 0
    for id, task in now.tasks.items():
        old = before.tasks.get(id) if before is not None else None
        if old is None or passed <= 0 or task.cpu < old.cpu:
            by_id[id] = Rate(memory=task.memory, pids=task.pids)
            continue
        by_id[id] = Rate(
            (task.cpu - old.cpu) / passed,
            task.memory,
            max(0, task.received - old.received) * 1e9 / passed,
            max(0, task.sent - old.sent) * 1e9 / passed,
            max(0, task.read - old.read) * 1e9 / passed,
            max(0, task.written - old.written) * 1e9 / passed,
            task.pids,
        )
    return by_id


def request_rates(before: NodeUsage | None, now: NodeUsage) -> dict[str, float]:
    """Return the HTTP requests a second between two samples, for each service that is in both."""
    if before is None or now.at <= before.at:
        return {}
    return {
        id: max(0, asked.requests - before.requests[id].requests) * 1e9 / (now.at - before.at)
        for id, asked in now.requests.items()
        if id in before.requests
    }


def requests_between(before: NodeUsage, now: NodeUsage, service_id: str) -> RequestUsage:
    """Return a service's requests between two samples of a node; none if its proxy has begun anew."""
    old, new = (each.requests.get(service_id, RequestUsage()) for each in (before, now))
    if new.requests < old.requests or new.failed < old.failed:
        return RequestUsage()
    begun, abandoned = max(0, new.begun - old.begun), max(0, new.abandoned - old.abandoned)
    requests, failed = new.requests - old.requests, new.failed - old.failed
    redirected = max(0, min(new.redirected - old.redirected, requests - failed))
    return RequestUsage(requests, failed, begun, abandoned, redirected)


def busy(before: NodeUsage | None, now: NodeUsage) -> float | None:
    """Return how many CPUs the node kept busy between two samples, or None if that is unknown."""
    if before is None or now.at <= before.at or now.cpu < before.cpu:
        return None
    return (now.cpu - before.cpu) / (now.at - before.at)
