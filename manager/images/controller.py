"""This controller restores the second copy of cluster images, and forgets those that nothing needs."""

from collections.abc import Callable
from functools import partial

from cluster.objects import ClusterImage, Node, Service
from cluster.protocol.messages import ImagesChanged, ManagerMessage
from cluster.seams import SECOND, Clock
from manager.audit.records import record_own
from manager.controller.loop import ControlLoop
from manager.images.holders import is_up, settled
from manager.images.needs import outstanding, unneeded
from manager.store import Event, Store, Transaction

ROUND = 5 * SECOND
"""A node with work outstanding is reminded this often."""
COLLECT_EVERY = 600 * SECOND
_MAX_DELETED = 20


class ClusterImages(ControlLoop):
    """The controller only calls on nodes to report; `manager.rpc.images` answers them with their orders."""

    name = "images"
    watches = (ClusterImage, Service, Node)
    works_on = (ClusterImage,)
    deletes_by_age = "unused images"

    def __init__(self, store: Store, clock: Clock, tell: Callable[[str, ManagerMessage], bool]) -> None:
        super().__init__(store, clock)
        self._tell = tell
        self._told: dict[str, tuple[set[str], int]] = {}
        self._collect_at = self._left = 0

    def wanted(self, event: Event) -> bool:
        """Return whether the event can change a decision; none can in a cluster without images."""
        if (
            isinstance(event.old, Node)
            and isinstance(event.new, Node)
            and event.old.status == event.new.status
        ):
            return False
        return isinstance(event.object, ClusterImage) or self.store.view().count(ClusterImage) > 0

    async def reconcile(self) -> int | None:
        """Choose holders, call on the nodes that have work, and delete images: now and then, and when a
        new one has come."""
        view, now = self.store.view(), self.clock.now()
        if not view.count(ClusterImage):
            return None
        nodes = view.by_id(Node)
        stale = self.each(view.all(ClusterImage), lambda image: settled(image, nodes, now) != image)
        await self.store.batch(
            self.retries.guarded((each.id, partial(self._settle, each.id)) for each, _ in stale)
        )
        self._remind()
        if self.clock.monotonic() >= self._collect_at or view.count(ClusterImage) > self._left:
            await self._collect()
        return self.clock.monotonic() + ROUND

    def _settle(self, reference: str, tx: Transaction) -> None:
        image = tx.get(ClusterImage, reference)
        if image is not None and (new := settled(image, tx.by_id(Node), self.clock.now())) != image:
            tx.update(new)

    def _remind(self) -> None:
        view, now = self.store.view(), self.clock.monotonic()
        told, self._told = self._told, {}
        for node_id, work in sorted(outstanding(view).items()):
            node, (known, at) = view.get(Node, node_id), told.get(node_id, (set(), 0))
            if work <= known and now - at < ROUND:
                self._told[node_id] = work, at
            elif node is not None and is_up(node):
                self._tell(node_id, ImagesChanged())
                self._told[node_id] = work, now

    async def _collect(self) -> None:
        """Delete records. A node deletes its copy when its next report is answered."""

        def delete(tx: Transaction) -> bool:
            unused = unneeded(tx, self.clock.now(), self.age_guard)
            self._left = tx.count(ClusterImage) - len(unused[:_MAX_DELETED])
            for image in unused[:_MAX_DELETED]:
                tx.delete(ClusterImage, image.id)
                record_own(tx, image, None, because="no service, task or recent revision names it")
            return len(unused) > _MAX_DELETED

        more = await self.store.update_retrying(delete)
        self._collect_at = self.clock.monotonic() + (0 if more else COLLECT_EVERY)
