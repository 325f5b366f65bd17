"""A task that must leave its node may stay for its data's sake, or for lack of a successor. Pure."""

from collections.abc import Iterator, Sequence
from typing import NamedTuple

from cluster.objects import Node, Service, Task
from cluster.states import TaskState
from manager.data.moving import moves_of
from manager.data.upgrades import awaited_upgrade
from manager.explain.formatting import host, place
from manager.orchestrator.snapshot import age, misplaced_on
from manager.store import View


class Stay(NamedTuple):
    """A task stays for this reason. `rejected` is its latest successor that could not be prepared."""

    why: str
    advice: str = ""
    rejected: Task | None = None


def stays(view: View, service: Service, wanted: Sequence[Task]) -> Iterator[Stay]:
    """Yield why wanted tasks are still on nodes that they must leave, unless a move of data says so."""
    relieved = {task.relieves for task in wanted}
    for task in wanted:
        if not (cause := misplaced_on(view.get(Node, task.node_id), task)):
            continue
        if upgrade := awaited_upgrade(view, task):
            if not any(move.phase.under_way for move in moves_of(view, service)):
                yield Stay(f"{cause}, but Shoal waits for {upgrade}")
        elif task.id in relieved and task.running and (rejected := _rejected_successor(view, task)):
            yield Stay(
                f"{cause}, but task {place(task)} still runs there because node "
                f"{host(view, rejected.node_id)} rejected the replacement task: {rejected.status.error}",
                f"Keep node {host(view, task.node_id)} up, and fix the cause. Shoal retries automatically.",
                rejected,
            )


def _rejected_successor(view: View, old: Task) -> Task | None:
    successors = (task for task in view.tasks_of_service(old.service_id) if task.relieves == old.id)
    return max(
        (task for task in successors if task.status.state is TaskState.REJECTED), key=age, default=None
    )
