"""A task and its container can be found from each other by id."""

from cluster.values.container_ids import container_id
from worker.model.container import ContainerConfig

TASK_LABEL = "com.docker.swarm.task.id"
SERVICE_LABEL = "com.docker.swarm.service.id"
RUN_BY_LABEL = "shoal.run.user"
"""A one-off's container names its user by this label."""


def task_id_of(container: ContainerConfig) -> str:
    """Return the id of a container's task; "" for a container that belongs to no task."""
    task_id = container.labels.get(TASK_LABEL, "")
    return task_id if container.id == container_id(task_id) else ""
