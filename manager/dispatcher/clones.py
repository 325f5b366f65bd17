"""Keeps a node's identity with the machine that is connected, when a second one claims it.

Nothing on a disk tells a clone from a machine that moved or was restored. Only two daemons that are alive at
the same time do. So the leader pings the open session, and refuses the newcomer if that answers. The refused
machine remembers it, and keeps reporting, so nothing is stored here.
"""

import logging
from collections.abc import Callable, Mapping

from cluster.protocol.clones import Claim
from cluster.protocol.messages import IdentityTaken, Ping
from cluster.seams import MILLISECOND, SECOND, Clock
from manager.dispatcher.session import Session
from manager.dispatcher.sessions import Sessions

log = logging.getLogger("shoal.dispatcher")

ANSWER_WITHIN = 3 * SECOND
"""A session that leaves a ping unanswered for this long has lost its machine."""
PINGS = 3
"""One answer proves nothing: it may be a last message that was still on its way."""
POLL = 50 * MILLISECOND
REPORTED_FOR = 20 * SECOND
"""A clone is reported for this long after it was last heard."""
MAX_REPORTED = 16
"""At most this many clones of one node are reported."""
SENIORITY = 24 * 3600 * SECOND
"""If nobody has chosen, a moved manager stays only if it has run this much longer than the other one."""


class Clones:
    """This class judges claims, and lists the refused machines, for one term of leadership."""

    def __init__(self, sessions: Sessions, clock: Clock, alive: Callable[[str], None]) -> None:
        """`alive` keeps a node from being marked down while its claim is judged."""
        self._sessions = sessions
        self._clock = clock
        self._alive = alive
        self._began = clock.monotonic()
        self._heard: dict[str, dict[str, int]] = {}

    def give_way(self, node_id: str, claim: Claim) -> None:
        """Refuse this only manager's own machine, if the claim is of one that has replaced it."""
        session = self._sessions.get(node_id)
        if session is None or session.instance == claim.instance:
            return
        led_for = self._clock.monotonic() - self._began
        if (claim.choice, claim.watched_for) > (session.choice, led_for + SENIORITY):
            session.close(IdentityTaken(holder=claim.address, choice=claim.choice))

    async def is_taken(self, node_id: str, claim: Claim) -> bool:
        """Return whether another machine is connected as this node. Its session is closed if it is dead."""
        while (session := self._sessions.get(node_id)) is not None and not session.closing:
            if (session.instance, session.address) == (claim.instance, claim.address):
                break
            if await self._answers(session):
                return True
            session.close()
        return False

    async def _answers(self, session: Session) -> bool:
        for _ in range(PINGS):
            before, deadline = session.messages, self._clock.monotonic() + ANSWER_WITHIN
            session.send(Ping())
            while session.messages == before:
                if session.closing or self._clock.monotonic() >= deadline:
                    return False
                self._alive(session.node_id)
                asleep = self._clock.monotonic()
                await self._clock.sleep(POLL)
                if (slept := self._clock.monotonic() - asleep) > SECOND:  # this process stood still
                    deadline += slept
        return not session.closing

    def note(self, node_id: str, address: str) -> None:
        """Record that a refused machine at this address has the node's identity."""
        heard = self._heard[node_id] = self._recent(node_id)
        if address not in heard:
            if len(heard) >= MAX_REPORTED:
                return
            log.warning("a clone of a node is refused", extra={"node": node_id, "clone": address})
        heard[address] = self._clock.monotonic()

    def forget(self, node_id: str, address: str) -> None:
        """Stop reporting a machine that has become the node."""
        self._heard.get(node_id, {}).pop(address, None)

    def look(self) -> Mapping[str, tuple[str, ...]]:
        """Return the addresses of the refused machines, by node id."""
        self._heard = {id: recent for id in self._heard if (recent := self._recent(id))}
        return {id: tuple(sorted(heard)) for id, heard in self._heard.items()}

    def _recent(self, node_id: str) -> dict[str, int]:
        oldest = self._clock.monotonic() - REPORTED_FOR
        return {address: at for address, at in self._heard.get(node_id, {}).items() if at > oldest}
