"""The rotator has nodes renew outdated certificates and trust, until a new root CA is in force."""

import logging
from collections.abc import Callable

from cluster.objects import Cluster, Node, NodeTLSInfo
from cluster.seams import SECOND, Clock, Random
from manager.ca.root import wanted_tls, with_current_tokens
from manager.ca.rotation import finish, update_tokens
from manager.controller.loop import ControlLoop
from manager.store import Event, Store, View

log = logging.getLogger("shoal.ca")

BATCH = 30
"""Nodes that renew at a time, as in SwarmKit: each costs the managers a signature and a new session."""
AGAIN = 10 * SECOND
"""A node that has not renewed after so long is told again, and leaves its place to others meanwhile."""
LOOK_EVERY = SECOND


class Rotator(ControlLoop):
    """The rotator runs on the leader. Knows nothing but the state: another leader goes on where this one
    was."""

    name = "root CA"
    watches = (Node, Cluster)

    def __init__(self, store: Store, clock: Clock, rng: Random, renew: Callable[[str], bool]) -> None:
        """`renew` tells a node to renew its certificate; whether it has a session to be told in."""
        super().__init__(store, clock)
        self._rng = rng
        self._renew = renew
        self._asked: dict[str, int] = {}
        self._target = NodeTLSInfo()

    def wanted(self, event: Event) -> bool:
        """Return whether a node's certificate or trust has changed, or the root CA may have."""
        old, new = event.old, event.new
        return not isinstance(old, Node) or not isinstance(new, Node) or old.tls != new.tls

    async def reconcile(self) -> int | None:
        """Ask a batch of nodes to renew, and look again while some have not."""
        behind = await self._renew_some(self.store.view())
        return self.clock.monotonic() + LOOK_EVERY if behind else None

    async def _renew_some(self, view: View) -> int:
        """Tell those whose turn it is; how many nodes are not as they should be."""
        cluster = view.cluster()
        if cluster is None:
            return 0
        wanted = wanted_tls(cluster)
        behind = [node.id for node in view.all(Node) if node.tls != wanted]
        if not behind and cluster.root_ca.rotation is not None:
            if await self.store.update_retrying(lambda tx: finish(tx, self._rng)):
                log.warning("a new root CA is in force", extra={"nodes": view.count(Node)})
            return 1  # and now the nodes may forget the old one
        root = cluster.root_ca
        if root.rotation is not None and with_current_tokens(root, self.clock.now()) != root:
            await self.store.update_retrying(lambda tx: update_tokens(tx, self.clock.now()))
        if wanted != self._target:  # those who were told had something else to get
            self._target, self._asked = wanted, {}
        now = self.clock.monotonic()
        outdated = set(behind)
        self._asked = {id: at for id, at in self._asked.items() if id in outdated and now - at < AGAIN}
        for node_id in behind:
            if len(self._asked) >= BATCH:
                break
            if node_id not in self._asked and not self.retries.backing_off(node_id):
                with self.retries.isolated(node_id):
                    if self._renew(node_id):
                        self._asked[node_id] = now
        return len(behind)
