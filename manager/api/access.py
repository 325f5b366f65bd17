"""The API's handlers reach the manager's parts through these protocols."""

from collections.abc import AsyncIterator, Collection, Mapping, Sequence
from typing import NamedTuple, Protocol

from aiohttp import web

from cluster.objects import Cluster
from cluster.protocol.clones import Claim, Verdict
from cluster.protocol.diagnosis import ClusterDiagnosis, DataPath, NodeReport, TraceQuery
from cluster.protocol.messages import LogChunk, LogRequest
from cluster.protocol.registries import RegistryAnswer, RegistryQuestion
from cluster.protocol.usage import Probe
from cluster.seams import Clock, Random
from cluster.telemetry.tracing import Tracer
from manager.ca.authority import Authority
from manager.controller.board import Board
from manager.dispatcher.queries.answers import Heard
from manager.dispatcher.queries.observed import Observed
from manager.overview import Overviews
from manager.store import Store, View
from manager.trends.day import Day


class Managers(NamedTuple):
    """This is Raft's own view of the managers, by node id."""

    leader: str
    members: frozenset[str]
    reachable: frozenset[str]
    known: bool = True
    """Whether the leader said so. Otherwise it is what one manager believes, and it can reach itself only."""


class Read(NamedTuple):
    """A read holds the state as one manager has it, and what is known about its age."""

    view: View
    managers: Managers
    confirmed: bool
    """It has every write that was acknowledged before it was asked for."""
    age: int | None = None
    """Unless confirmed: it had every acknowledged write so many nanoseconds ago, or later; None: unknown."""


class Agents(Protocol):
    """The dispatcher answers what the API asks about the nodes' agents."""

    def has_left(self, node_id: str) -> bool:
        """Return whether the node has taken its leave, though it may not count as down yet; only on the
        leader."""

    async def judge(self, node_id: str, claim: Claim) -> Verdict:
        """Say whether another machine is connected as this node; only on the leader."""

    async def diagnose(self, asker: str = "", *, brief: bool = False) -> ClusterDiagnosis:
        """Return how the nodes are and reach each other; only on the leader. `asker`: a worker that asks of
        its own ways. `brief`: only probe some of these."""

    async def trace(self, node_id: str, query: TraceQuery) -> NodeReport | None:
        """Have a node trace a packet; only on the leader. None: it does not answer."""

    async def access_logs(self, node_ids: Sequence[str], tail: int) -> Mapping[str, NodeReport | None]:
        """Have nodes send the last lines of their access logs; only on the leader."""

    async def vacant(self, paths: Collection[DataPath]) -> frozenset[DataPath]:
        """Ask the nodes which of these paths hold no data; only the leader gets answers."""

    async def host_paths(self, paths: Sequence[str], images: Sequence[str]) -> Mapping[str, NodeReport]:
        """Ask the nodes which of these paths and images they have; only the leader gets answers."""

    async def postgres_data(
        self, paths: Sequence[DataPath], images: Sequence[str]
    ) -> Mapping[str, NodeReport]:
        """Ask the nodes for PostgreSQL's version in these paths and images; only the leader gets answers."""

    async def absent_images(self, names: Sequence[str]) -> frozenset[str]:
        """Return the images that all connected nodes say they lack; only the leader gets answers."""

    async def ask_registries(
        self, node_id: str, questions: Sequence[RegistryQuestion]
    ) -> Sequence[RegistryAnswer]:
        """Have a node ask registries; only on the leader. There are no answers if the node is silent."""

    def answers(self, node_ids: Collection[str], probes: Mapping[str, Probe]) -> Heard:
        """Return the routes' recent answers, and ask for new counts and these probes; only on the leader."""

    def last_used(self) -> Mapping[str, int]:
        """Return when each user made the latest request to any node (Unix time, ns); only on the leader."""

    def observed(self) -> Observed:
        """Return what is known of the nodes besides the state; only on the leader, who asks them for news."""


class Access(Protocol):
    """The API's handlers see the manager through this protocol."""

    node_id: str
    store: Store
    clock: Clock
    rng: Random
    authority: Authority
    tracer: Tracer

    @property
    def agents(self) -> Agents:
        """Return the dispatcher."""

    @property
    def board(self) -> Board:
        """Return the controllers' reasons and failures; the board is empty unless this manager leads."""

    def trends(self) -> Day:
        """Return the last day's usage; a follower has a copy that is some minutes old."""

    def leading(self) -> bool:
        """Return whether this manager leads, as far as it knows."""

    async def confirmed(self) -> View:
        """Return the state, at least as new as any write acknowledged before the call. Raises Unavailable."""

    async def confirmed_read(self) -> Read:
        """Return the confirmed state, with who leads and who can be reached. Raises Unavailable."""

    def own_read(self) -> Read:
        """Return the state as this manager has it, at once."""

    async def forward(self, request: web.Request) -> web.StreamResponse:
        """Forward a request to the leader, and return its response. Raises Unavailable, or SelfLeads."""

    def logs(self, query: LogRequest) -> AsyncIterator[LogChunk]:
        """Stream logs from the agents. Ends with Unavailable when some could not be had, or the leader was
        lost."""

    async def remove_member(self, node_id: str) -> None:
        """Take a manager out of Raft; only on the leader. Raises ShoalError when quorum would be lost."""

    def error(self) -> str:
        """Return why this manager can't do all of its work at present, and what to do; empty when it can."""

    def known_leader(self) -> str:
        """Return the leader's node id as known here, without asking; empty when there is none."""

    def in_touch_since(self) -> int | None:
        """Return since when (monotonic, ns) the leader has worked without a gap, as seen here; else None."""

    def warnings(self) -> list[str]:
        """Return what an operator should know although the cluster works."""

    def no_leader(self) -> str:
        """Return why this manager sees no leader, and what to type."""


class SelfLeads(Exception):
    """This manager was elected while it looked for the leader: it answers itself."""


ACCESS: web.AppKey[Access] = web.AppKey("access", Access)


def cluster_of(view: View) -> Cluster:
    """Return the cluster object; exists on every manager that has joined."""
    cluster = view.cluster()
    assert cluster is not None
    return cluster


OVERVIEWS: web.AppKey[Overviews] = web.AppKey("overviews", Overviews)
