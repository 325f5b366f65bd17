"""Nodes report on floating addresses and get leases from the leader (docs/reference/ingress.md)."""

import msgspec

from cluster.objects import FloatingAddress
from cluster.seams import MILLISECOND, SECOND

RENEWAL = 500 * MILLISECOND
"""A node reports at this interval."""
LIFETIME = 3 * SECOND
"""The kernel removes an address this long after its last renewal."""
LEASE = LIFETIME + 500 * MILLISECOND
"""The leader leaves an address with a silent node for this long."""


class Claim(msgspec.Struct, frozen=True, omit_defaults=True):
    """A claim says how one address stands on one node.

    `held`: the kernel has it. `serving`: clients' packets come here, too. `unable`: why the node can't hold
    it. `waiting`: why the node, which was given it, does not serve yet. `output`: the last line of the
    command that failed, which is for admins only.
    """

    held: bool = False
    serving: bool = False
    unable: str = ""
    waiting: str = ""
    output: str = ""


class Report(msgspec.Struct, frozen=True, omit_defaults=True):
    """A node reports its claims by address. `trouble` says why another node would serve clients better.
    `stopping`: the trouble is that its shoald stops, so waiting is of no use."""

    claims: dict[str, Claim] = {}
    trouble: str = ""
    stopping: bool = False


class Lease(msgspec.Struct, frozen=True, omit_defaults=True):
    """A lease tells a candidate of an address. `granted`: the node is to hold it. `lingers`: the node is to
    keep it until its successor's command has succeeded. `standby`: another node could take it."""

    wanted: FloatingAddress
    granted: bool = False
    lingers: bool = False
    standby: bool = False


class Answer(msgspec.Struct, frozen=True, omit_defaults=True):
    """A manager answers a report. Only the leader has `leases`; another one says whether it knows a leader.
    `soon`: an address is about to move, so the node is to report again without the usual pause."""

    leases: tuple[Lease, ...] | None = None
    leaderless: bool = False
    soon: bool = False


class Heard(msgspec.Struct, frozen=True):
    """The leader got a node's latest report `at` this time, and its latest with trouble at `troubled`."""

    report: Report
    at: int
    troubled: int | None = None


class Reports:
    """The leader keeps the nodes' reports, by node id, for one term. Times are monotonic."""

    def __init__(self) -> None:
        self.nodes: dict[str, Heard] = {}
        self._since = 0
        self._latest: int | None = None
        self._settings: dict[str, object] = {}
        self._changed: dict[str, int] = {}

    def note(self, subject: str, settings: object, now: int, *, at_first: object) -> None:
        """Record the settings of a node or an address. `at_first` stands for those before this term."""
        if self._settings.get(subject, at_first) != settings:
            self._changed[subject] = now
        self._settings[subject] = settings

    def changed(self, subject: str, now: int, within: int) -> bool:
        """Return whether the settings of a node or an address have changed `within` this time."""
        return subject in self._changed and now - self._changed[subject] <= within

    def take(self, node_id: str, report: Report, now: int) -> None:
        """Record a report. After a time without any, this leader may have been the one that was away, so
        that every holder gets a whole lease from now."""
        if self._latest is None or now - self._latest > LIFETIME - RENEWAL:
            self._since = now
        self._latest = now
        before = self.nodes.get(node_id)
        troubled = before.troubled if before else None
        self.nodes[node_id] = Heard(report, now, now if report.trouble else troubled)

    def away_until(self, moment: int) -> None:
        """Give every holder a whole lease from this time: before it, holders may have renewed their own."""
        self._since = max(self._since, moment)

    def silence(self, node_id: str, now: int) -> int:
        """Return for how long a node has certainly not had a lease renewed."""
        heard = self.nodes.get(node_id)
        return now - max(self._since, heard.at if heard else self._since)

    def fresh(self, node_id: str, now: int, within: int = LEASE) -> Heard | None:
        """Return a node's latest report, unless it is older than `within`."""
        heard = self.nodes.get(node_id)
        return heard if heard is not None and now - heard.at <= within else None

    def claim(self, node_id: str, address: str, now: int) -> Claim | None:
        """Return what a node says of an address in a fresh report."""
        heard = self.fresh(node_id, now)
        return heard.report.claims.get(address) if heard else None
