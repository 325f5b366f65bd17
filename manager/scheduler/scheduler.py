"""The scheduler assigns pending tasks to nodes, and records why a task fits nowhere."""

import asyncio
import logging
import sys
from collections.abc import Callable, Iterable, Sequence
from functools import partial

from msgspec.structs import replace

from cluster.cancellation import cancel_and_wait
from cluster.extensions.sidecar import owner_of
from cluster.objects import (
    Cluster,
    DataClaim,
    DataMove,
    Network,
    Node,
    ReplicatedVolume,
    Service,
    StackRemoval,
    StoreObject,
    Task,
    TaskStatus,
    Volume,
)
from cluster.objects.user import is_kept_apart
from cluster.seams import MILLISECOND, SECOND, Clock
from cluster.states import TaskState
from cluster.values.stack_label import STACK
from manager.controller.loop import AGAIN, ControlLoop, subject_of
from manager.controller.retries import Write
from manager.data.claims import assign
from manager.data.placement import data_rule
from manager.scheduler import filters
from manager.scheduler.decide import Decision, Placement, confirm, decide
from manager.scheduler.preemption import victims
from manager.scheduler.queue import TaskQueue
from manager.scheduler.table import NodeTable
from manager.scheduler.volume_locality import Alike, alike
from manager.sidecars.groups import followers
from manager.store import Event, Store, Transaction, View

log = logging.getLogger("shoal.scheduler")

RETRY_QUIET = 50 * MILLISECOND  # tasks that fitted nowhere are tried again when changes pause for so long,
RETRY_LATEST = SECOND  # or at the latest after this
MAX_AT_ONCE = 200
"""So many tasks are decided about before these decisions are written: while one entry of the log is on its
way to the disks, the next is thought about."""


class Scheduler(ControlLoop):
    """The scheduler runs on the leader. New tasks are placed as soon as they are seen; what arrives while a
    commit is under way goes into the next one. Tasks that fit nowhere stay pending, say why in their status,
    and are tried again when a node changed or a task left one."""

    name = "scheduler"
    watches = (
        *(Task, Node, Service, Network, Volume, ReplicatedVolume, Cluster),
        *(DataClaim, DataMove, StackRemoval),
    )

    def __init__(
        self, store: Store, clock: Clock, decided: Callable[[int, int], None] = lambda *_: None
    ) -> None:
        """`decided` is told how long each round of decisions took, in ns, and how many tasks got a node."""
        super().__init__(store, clock)
        self._decided = decided
        self._table = NodeTable()
        self._fresh = TaskQueue()
        self._waiting = TaskQueue()
        self._writing: asyncio.Future[None]
        self._changed_at: tuple[int, int] | None = (
            None  # first and last change since waiting tasks were tried
        )

    @property
    def table(self) -> NodeTable:
        """Return the node table, which is current while the scheduler runs; empty until it has read the
        nodes."""
        return self._table

    async def session(self) -> None:
        """Run the loop, and own the write that is under way beside it."""
        self._writing = asyncio.ensure_future(self._write((), ()))
        try:
            await super().session()
        finally:
            await cancel_and_wait(self._writing)

    async def start(self, view: View) -> None:
        """Read the nodes, and queue the tasks that wait for one."""
        read = partial(NodeTable.of, view, self.reading)
        self._table = await self.store.turns.compute(read, view.count(Task))
        self._fresh, self._waiting = TaskQueue(self._table.priority), TaskQueue(self._table.priority)
        self._changed_at = None
        self.each(filter(_to_place, view.all(Task)), self._fresh.put)

    async def reconcile(self) -> int | None:
        """Place a batch of tasks. Before the scheduler waits, its decisions are committed."""
        await self._tick()
        if not (self.watch.waiting or self._fresh):
            await self._written()
        if self.watch.waiting or self._fresh:
            return AGAIN
        return self._due() if self._changed_at is not None and self._waiting else None

    def retry(self, subject: str) -> None:
        """Queue the service's tasks that still need a node."""
        self.each(filter(_to_place, self.store.view().tasks_of_service(subject)), self._note_task)

    def _due(self) -> int:
        first, last = self._changed_at or (0, 0)
        return min(first + RETRY_LATEST, last + RETRY_QUIET)

    # --- what happened --------------------------------------------------------------------------------

    def note(self, event: Event) -> None:
        """Update the table and the queues."""
        obj = event.object
        gone = event.new is None
        if isinstance(obj, Task):
            self._note_removed(obj) if gone else self._note_task(obj, event.old)
        elif isinstance(obj, Node) and gone:
            self._table.drop_node(obj.id)
            self._something_changed()  # tasks may have waited for its report
        elif isinstance(obj, Node):
            self._note_node(obj, event.old)
        elif isinstance(obj, Service):
            changed = self._table.drop_service(obj.id) if gone else self._table.put_service(obj)
            if changed or (event.old is not None and obj.spec.task_template.mounts):
                self._something_changed()
        elif isinstance(obj, DataClaim | DataMove | StackRemoval):
            self._something_changed()
        elif isinstance(obj, ReplicatedVolume):
            self._table.note_replicated(obj, gone=gone)
            self._something_changed()
        elif isinstance(obj, Network):
            self._table.drop_network(obj.id) if gone else self._table.put_network(obj)
        elif isinstance(obj, Volume):
            self._table.volumes.drop(obj.id) if gone else self._table.volumes.put(obj)
            self._something_changed()
        elif isinstance(obj, Cluster) and self._table.put_cluster(obj):
            self._something_changed()

    def _note_task(self, task: Task, old: StoreObject | None = None) -> None:
        if old is None and task.status.state is TaskState.NEW and not task.pulls_for:
            return  # it is in no table or queue before the allocator has had it
        if self._table.put_task(task) or (isinstance(old, Task) and old.given_up != task.given_up):
            self._something_changed()
        if self._waiting and _begins(task, old) and self._table.min_running(task):
            self._something_changed()  # its service may have a task to spare now
        if isinstance(old, Task) and not old.status.state.terminal and _failed(task):
            self._table.task_failed(task, self.clock.monotonic())
        if self._waiting and task.status.state.terminal and task.spec.mounts:
            self._something_changed()  # another may write its data now
        if self._waiting and _has_advanced(task, old) and self._is_in_group(task):
            self._something_changed()  # the rest of its task group may be waiting for it
        if not _to_place(task):
            self._fresh.drop(task)
            self._waiting.drop(task)
        elif task in self._waiting:
            self._waiting.put(task)
        else:
            self._fresh.put(task)

    def _note_removed(self, task: Task) -> None:
        self._fresh.drop(task)
        self._waiting.drop(task)
        if self._table.drop_task(task.id):
            self._something_changed()

    def _note_node(self, node: Node, old: StoreObject | None) -> None:
        self._table.put_node(node)
        if old is None:
            for task in self.store.view().tasks_on_node(node.id):
                self._table.put_task(task)
        self._something_changed()

    def _something_changed(self) -> None:
        now = self.clock.monotonic()
        first = self._changed_at[0] if self._changed_at else now
        self._changed_at = (first, now)

    # --- what to do -----------------------------------------------------------------------------------

    async def _tick(self) -> None:
        if self._changed_at is not None and (not self._waiting or self._due() <= self.clock.monotonic()):
            self._changed_at = None
            self._fresh.put(*self._waiting.take(sys.maxsize))
        # Nobody takes what a task of a higher priority waits for.
        self._fresh.put(*self._waiting.take_before(self._fresh))
        tasks = self._fresh.take(MAX_AT_ONCE)
        if not tasks:
            return
        writes: list[Write] = []
        placed: list[Placement] = []
        took = 0
        decisions = self._timed(self._decisions(tasks))
        async for decision, spent in self.store.turns.paced(decisions, self.clock):
            took += spent
            placed += decision.placements
            with self.retries.isolated(_subject(decision)):
                writes += self._writes(decision)
        self._decided(took, len(placed))
        await self._written()
        self._writing = asyncio.ensure_future(self._write(writes, placed))
        await self.clock.sleep(0)

    def _writes(self, decision: Decision) -> list[Write]:
        """Return the writes of a decision, and queue its unplaced tasks."""
        writes = [self._assignment(placement) for placement in decision.placements]
        for task in decision.unplaced:
            self._waiting.put(task)
            if task.status.error != decision.explanation:
                writes.append(self._explanation(task, decision.explanation))
        writes += self._make_room(decision)
        self._log(decision)
        subject = _subject(decision)
        return self.retries.guarded((subject, write) for write in writes)

    async def _written(self) -> None:
        """Wait until the decisions so far are committed. Raises what the store raises."""
        await self._writing

    async def _write(self, writes: Sequence[Write], placed: Sequence[Placement]) -> None:
        await self.store.batch(writes)
        self._place_again(placed)

    def _make_room(self, decision: Decision) -> list[Write]:
        """Have tasks of a lower priority stop for those that fitted nowhere."""
        stopped = victims(self._table, decision.unplaced) if decision.unplaced and decision.refusals else []
        for task in stopped:
            self._table.put_task(replace(task, desired_state=TaskState.SHUTDOWN))
            log.info("a task makes room", extra={"task": task.id, "for": decision.unplaced[0].service_name})
        return [self._eviction(task, decision.unplaced[0]) for task in stopped]

    def _decisions(self, tasks: Sequence[Task]) -> Iterable[Decision]:
        """Decide task groups one after the other, each seeing where the ones before went."""
        groups: dict[tuple[Alike, str], list[Task]] = {}
        now, self._table.view = self.clock.monotonic(), self.store.view()
        for task in tasks:
            if task.node_id:
                yield from self._assumed(task, partial(confirm, self._table, task))
            else:
                with self.retries.isolated(subject_of(task)):
                    has_home = task.files_of or task.image_node or self._table.pulled.nodes(task)
                    alone = task.id if has_home or self._is_in_group(task) else ""
                    groups.setdefault((alike(task, self._table.view), alone), []).append(task)
        for group in groups.values():
            yield from self._assumed(group[0], partial(decide, self._table, group, now))

    def _is_in_group(self, task: Task) -> bool:
        return bool(owner_of(task.service_labels) or followers(self.store.view(), task.service_name))

    def _timed(self, decisions: Iterable[Decision]) -> Iterable[tuple[Decision, int]]:
        """Each with how long it took, in ns."""
        begun = self.clock.monotonic()
        for decision in decisions:
            yield decision, self.clock.monotonic() - begun
            begun = self.clock.monotonic()

    def _assumed(self, task: Task, make: Callable[[], Decision]) -> list[Decision]:
        """Make the decision about a task and those like it, and count its placements; none if that fails."""
        with self.retries.isolated(subject_of(task)):
            decision = make()
            for placement in decision.placements:
                self._table.put_task(_assigned(placement.task, placement, 0))
            return [decision]
        return []

    def _place_again(self, placed: Iterable[Placement]) -> None:
        """Those whose node went away before they were assigned. (Other changes come as events.)"""
        view = self.store.view()
        for placement in placed:
            task = view.get(Task, placement.task.id)
            if task is None or not _to_place(task):
                continue
            if self.retries.backing_off(subject_of(task)):
                self._table.put_task(task)  # its write failed, so it takes no room
            else:
                self._note_task(task)

    def _assignment(self, placement: Placement) -> Write:
        now = self.clock.now()

        def write(transaction: Transaction) -> None:
            task = transaction.get(Task, placement.task.id)
            if task is not None and _to_place(task) and transaction.get(Node, placement.node_id) is not None:
                assign(transaction, _assigned(task, placement, now))

        return write

    def _explanation(self, task: Task, explanation: str) -> Write:
        now = self.clock.now()

        def write(transaction: Transaction) -> None:
            stored = transaction.get(Task, task.id)
            if stored is not None and _to_place(stored):
                status = replace(stored.status, error=explanation, timestamp=now)
                location = data_rule(transaction, stored).location  # its failover delay counts for that node
                data_node = location.node_id if location else stored.data_node
                transaction.update(replace(stored, status=status, data_node=data_node))

        return write

    def _eviction(self, task: Task, successor: Task) -> Write:
        def write(transaction: Transaction) -> None:
            stored = transaction.get(Task, task.id)
            if stored is not None and not stored.desired_state.stops:
                why = _makes_room(transaction, task, successor)
                stopping = replace(
                    stored, desired_state=TaskState.SHUTDOWN, stopped_because=why, evicted=True
                )
                transaction.update(stopping)

        return write

    def _log(self, decision: Decision) -> None:
        if decision.placements:
            log.debug("tasks assigned", extra={"tasks": len(decision.placements)})
        if decision.unplaced:
            log.info(
                "tasks fit on no node",
                extra={
                    "service": decision.unplaced[0].service_name,
                    "tasks": len(decision.unplaced),
                    "refusals": filters.names(decision.refusals),
                },
            )


def _makes_room(view: View, task: Task, successor: Task) -> str:
    """Say why a task is preempted. A team is not told the names of others' services."""
    cluster, stack = view.cluster(), task.service_labels.get(STACK, "")
    if cluster and is_kept_apart(cluster.users, stack, successor.service_labels.get(STACK, "")):
        return "it makes room for another stack's service, which has a higher priority"
    return f"it makes room for service {successor.service_name}, which has a higher priority"


def _subject(decision: Decision) -> str:
    return subject_of(decision.placements[0].task if decision.placements else decision.unplaced[0])


def _to_place(task: Task) -> bool:
    return task.status.state is TaskState.PENDING and not task.held and not task.desired_state.stops


def _begins(task: Task, old: StoreObject | None) -> bool:
    return isinstance(old, Task) and old.status.state < task.status.state is TaskState.RUNNING


def _has_advanced(task: Task, old: StoreObject | None) -> bool:
    now = task.status.state, task.desired_state
    return not isinstance(old, Task) or (old.status.state, old.desired_state) != now


def _failed(task: Task) -> bool:
    return task.status.state in (TaskState.FAILED, TaskState.REJECTED)


def _assigned(task: Task, placement: Placement, now: int) -> Task:
    message = (
        "scheduler confirmed task can run on preassigned node"
        if task.node_id
        else "scheduler assigned task to node"
    )
    return replace(
        task,
        node_id=placement.node_id,
        generic_resources=placement.generic_resources,
        volumes=placement.volumes,
        placed_because=placement.reason,
        status=TaskStatus(state=TaskState.ASSIGNED, timestamp=now, message=message),
    )
