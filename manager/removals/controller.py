"""The remover takes each stack's removal further, and reminds the nodes of their part."""

from collections.abc import Callable

from cluster.objects import (
    ClusterImage,
    Config,
    Deployment,
    Network,
    Node,
    Secret,
    Service,
    StackRemoval,
    StoreObject,
    Task,
)
from cluster.objects.deployment import RemovalPhase
from cluster.protocol.messages import ManagerMessage, VolumesChanged
from cluster.seams import SECOND, Clock, Random
from manager.controller.base import Controller
from manager.controller.plan import Plan
from manager.removals.nodes import orders
from manager.removals.steps import decide
from manager.replicated_volumes.nodes import reached
from manager.store import Event, Store, View
from manager.store.tables import stack_of

REMIND = 5 * SECOND
"""A node that is up hears so often that it has something to delete."""


class Remover(Controller):
    """This controller decides about one stack at a time."""

    name = "removals"
    watches = (StackRemoval, Service, Task, Node, Secret, Config, Network, Deployment, ClusterImage)
    works_on = (StackRemoval,)

    def __init__(
        self, store: Store, clock: Clock, rng: Random, tell: Callable[[str, ManagerMessage], bool]
    ) -> None:
        """tell: sends a node a message, if it is connected."""
        super().__init__(store, clock)
        self._rng, self._tell = rng, tell
        self._told: dict[str, tuple[int, int]] = {}
        """The nodes were last told of each stack's removal, known by its index, at this monotonic time."""

    def subjects(self, view: View) -> set[str]:
        """Return the stacks that have a removal."""
        return {each.id for each in view.all(StackRemoval)}

    def touched(self, view: View, event: Event) -> set[str]:
        """Return the stack of a changed object while it is being removed, and those that wait for a node."""
        obj: StoreObject = event.object
        if isinstance(obj, StackRemoval):
            return {obj.id}
        if not view.count(StackRemoval):
            return set()
        if isinstance(obj, Node):
            return {
                each.id
                for each in view.all(StackRemoval)
                if obj.id in each.nodes or each.phase is not RemovalPhase.ENDED
            }
        removal = view.get(StackRemoval, stack_of(obj))
        if removal is None or (removal.phase is RemovalPhase.ENDED and event.new is not None):
            return set()
        return {removal.id}

    def size(self, view: View, subject: str) -> int:
        """Return how many objects a removal may look at."""
        removal = view.get(StackRemoval, subject)
        if removal is None or removal.phase is RemovalPhase.ENDED:
            return len(removal.nodes) if removal else 0
        return view.effort

    def decide(self, view: View, subject: str) -> Plan:
        """Take a removal further."""
        now, removal = self.now(subject), view.get(StackRemoval, subject)
        plan = decide(view, subject, now, self._rng)
        up = [id for id in removal.nodes if reached(view.by_id(Node), id)] if removal else []
        if removal is None or not up:
            self._told.pop(subject, None)
            return plan
        index, at = self._told.get(subject, (-1, 0))
        if index != removal.index or self.clock.monotonic() - at >= REMIND:
            for node_id in (id for id in up if subject in orders(view, id)):
                self._tell(node_id, VolumesChanged())
                self._told[subject] = removal.index, self.clock.monotonic()
        plan.wake(now + REMIND, REMIND)
        return plan
