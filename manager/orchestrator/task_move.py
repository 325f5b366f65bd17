"""A task moves to another node in two steps: a new task starts there, and then the old one stops.

The new task names the one whose place it takes (`Task.moves`), so that a new leader goes on with the move.
"""

from collections.abc import Collection, Iterable
from dataclasses import dataclass

from msgspec.structs import replace

from cluster.extensions.live_migration import moves_live
from cluster.objects import Service, Task
from cluster.seams import SECOND
from cluster.states import TaskState
from cluster.volumes.replicated import follows
from manager.controller.plan import Change, Plan
from manager.failover.data_node import moved_from
from manager.orchestrator.plan import Desire
from manager.orchestrator.snapshot import ServiceSnapshot, Slot, TaskFactory, group, misplaced
from manager.store import Transaction

SETTLES_WITHIN = SECOND
"""An old task goes when the one that started first has run this long: a broken one ends sooner."""
PLACED_WITHIN = 10 * SECOND
"""A new task that has no node by then waits for room that others took."""
TRIES_AGAIN = 15 * SECOND
"""After a move that could not copy the volumes."""


@dataclass(frozen=True)
class Move(Change):
    """This change creates the task that takes another's place."""

    task: Task
    service: Service

    @classmethod
    def of(cls, old: Task, service: Service, factory: TaskFactory, now: int, reason: str) -> "Move":
        """Return a new task for the place of a running one. If its volumes follow it, it is only made ready:
        that copies their content."""
        because, waits = f"it takes the place of task {old.id}: {reason}", follows(service.spec)
        new = factory.new_task(service, now, slot=old.slot, wait=waits, because=because)
        return cls(moved_from(old, replace(new, moves=old.id), service.spec), service)

    def overtaken(self, tx: Transaction) -> bool:
        """Return whether the service changed, or the old task does not run any more."""
        service, old = tx.get(Service, self.service.id), tx.get(Task, self.task.moves)
        return (
            service is None
            or service.version != self.service.version
            or old is None
            or old.status.state != TaskState.RUNNING
            or old.desired_state.stops
        )

    def apply(self, tx: Transaction) -> None:
        """Create the new task."""
        tx.create(self.task)

    def __str__(self) -> str:
        return f"move task {self.task.moves} of slot {self.task.slot}"


def newcomer(slot: Slot) -> Task | None:
    """Return the task that takes another's place while both should run."""
    wanted = {task.id for task in slot.runnable}
    return next((task for task in slot.runnable if task.moves in wanted), None)


def moves_under_way(tasks: Iterable[Task]) -> list[Task]:
    """Return the new tasks of a service's moves that have not come to an end."""
    slots = group(tasks, lambda task: (task.slot, "")).values()
    return [new for slot in slots if (new := newcomer(slot)) is not None]


def begin(snapshot: ServiceSnapshot, slot: Slot, old: Task, reason: str) -> Plan:
    """Start a new task elsewhere before the old one stops."""
    plan, again = Plan(), _tried_at(slot, old) + TRIES_AGAIN
    if follows(snapshot.service.spec) and again > snapshot.now:
        plan.wake(again, TRIES_AGAIN)
        plan.notes[slot.name] = f"task {old.id} stays where it is for now: its volumes could not be copied"
        return plan
    move = Move.of(old, snapshot.service, snapshot.factory, snapshot.now, reason)
    plan.do(move)
    plan.notes[slot.name] = f"task {old.id} stops once task {move.task.id} runs elsewhere: {reason}"
    return plan


def _tried_at(slot: Slot, old: Task) -> int:
    """When the last try to move the task ended, in ns; 0: there was none."""
    return max((task.updated_at for task in slot.tasks if task.moves == old.id), default=0)


def turned_away(task: Task) -> str:
    """Return why a new task can't go to the node that was chosen for it, or "". With the old task gone, its
    slot must not wait for that node."""
    refused = task.moves and task.node_id and task.status.state is TaskState.PENDING and task.status.error
    return f"the node that it was to move to does not take it: {task.status.error}" if refused else ""


def follow(snapshot: ServiceSnapshot, slot: Slot, kept: Collection[str] = ()) -> Plan | None:
    """Plan the next step of a move. None: there is none in this slot, or its old task ended by itself or must
    go: then the new one is a task as any other. `kept`: the tasks that must go, but run on until others have
    taken their places."""
    new = newcomer(slot)
    if new is None:
        return None
    old = next(task for task in slot.runnable if task.id == new.moves)
    if old.status.state.terminal or (old.id not in kept and misplaced(snapshot, old)):
        return None
    plan, now = Plan(), snapshot.now
    if (along := snapshot.carried.get(old.id)) is not None:
        if not along.runs_on:
            plan.do(Desire(new, TaskState.SHUTDOWN, f"task {old.id} stays where it is: {along.status}"))
        plan.notes[slot.name] = f"task {old.id} runs on; {along.status}"
    elif new.status.state.terminal or (lost := misplaced(snapshot, new)):
        why = new.status.error or new.status.state.word if new.status.state.terminal else lost
        plan.do(Desire(new, TaskState.SHUTDOWN, f"task {old.id} stays where it is: {why}"))
        plan.notes[slot.name] = f"task {old.id} stays where it is: task {new.id} could not take its place"
    elif new.status.state < TaskState.RUNNING and snapshot.dirty(new) and not snapshot.dirty(old):
        plan.do(Desire(new, TaskState.SHUTDOWN, "the service was rolled back"))
        plan.notes[slot.name] = f"task {new.id} stops: its revision was rolled back"
    elif new.status.state < TaskState.ASSIGNED and now - new.created_at >= PLACED_WITHIN:
        plan.do(Desire(new, TaskState.SHUTDOWN, f"task {old.id} stays where it is: no node has room"))
        plan.notes[slot.name] = f"task {old.id} stays where it is: no node has room"
    elif new.desired_state < TaskState.RUNNING and new.status.state >= TaskState.READY:
        plan.do(Desire(old, TaskState.SHUTDOWN, f"task {new.id} has a copy of its volumes on another node"))
        plan.notes[slot.name] = f"task {old.id} stops: task {new.id} takes over its volumes"
    elif new.status.state < TaskState.RUNNING:
        if new.status.state < TaskState.ASSIGNED:
            plan.wake(new.created_at + PLACED_WITHIN, PLACED_WITHIN)
        plan.notes[slot.name] = f"task {old.id} stops once task {new.id} runs, which takes its place"
    elif new.running_at + SETTLES_WITHIN > now and not moves_live(new.service_labels):
        plan.wake(new.running_at + SETTLES_WITHIN, SETTLES_WITHIN)
        plan.notes[slot.name] = f"task {old.id} stops once task {new.id} has run for a second"
    else:
        plan.do(Desire(old, TaskState.SHUTDOWN, f"task {new.id} has taken its place on another node"))
        plan.notes[slot.name] = f"task {old.id} stops: task {new.id} has taken its place"
    return plan
