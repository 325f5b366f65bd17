"""The failover controller ends the wait for tasks whose node is down."""

from collections.abc import Callable
from functools import partial

from cluster.objects import Node, ReplicatedVolume, Service, Task
from cluster.seams import Clock
from cluster.states import NodeState
from manager.controller.base import Controller
from manager.controller.events import node_matters
from manager.controller.plan import Plan
from manager.failover.awaited import awaited
from manager.orchestrator.give_up import give_up
from manager.scheduler.table import NodeTable
from manager.store import Event, Store, View

_ALL = "nodes"


class TaskFailover(Controller):
    """The controller writes `Task.given_up`. While no node is down, it does nothing."""

    name = "failover"
    watches = (Node, Service, Task, ReplicatedVolume)

    def __init__(self, store: Store, clock: Clock, table: Callable[[], NodeTable]) -> None:
        """Args: table: the scheduler's, which follows the store."""
        super().__init__(store, clock)
        self._table = table
        self._down: set[str] = set()
        self._unplaced: set[str] = set()
        """The services that may have a task without a node that knows where its data is."""

    def subjects(self, view: View) -> set[str]:
        """Take note of the state that the watch begins with."""
        self._down = {node.id for node in view.all(Node) if _is_down(node)}
        self._unplaced = {task.service_id for task in view.all(Task) if _seeks_data(task)}
        return {_ALL}

    def touched(self, view: View, event: Event) -> set[str]:
        """Note nodes that go down and tasks that seek their data; return those whose wait may change."""
        match event.object:
            case Node() as node:
                if _is_down(node):
                    self._down.add(node.id)
                matters = node.id in self._down or (bool(self._down) and node_matters(event))
            case Task() as task:
                if _seeks_data(task):
                    self._unplaced.add(task.service_id)
                matters = task.node_id in self._down or task.data_node in self._down
                matters = matters or (bool(self._down) and bool(task.moves or task.data_node))
                return {task.service_id} if matters and task.service_id else set()
            case Service() as service:
                return {service.id} if self._down else set()
            case _:
                matters = bool(self._down)
        return {_ALL} if matters else set()

    def decide(self, view: View, subject: str) -> Plan:
        """Decide about one service; for all nodes, queue the services whose tasks wait for one that is
        down."""
        now = self.now(subject)
        downtimes = self._downtimes(view, now)
        if subject != _ALL:
            service = view.get(Service, subject)
            return give_up(view, service, downtimes, self._table(), now) if service is not None else Plan()
        self._unplaced = {id for id in self._unplaced if any(map(_seeks_data, view.tasks_of_service(id)))}
        on_nodes = (task for node_id in downtimes for task in view.tasks_on_node(node_id))
        self.queue(
            {task.service_id for task, _ in self.each(on_nodes, partial(awaited, view))} | self._unplaced
        )
        return Plan()

    def _downtimes(self, view: View, now: int) -> dict[str, int]:
        downtimes = {}
        for node_id in sorted(self._down):
            node = view.get(Node, node_id)
            downtime = self.board.downtime.of(node_id, node, now)
            if node is None or downtime is None:
                self._down.discard(node_id)
            else:
                downtimes[node_id] = downtime
        return downtimes

    def now(self, subject: str) -> int:
        """Return the monotonic clock: no wait here depends on the time of day."""
        return self.clock.monotonic()


def _is_down(node: Node) -> bool:
    return node.status.state is NodeState.DOWN


def _seeks_data(task: Task) -> bool:
    return bool(task.data_node) and not task.node_id and not task.desired_state.stops
