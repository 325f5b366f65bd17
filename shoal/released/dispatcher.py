"""Adapters for the dispatcher."""

from collections.abc import Callable, Iterable

from cluster.objects import Node, NodeDescription, Task
from cluster.protocol.dataplane import PeerRecord
from cluster.protocol.diagnosis import ClusterDiagnosis
from cluster.protocol.messages import Hello
from cluster.protocol.reachability import NodePath, losses
from cluster.seams import Clock, Random, SystemClock
from manager.controller.board import Board
from manager.controller.retries import Retries
from manager.dispatcher.activation import ServiceActivity
from manager.dispatcher.dataplane import DataplaneIndex, Delta
from manager.dispatcher.dispatcher import Dispatcher
from manager.dispatcher.records import peer_record
from manager.dispatcher.rounds import Rounds
from manager.dispatcher.session import Session
from manager.dispatcher.sessions import Sessions
from manager.dispatcher.term import WATCHED, Term
from manager.dispatcher.withdrawals import Withdrawals
from manager.store import Store, View


def hello() -> Hello:
    return Hello(description=NodeDescription())


def retries() -> Retries:
    return Retries(Dispatcher.name, SystemClock(), Board())


def dispatcher(
    self: Dispatcher, store: Store, clock: Clock, rng: Random, leader_address: Callable[[], str]
) -> None:
    """The first release's dispatcher did not have its leadership confirmed."""

    async def confirm() -> None:
        return None

    Dispatcher.__init__(self, store, clock, rng, "", leader_address, confirm=confirm)


def term(self: Term, store: Store, clock: Clock, rng: Random) -> None:
    view, watch = store.watch(*WATCHED)
    Term.__init__(self, store, clock, rng, "", (view, watch, DataplaneIndex(view)), ServiceActivity(clock))


def drained(term: Term) -> None:
    for session in list(term.sessions.values()):
        term.drained(session)


def start(rounds: Rounds, task_id: str, now: int, away: Iterable[str] | None = None) -> None:
    if away is None:
        rounds.start(task_id, now)
    else:
        rounds.start_for([task_id], now, away)


def inherit(withdrawals: Withdrawals, task: Task, node_ids: Iterable[str], now: int) -> None:
    if waiting := tuple(node_ids):
        withdrawals.start_for([task.id], now, waiting)
        withdrawals.held[task.id] = task


def delta(
    self: Delta,
    networks: Iterable[str] = (),
    peers: Iterable[str] = (),
    endpoints: Iterable[tuple[str, str]] = (),
    services: Iterable[tuple[str, str]] = (),
    withdrawn: Iterable[str] = (),
) -> None:
    Delta.__init__(self, set(networks), set(endpoints), set(services), set(withdrawn), peers=bool(peers))


empty = property(lambda delta: not (delta.networks or delta.peers or delta.endpoints or delta.services))


def tell(
    rounds: Rounds,
    sessions: Iterable[Session],
    away: Callable[[], Iterable[str]],
    networks_of: Callable[[str], Iterable[str]],
) -> list[str]:
    indexed = Sessions()
    for session in sessions:
        indexed.add(session)
        indexed._follow(session.node_id, (), session.told.uses)
    return rounds.tell(indexed, away, networks_of)


def lost_ways(found: ClusterDiagnosis) -> frozenset[NodePath]:
    """Return the paths on which no unencrypted probe arrived, although both nodes took part."""
    return losses(found).plain


def peers(view: View) -> dict[str, PeerRecord]:
    """Return the records of all nodes that have an address."""
    return {node.id: record for node in view.all(Node) if (record := peer_record(node)) is not None}
