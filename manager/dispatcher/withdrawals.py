"""A stopping task leaves every balancer before it gets its signal.

While a withdrawal is under way the task's new desired state is held back from its own node.
"""

from collections.abc import Iterable

from msgspec.structs import replace

from cluster.objects import Node, Task
from cluster.states import NodeState, TaskState
from manager.dispatcher.dataplane import DataplaneIndex
from manager.dispatcher.rounds import Rounds
from manager.dispatcher.sessions import Sessions
from manager.store import Event, View


class Withdrawals(Rounds):
    """This class tracks the stopping tasks that are still leaving the load balancers."""

    def __init__(self) -> None:
        super().__init__()
        self.held: dict[str, Task] = {}
        """The nodes of these tasks still get this earlier state of them."""

    def begin(self, task: Task, now: int) -> None:
        """Hold a task in the state that its node knows. Call `tell` afterwards."""
        self.start(task.id, now)
        self.held[task.id] = task

    def hold_back(self, task_ids: Iterable[str], view: View, sessions: Sessions, now: int) -> None:
        """Start withdrawing those of the tasks that are to stop and that load balancers still know."""
        for task_id in task_ids:
            task = view.get(Task, task_id)
            if task is None or not task.desired_state.stops or task.status.state.terminal:
                continue
            session = sessions.get(task.node_id)
            if session is not None and session.told.sequence:
                known = session.told.tasks.get(task_id)
            else:  # between two sessions, as after a change of leader: the next must not begin with the stop
                node = view.get(Node, task.node_id)
                present = node is not None and node.status.state != NodeState.DOWN
                begun = task.status.state >= TaskState.STARTING  # another would be started by this
                known = replace(task, desired_state=TaskState.RUNNING) if present and begun else None
            if known is not None and not known.desired_state.stops:
                self.begin(replace(known, status=task.status), now)  # its progress is not sent, so not known

    def inherit(self, view: View, index: DataplaneIndex, now: int) -> None:
        """Restart the withdrawals that the previous leader may not have finished: it is unknown which load
        balancers dropped these tasks. A task that still runs is told to stop once the nodes have applied
        their first assignment in this term."""
        present = {node.id: None for node in view.all(Node) if node.status.state != NodeState.DOWN}
        # One that is starting may be in the balancers already (manager.dispatcher.admissions).
        inherited = {
            task.id: replace(task, desired_state=TaskState.RUNNING)
            for task in view.all(Task)
            if task.desired_state.stops
            and task.status.state in (TaskState.STARTING, TaskState.RUNNING)
            and task.node_id in present
            and any(index.networks_of(task.id))
        }
        self.start_for(inherited, now, present)
        self.held.update(inherited)

    def forget(self, task_id: str) -> None:
        """End a task's withdrawal, and stop holding its earlier state."""
        super().forget(task_id)
        self.held.pop(task_id, None)


def told_to_stop(event: Event) -> bool:
    """Return whether this event changes a task's desired state to stopping."""
    old, new = event.old, event.new
    return (
        isinstance(old, Task)
        and isinstance(new, Task)
        and new.desired_state.stops
        and not old.desired_state.stops
    )
