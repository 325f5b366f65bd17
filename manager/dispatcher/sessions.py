"""Holds the open sessions, and tracks which agents have updates pending.

A change costs work only for the sessions that it concerns: those of the nodes that run the task or have the
network. Only a change of a node's own record concerns them all.
"""

from collections.abc import Iterable, Iterator, Mapping

from cluster.objects import Task
from cluster.protocol.messages import ManagerMessage
from cluster.seams import MILLISECOND
from manager.dispatcher.dataplane import DataplaneIndex, Delta
from manager.dispatcher.peer_log import PeerLog
from manager.dispatcher.session import Session
from manager.store import View

PAUSE_FOR_EACH = 2 * MILLISECOND
"""After a broadcast of peers, the next non-urgent one waits this long per node, some ten times what telling
one takes. Otherwise a busy leader would miss heartbeats, broadcast each miss, and miss yet more."""


class Sessions(dict[str, Session]):
    """This maps each node id to its one session. Change it only with `add` and `drop`."""

    def __init__(self) -> None:
        super().__init__()
        self._due: dict[str, None] = {}
        """These nodes have an update pending."""
        self.peers_changed = False
        """This is True while a change of peers has yet to be broadcast."""
        self._peers_at = 0
        """The next broadcast of peers is not before this time (monotonic, ns)."""
        self._with: dict[str, dict[str, None]] = {}
        """This maps a network's id to the nodes that were told of it."""

    def add(self, session: Session) -> None:
        """Add a session that began."""
        self[session.node_id] = session

    def drop(self, session: Session) -> None:
        """Remove a session that ended."""
        del self[session.node_id]
        self._due.pop(session.node_id, None)
        self._follow(session.node_id, session.told.uses, frozenset())

    def knowing(self, networks: Iterable[str]) -> Iterator[Session]:
        """Return the sessions that were told of one of these networks."""
        node_ids: dict[str, None] = {}
        for network_id in networks:
            node_ids.update(self._with.get(network_id, {}))
        return (self[node_id] for node_id in node_ids)

    def touch(self, delta: Delta) -> None:
        """Queue a delta for the sessions that it concerns. `delta` is kept, and must not be changed."""
        for session in self.knowing(delta.of_networks()):
            session.touched.append(delta)
            self._due[session.node_id] = None
        self.peers_changed |= delta.peers
        if delta.urgent:
            self._peers_at = 0

    def touch_all(self, log: PeerLog, now: int) -> None:
        """Broadcast changed peers if that is due. Until then, each node gets them with its other updates."""
        if self.peers_changed and now >= self._peers_at:
            self.peers_changed, self._peers_at = False, now + PAUSE_FOR_EACH * len(self)
            self._due.update(dict.fromkeys(self))
            told = (session.told.peers for session in self.values() if session.told.sequence)
            log.forget(min(told, default=log.end))

    def touch_tasks(self, node_ids: Iterable[str]) -> bool:
        """Mark these nodes' tasks as possibly changed; return whether any of the nodes has a session."""
        touched = [node_id for node_id in node_ids if node_id in self]
        for node_id in touched:
            self[node_id].tasks_touched = True
            self._due[node_id] = None
        return bool(touched)

    def broadcast(self, message: ManagerMessage) -> None:
        """Send a message to all sessions."""
        for session in self.values():
            session.send(message)

    def due(self) -> Iterator[Session]:
        """Yield the sessions with pending updates, until there are none. Call `tell` on each in turn."""
        while self._due:
            yield from (self[node_id] for node_id in list(self._due) if node_id in self._due)

    def tell(self, session: Session, view: View, index: DataplaneIndex, held: Mapping[str, Task]) -> None:
        """Send one agent its pending updates. A congested agent gets them later.

        Args: held: the old state of tasks that their nodes should still see (manager.dispatcher.withdrawals).
        """
        self._due.pop(session.node_id, None)
        lacks = session.tasks_touched or session.touched or session.told.peers != index.peer_log.end
        if session.congested or session.closing or not lacks:
            return
        before = session.told.uses
        message = session.told.next(
            view, index, held, Delta.of(session.touched), tasks_touched=session.tasks_touched
        )
        session.touched, session.tasks_touched = [], False
        self._follow(session.node_id, before, session.told.uses)
        if message is not None:
            session.send(message)

    def _follow(self, node_id: str, before: Iterable[str], now: Iterable[str]) -> None:
        """A node has other networks."""
        if before is now:
            return
        for network_id in before:
            nodes = self._with[network_id]
            del nodes[node_id]
            if not nodes:
                del self._with[network_id]
        for network_id in now:
            self._with.setdefault(network_id, {})[node_id] = None
