"""Running tasks for the API's tests."""

from typing import Any

from cluster.objects import (
    Service,
    Task,
    TaskStatus,
)
from cluster.states import TaskState
from tests.unit.api.manager import Api


async def running(api: Api, name: str, number: int, node: str = "n1", **changes: Any) -> None:
    """A task of a service as its orchestrator and agent would make it."""
    service = api.manager.store.view().by_name(Service, name)
    assert service is not None
    task = Task(
        id=f"{name}{number}",
        service_id=service.id,
        service_name=name,
        slot=changes.pop("slot", number),
        node_id=node,
        spec=service.spec.task_template,
        spec_version=service.spec_version,
        status=TaskStatus(
            state=changes.pop("state", TaskState.RUNNING),
            error=changes.pop("error", ""),
            reason=changes.pop("reason", ""),
            container=changes.pop("container", None),
        ),
        desired_state=TaskState.RUNNING,
        **changes,
    )
    await api.put(task)
