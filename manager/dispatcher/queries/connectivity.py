"""Detects packet loss between nodes that each have a session."""

from collections.abc import Mapping

from cluster.protocol.reachability import Losses, losses
from cluster.seams import SECOND, Clock
from manager.dispatcher.queries.diagnoses import Diagnoses
from manager.dispatcher.queries.on_demand import PolledValue
from manager.dispatcher.session import Session
from manager.store import Store

EVERY = 30 * SECOND


class Paths:
    """This class has the nodes probe the paths between each other."""

    def __init__(self, diagnoses: Diagnoses, clock: Clock) -> None:
        self._diagnoses = diagnoses
        self._looking: PolledValue[Losses | None] = PolledValue(clock, EVERY, None)

    def look(self, store: Store, sessions: Mapping[str, Session]) -> Losses:
        """Return the paths that are known to lose packets, and start a probe for a later call."""
        if len(sessions) < 2:
            return Losses()
        return self._looking.look(lambda: self._ask(store, sessions)) or Losses()

    def close(self) -> None:
        """Cancel the running probe, as this manager no longer leads."""
        self._looking.close()

    async def _ask(self, store: Store, sessions: Mapping[str, Session]) -> Losses:
        """Twice, if some are lost: a packet may be, and a handshake may have to be repeated."""
        lost = losses(await self._diagnoses.exchange(store, sessions))
        return lost.also_in(losses(await self._diagnoses.exchange(store, sessions))) if any(lost) else lost
