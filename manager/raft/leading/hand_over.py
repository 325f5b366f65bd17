"""Transfers leadership to another member."""

from pysyncobj import FAIL_REASON

from cluster.errors import InvalidArgument
from cluster.seams import MILLISECOND, SECOND, Clock, Random
from manager.raft.alarm import Kick
from manager.raft.delivery import Delivery, Waiter
from manager.raft.errors import NotLeader
from manager.raft.hooks import Engine
from manager.raft.peers.peer import Peer

HAND_OVER = 2 * SECOND
"""New proposals wait this long at most while leadership is handed over."""
HAND_OVER_TRIES = 3


class HandOver:
    """This class runs the current leadership transfer, if any."""

    def __init__(self, core: Engine, delivery: Delivery, clock: Clock, random: Random, kick: Kick) -> None:
        self._core = core
        self._delivery = delivery
        self._clock = clock
        self._random = random
        self._kick = kick
        self._target: Peer | None = None
        self._deadline = 0
        self._sent = 0
        self.under_way = False

    def ask(self, to: str | None, waiter: Waiter) -> None:
        """Begin to hand over to that member, or to the one furthest ahead; proposals wait meanwhile."""
        voters = self._core.voters()
        target = next((peer for peer in voters if peer.id == to), None)
        if not self._core.leads():
            self._delivery.answer(waiter, NotLeader(self._core.leader_id()))
        elif (to is not None and target is None) or not voters:
            problem = f"there is no other manager {to or ''} to hand leadership to"
            self._delivery.answer(waiter, InvalidArgument(problem))
        else:
            self.begin(target)
            self._delivery.answer(waiter, None)
            self._kick()

    def begin(self, target: Peer | None) -> None:
        """Start the transfer with the next step. `target` None means the member furthest ahead."""
        self.under_way, self._target = True, target
        self._deadline = self._clock.monotonic() + HAND_OVER
        self._sent = 0

    def end(self) -> None:
        """End the transfer, whether it succeeded or not."""
        self.under_way = False

    def advance(self) -> None:
        """Tell the target to take over, as soon as it has the whole log; give up in time."""
        if not self.under_way:
            return
        now = self._clock.monotonic()
        if now > self._deadline:
            self.end()
            self._kick()
        elif now - self._sent > 100 * MILLISECOND:

            def told(result: object, reason: int) -> None:
                if reason == FAIL_REASON.SUCCESS:
                    self._sent = now

            self._core.transferLeadership(self._target or self.candidate(), told)

    def candidate(self) -> Peer | None:
        """Return the connected voter that is furthest ahead; ties are broken at random."""
        core = self._core
        connected = sorted(core.voters() & core.connected(), key=lambda peer: peer.id)
        ahead = {peer: core.match_index().get(peer, 0) for peer in connected}
        best = [peer for peer in connected if ahead[peer] == max(ahead.values())]
        return best[self._random.randrange(len(best))] if best else None
