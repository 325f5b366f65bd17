"""Checks whether other nodes can still connect to the machines of nodes that are down."""

from collections.abc import Mapping

from cluster.defaults import CLUSTER_PORT
from cluster.objects import Node
from cluster.protocol.messages import ManagerAddress
from cluster.seams import SECOND, Clock
from cluster.states import NodeState
from manager.dispatcher.queries.diagnoses import Diagnoses
from manager.dispatcher.queries.on_demand import PolledValue
from manager.dispatcher.session import Session
from manager.store import View

EVERY = 10 * SECOND
MAX_WITNESSES = 5
MAX_LOST = 20

Reached = Mapping[str, str]
"""This maps the id of each node that tried to connect to its error, or to "" for success."""


class DownNodes:
    """This class caches what other nodes last reported of each node that is down."""

    def __init__(self, diagnoses: Diagnoses, clock: Clock) -> None:
        self._diagnoses = diagnoses
        self._looking: PolledValue[Mapping[str, Reached]] = PolledValue(clock, EVERY, {})

    def look(self, view: View, sessions: Mapping[str, Session]) -> Mapping[str, Reached]:
        """Return the cached results by the down node's id, and request new ones for a later call."""
        lost = {node.id: node for node in view.all(Node) if node.status.state is NodeState.DOWN}
        if not lost:
            return {}
        places = [ManagerAddress(id, _port(node)) for id, node in lost.items()][:MAX_LOST]
        witnesses = list(sessions.values())[:MAX_WITNESSES]
        more = any(place.node_id not in self._looking.answer for place in places)
        known = self._looking.look(lambda: self._ask(witnesses, places), anew=more)
        return {id: reached for id, reached in known.items() if id in lost}

    def close(self) -> None:
        """Cancel the running check, as this manager no longer leads."""
        self._looking.close()

    async def _ask(self, witnesses: list[Session], places: list[ManagerAddress]) -> Mapping[str, Reached]:
        reached = await self._diagnoses.connect(witnesses, places)
        return {
            place.node_id: {id: said[place.node_id] for id, said in reached.items() if place.node_id in said}
            for place in places
        }


def _port(node: Node) -> str:
    """Where its machine answers, be it only that nobody listens there."""
    if node.manager_status is not None and node.manager_status.address:
        return node.manager_status.address
    host = node.status.address
    return f"[{host}]:{CLUSTER_PORT}" if ":" in host else f"{host}:{CLUSTER_PORT}"
