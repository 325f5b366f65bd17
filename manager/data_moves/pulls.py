"""The target gets the tasks' images while the bulk is copied, so no task stops for a node that lacks them."""

from collections.abc import Iterator

from cluster.ids import new_id
from cluster.objects import DataMove, Service, Task, TaskStatus
from cluster.seams import Random
from cluster.spec import ContainerSpec, TaskSpec
from cluster.states import TaskState
from cluster.values.stack_label import STACK
from manager.data.bundles import wanted_tasks
from manager.data.writers import stack_in
from manager.store import View


def _pulls(view: View, move: DataMove) -> Iterator[tuple[Service, Task | None]]:
    """Yield a service for each image that the target needs, with the task that gets it."""
    pulls = {task.spec.image: task for task in view.pulls_for(move.id)}
    services = (view.by_name(Service, name) for name, slot in move.slots if wanted_tasks(view, name, slot))
    for image, service in {each.spec.task_template.image: each for each in services if each}.items():
        yield service, pulls.get(image)


def have_ended(view: View, move: DataMove) -> bool:
    """Return whether the target has all images."""
    return all(pull is not None and pull.status.state is TaskState.READY for _, pull in _pulls(view, move))


def failure(view: View, move: DataMove) -> str:
    """Return why the target can't get an image, or ""."""
    for service, pull in _pulls(view, move):
        if pull is not None and pull.status.state.terminal:
            return f"the target node can't pull the image of service {service.spec.name}: {pull.status.error}"
    return ""


def missing(view: View, move: DataMove, rng: Random, now: int) -> Iterator[Task]:
    """Yield a task for each image that the target has not been asked for."""
    for service in (service for service, pull in _pulls(view, move) if pull is None):
        stack = stack_in(service.spec.labels)
        yield Task(
            id=new_id(rng),
            pulls_for=move.id,
            service_name=service.spec.name,
            service_labels={STACK: stack} if stack else {},
            node_id=move.target_id,
            spec=TaskSpec(container_spec=ContainerSpec(image=service.spec.task_template.image)),
            registry_auth=service.login,
            desired_state=TaskState.READY,
            status=TaskStatus(state=TaskState.ASSIGNED, timestamp=now),
            created_because=f"the data of service {service.spec.name} moves to this node",
        )
