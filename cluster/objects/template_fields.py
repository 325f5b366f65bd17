"""Gives a template the fields of one task on one node."""

from cluster.objects import NodeDescription, Task
from cluster.template import Fields


def task_fields(task: Task, node: NodeDescription) -> Fields:
    """Return the fields with which a task's templates are expanded on its node."""
    return Fields(
        service_id=task.service_id,
        service_name=task.service_name,
        service_labels=task.service_labels,
        node_id=task.node_id,
        node_hostname=node.hostname,
        os=node.platform.os,
        architecture=node.platform.architecture,
        task_id=task.id,
        task_name=task.name,
        slot=task.node_id if task.shown_slot is None else str(task.shown_slot),
    )
