"""Tracks the known managers, and decides which may connect."""

import logging
from collections.abc import Callable

from pysyncobj.transport import Transport as EngineTransport

from cluster.objects.formats import NEWEST_FORMAT
from cluster.seams import SECOND, Clock
from manager.raft.peers.network import MANAGER_ROLE, Identity
from manager.raft.peers.peer import Peer
from manager.raft.peers.wire import Hello, Refused

log = logging.getLogger("shoal.raft.transport")

_LOG_INTERVAL = 30 * SECOND
TOO_OLD = f"manager {{node}} is too old for this cluster: install Shoal {NEWEST_FORMAT.release} on it"
LEFT_BEHIND = (
    "a new cluster was forced on manager {here}, and manager {node} was left behind: it takes no part. "
    'If its node does not become a worker by itself, run "docker swarm leave --force" on it and join again'
)


class Admission(EngineTransport):  # type: ignore[misc]
    """This base class of PeerTransport, which has the connections, decides which peers are admitted."""

    def __init__(self, node_id: str, cluster_id: str, clock: Clock) -> None:
        super().__init__(None, None, [])
        self.lost: Callable[[], bool] = lambda: False
        """The node sets this callback, which returns whether it has heard no leader for long."""
        self.standing: Callable[[], int] = lambda: -1
        """The node sets this callback, which returns its forced-cluster generation; -1 if no member."""
        self.left_behind: Callable[[int, str], None] = lambda generation, reason: None
        """The node sets this callback, for when a forced new cluster of a generation goes on without it."""
        self.admits_older: Callable[[], bool] = lambda: True
        """The engine sets this callback, which returns whether an older version may take part."""
        self.unknown_peers: dict[str, Peer] = {}
        """These unknown managers were admitted provisionally; the node keeps or drops them."""
        self._node_id = node_id
        self._cluster_id = cluster_id
        self._clock = clock
        self._peers: dict[str, Peer] = {}
        self._said: dict[str, tuple[str, int]] = {}

    def readdress(self, node_id: str, address: str) -> None:
        """Dial the member at another address from now on."""
        raise NotImplementedError

    def is_strange(self, node_id: str) -> bool:
        """Return whether a node is none of the managers that this one knows."""
        return node_id not in self._peers

    def objection(self, cluster_id: str, role: str) -> str | None:
        """Return why a certificate with these fields is not that of a manager of this cluster, or None."""
        if cluster_id != self._cluster_id:
            return f"its certificate belongs to cluster {cluster_id or '(none)'}, this is {self._cluster_id}"
        if role != MANAGER_ROLE:
            return f"its certificate has the role {role or '(none)'}, and only {MANAGER_ROLE} may take part"
        return None

    def admit(self, identity: Identity, hello: Hello) -> Peer | Refused:
        """Admit or refuse a manager that says hello.

        Strangers are refused, unless this node is lost: then the members may all have changed while it was
        away, and a manager that it doesn't know may be its leader. Raft is safe with that. Those who were
        left behind by a new cluster that was forced here are refused in any case. A member that comes with
        another address is dialled there from now on: it hears the others before they agree on it.
        """
        problem = self.objection(identity.cluster_id, identity.role)
        if problem is not None:
            return Refused(problem)
        if hello.format < NEWEST_FORMAT and not self.admits_older():
            return Refused(TOO_OLD.format(node=identity.node_id))
        if identity.node_id in self._peers:
            self.readdress(identity.node_id, hello.address)
            return self._peers[identity.node_id]
        generation = self.standing()
        if 0 <= hello.generation < generation:
            # Not even when lost: it may lead those left behind, and its log contradicts the one here.
            return Refused(LEFT_BEHIND.format(here=self._node_id, node=identity.node_id), generation)
        if not self.lost():
            return Refused(f"node {identity.node_id} is not among the managers that this one knows")
        log.warning("no known manager answers; listening to an unknown one", extra={"peer": identity.node_id})
        peer = Peer(identity.node_id, hello.address)
        self.unknown_peers[peer.id] = peer
        self.addNode(peer)
        return peer

    def complain(self, about: str, text: str) -> None:
        """Log a warning, but the same one about the same peer only now and then."""
        now = self._clock.monotonic()
        if len(self._said) > 1000:
            self._said.clear()
        last = self._said.get(about)
        if last is None or last[0] != text or now - last[1] > _LOG_INTERVAL:
            self._said[about] = (text, now)
            log.warning(text, extra={"node": self._node_id})
