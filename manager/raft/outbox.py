"""Sends every message, and adds freshness queries to some; freshness.py uses the answers."""

from cluster.seams import Clock
from manager.raft.delivery import Call, Delivery
from manager.raft.freshness import Freshness
from manager.raft.hooks import Engine
from manager.raft.peers.peer import Peer
from manager.raft.peers.transport import PeerTransport
from manager.raft.peers.wire import Heartbeat, Message, Progress
from manager.raft.reads import ReadIndex
from manager.raft.storage.disk_reserve import DiskReserve


class Outbox:
    """The outbox sends messages to peers, and answers their freshness queries."""

    def __init__(
        self,
        core: Engine,
        clock: Clock,
        transport: PeerTransport,
        delivery: Delivery,
        room: DiskReserve,
        ask_every: int,
    ) -> None:
        """Args: ask_every: the ns between two freshness queries."""
        self._core = core
        self._clock = clock
        self._transport = transport
        self._delivery = delivery
        self._reserve = room
        self._ask_every = ask_every
        self._asked_at = -ask_every
        self.freshness = Freshness(clock)
        self.reads = ReadIndex(clock, self.send)

    def send(self, peer: Peer, message: Message) -> None:
        """Send a message, if the peer is connected."""
        if isinstance(message, Progress):
            message.asked = self.question()
            message.full = self._reserve.full
        self._transport.send(peer, message)

    def question(self) -> int:
        """Return the time (monotonic, ns) if a freshness query is due, else 0."""
        now = self._clock.monotonic()
        if now - self._asked_at < self._ask_every:
            return 0
        self._asked_at = now
        return now

    def note_confirmed(self, index: int | None, asked_at: int) -> None:
        """Record the answer to a freshness query."""
        if index and asked_at:
            self._delivery.put(Call(lambda: self.freshness.confirmed(index, asked_at)))

    def confirm_for(self, peer: Peer, asked: int) -> None:
        """Answer a follower's question as soon as a majority confirms that this node leads."""

        def answer(index: int | None) -> None:
            if index is not None:
                self.send(peer, Heartbeat(self._core.raftCurrentTerm, asked, index))

        self.reads.ask(answer)
