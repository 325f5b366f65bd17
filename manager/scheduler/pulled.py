"""While a deployment runs, the scheduler knows which nodes have pulled its images."""

from cluster.objects import Task
from cluster.states import TaskState
from manager.store.tables import stack_of


class Pulled:
    """This index has the finished pulls (`manager.deployments.kinds.pulls`) by stack and image."""

    def __init__(self) -> None:
        self._keys: dict[str, tuple[str, str]] = {}
        self._nodes: dict[tuple[str, str], dict[str, str]] = {}

    def note(self, pull: Task) -> None:
        """Record a new or changed pull."""
        self.drop(pull.id)
        if pull.status.state is TaskState.READY:
            key = self._keys[pull.id] = stack_of(pull), pull.spec.image
            self._nodes.setdefault(key, {})[pull.id] = pull.node_id

    def drop(self, task_id: str) -> None:
        """Forget a task, if it is a pull."""
        if (key := self._keys.pop(task_id, None)) is not None:
            del self._nodes[key][task_id]
            if not self._nodes[key]:
                del self._nodes[key]

    def nodes(self, task: Task) -> list[str]:
        """Return the ids of the nodes that have pulled a task's image."""
        return list(self._nodes.get((stack_of(task), task.spec.image), {}).values()) if self._nodes else []
