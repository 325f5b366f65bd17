"""This controller asks the candidates for floating addresses to report. Other nodes never do."""

from collections.abc import Callable

from cluster.objects import Cluster
from cluster.protocol.messages import FloatingWanted, ManagerMessage
from cluster.seams import SECOND, Clock
from manager.controller.loop import ControlLoop
from manager.floating.decide import candidates
from manager.store import Store


class FloatingCandidates(ControlLoop):
    """The controller reminds each silent candidate once a second. Reports are answered in
    `manager.rpc.floating`."""

    name = "floating addresses"
    watches = (Cluster,)

    def __init__(self, store: Store, clock: Clock, tell: Callable[[str, ManagerMessage], bool]) -> None:
        super().__init__(store, clock)
        self._tell = tell

    async def reconcile(self) -> int | None:
        """Remind the candidates, and return when to do it again."""
        now, eligible_nodes = self.clock.monotonic(), candidates(self.store.view())
        for node_id in sorted({node.id for nodes in eligible_nodes.values() for node in nodes}):
            if self.board.floating.fresh(node_id, now, SECOND) is None:
                self._tell(node_id, FloatingWanted())
        return now + SECOND if eligible_nodes else None
