"""A task that is ready is in every balancer before it counts as running.

Its node reports that it runs; that is held back until each node that has one of its networks has put it into
its balancer (manager.dispatcher.rounds). So whatever waits for a task to run (an update that takes an old one
away, `docker service ps`) finds one that is reached from everywhere. The node's report is acknowledged
meanwhile: should this leader fail, the next one's first assignment shows the task as not yet running, and the
node reports it again.
"""

from collections.abc import Iterable

from cluster.objects import Task
from cluster.protocol.messages import TaskStatusUpdate
from cluster.states import TaskState
from manager.dispatcher.rounds import Rounds
from manager.dispatcher.session import Session


class Admissions(Rounds):
    """This class holds the pending admissions, each with the status report that waits for it."""

    def __init__(self) -> None:
        super().__init__()
        self._reports: dict[str, tuple[Session, TaskStatusUpdate]] = {}

    def hold(self, session: Session, update: TaskStatusUpdate, now: int) -> None:
        """Hold a report until the task is in the load balancers; a newer report of a pending task replaces
        it. Call `tell` afterwards."""
        if update.task_id not in self._reports:
            self.start(update.task_id, now)
        self._reports[update.task_id] = (session, update)

    def drop(self, task_id: str) -> bool:
        """Drop a task's held report, as a newer one supersedes it. Return whether one was held."""
        self.forget(task_id)
        return self._reports.pop(task_id, None) is not None

    def take(self, task_ids: Iterable[str]) -> Iterable[tuple[Session, list[TaskStatusUpdate]]]:
        """Remove and return the reports of released tasks, grouped by the session that sent them."""
        released: dict[str, tuple[Session, list[TaskStatusUpdate]]] = {}
        for task_id in task_ids:
            session, update = self._reports.pop(task_id)
            released.setdefault(session.id, (session, []))[1].append(update)
        return released.values()


def awaits(task: Task | None, update: TaskStatusUpdate) -> bool:
    """Return whether this is the first report that a task is running, and the task should keep running."""
    return (
        task is not None
        and update.status.state == TaskState.RUNNING
        and task.status.state < TaskState.RUNNING
        and not task.desired_state.stops
    )
