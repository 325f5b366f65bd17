"""Rebalancing finds the task of a service that would be better off on another node. The scheduler says where
one more would go."""

from collections import Counter
from collections.abc import Iterable, Iterator, Sequence
from contextlib import nullcontext

from cluster.objects import Node, Service, Task
from cluster.states import NodeState, TaskState
from manager.constraint.expression import attribute
from manager.controller.loop import Reading
from manager.data.upgrades import awaited_upgrade
from manager.orchestrator.restart import ENDED_BY_ITSELF
from manager.orchestrator.snapshot import group, update_paused
from manager.orchestrator.task_move import moves_under_way
from manager.scheduler.decide import decide, spread_keys
from manager.scheduler.nodes import NodeInfo
from manager.scheduler.table import NodeTable
from manager.store import View
from manager.task_versions import dirty

UNEVEN = 5
"""A node gives a task to another one if it has at least two more, and more than a fifth of its own."""


def moves(
    services: Sequence[Service], view: View, table: NodeTable, now: int, reading: Reading = nullcontext
) -> Iterator[tuple[Service, Task, str] | None]:
    """Yield for each service the task that moves now and where it goes, or None.

    A service, and a node, takes part in one move at a time: what is even afterwards stays so.
    """
    under_way = [new for each in services for new in moves_under_way(view.tasks_of_service(each.id))]
    busy = {new.node_id for new in under_way}
    busy |= {old.node_id for new in under_way if (old := view.get(Task, new.moves)) is not None}
    for service in services:
        tasks = view.tasks_of_service(service.id)
        move = None
        with reading(service):
            stays = view.claims_of(service.spec.name) or moving(view, tasks)
            move = None if stays else better_off(service, tasks, table, now)
        if move is None or busy & {move[0].node_id, move[1]} or awaited_upgrade(view, move[0]):
            yield None
            continue
        busy |= {move[0].node_id, move[1]}
        yield service, *move


def unsettled(view: View, service: Service) -> bool:
    """Return whether a service is amid a move, or a node starts a task of it: only one that runs can move."""
    tasks = view.tasks_of_service(service.id)
    states = (task.status.state for task in tasks if not task.desired_state.stops)
    return any(TaskState.ASSIGNED <= state < TaskState.RUNNING for state in states) or moving(view, tasks)


def moving(view: View, tasks: Sequence[Task]) -> bool:
    """Return whether a service with these tasks is amid a move: it lasts until the old task has stopped."""
    replaced = {task.moves for task in tasks}
    stopping = (task for task in tasks if task.id in replaced and task.desired_state.stops)
    nodes = (view.get(Node, task.node_id) for task in stopping if not task.status.state.terminal)
    return bool(moves_under_way(tasks)) or any(node and node.status.state != NodeState.DOWN for node in nodes)


def better_off(
    service: Service, tasks: Sequence[Task], table: NodeTable, now: int
) -> tuple[Task, str] | None:
    """Return the task to move, and the node where it would go; None: all are well where they are.

    None while the service is updated. When a new task failed and the old one stayed,
    nothing is moved until the service is updated. `now`: monotonic, in ns.
    """
    if update_paused(service) or service.updating:
        return None
    slots = group(tasks, lambda task: (task.slot, "")).values()
    wanted = {task.id: task for slot in slots for task in slot.runnable}
    if any(task.moves in wanted and task.status.state in ENDED_BY_ITSELF for task in tasks):
        return None
    running = [slot.runnable[0] for slot in slots if len(slot.runnable) == 1 and slot.running]
    placed = [(task, info) for task in running if (info := table.get(task.node_id)) is not None]
    if not placed or any(dirty(service, task, info.node) for task, info in placed):
        return None
    decision = decide(table, running[:1], now)
    target = table.get(decision.placements[0].node_id) if decision.placements else None
    if target is None:
        return None
    nodes = [info for task in wanted.values() if (info := table.get(task.node_id)) is not None]
    spread = _Spread(spread_keys(running[0]), nodes)
    for task, info in sorted(placed, key=lambda each: spread.crowded(each[1]), reverse=True):
        if spread.gains(info, target):
            return task, target.node.id
    return None


class _Spread:
    """How a service's tasks are spread: over the values of its preferences, and then over nodes."""

    def __init__(self, keys: Sequence[str], nodes: Iterable[NodeInfo]) -> None:
        """Args: nodes: one for each task."""
        self._keys = keys
        self._tasks = Counter(place for node in nodes for place in self._places(node))

    def _places(self, info: NodeInfo) -> list[tuple[str, ...]]:
        """The branches that lead to the node, and the node, from the widest."""
        path = (*(attribute(info.node, key) or "" for key in self._keys), info.node.id)
        return [path[:length] for length in range(1, len(path) + 1)]

    def crowded(self, info: NodeInfo) -> tuple[int, ...]:
        """The greater, the sooner a task leaves the node."""
        return (*(self._tasks[place] for place in self._places(info)), info.active)

    def gains(self, source: NodeInfo, target: NodeInfo) -> bool:
        """Whether one task less here and one more there is more even than before. Never true both ways."""
        for left, entered in zip(self._places(source), self._places(target), strict=True):
            if left == entered:
                continue
            more = self._tasks[left] - self._tasks[entered]
            if more != 1 or len(left) <= len(self._keys):
                return more > 1
        more = source.active - target.active
        return more > max(1, source.active // UNEVEN)
