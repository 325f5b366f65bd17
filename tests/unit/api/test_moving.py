"""POST /shoal/tasks/{id}/move: a user sends a task to another node."""

import pytest
from msgspec.structs import replace

from cluster.objects import Service, Task, TaskStatus
from cluster.spec import NodeSpec, Placement
from cluster.states import Availability, TaskState
from tests.unit.api.manager import Api


@pytest.fixture
async def running(api: Api) -> Api:
    """A task runs on host-a; host-b is free, and host-c drained."""
    service_id = await api.service()
    for name in ("a", "b"):
        await api.node(name, f"host-{name}")
    await api.node("c", "host-c", spec=NodeSpec(availability=Availability.DRAIN))
    service = api.manager.store.view().get(Service, service_id)
    assert service is not None
    await api.put(
        Task(
            id="t1",
            service_id=service_id,
            service_name="web",
            slot=1,
            node_id="a",
            spec=service.spec.task_template,
            spec_version=service.spec_version,
            status=TaskStatus(state=TaskState.RUNNING),
            desired_state=TaskState.RUNNING,
        )
    )
    return api


async def test_a_task_takes_its_place_on_the_chosen_node(running: Api) -> None:
    new_id = (await running.ok("POST", "/shoal/tasks/web.1/move", {"Node": "host-b"}))["ID"]
    new = running.manager.store.view().get(Task, new_id)
    assert new is not None
    assert (new.moves, new.node_id, new.slot, new.desired_state) == ("t1", "b", 1, TaskState.RUNNING)
    status, said = await running("POST", "/shoal/tasks/t1/move", {"Node": "host-b"})
    assert status == 400
    assert "another task is taking its place" in said["message"]


async def test_a_task_that_failed_to_take_the_place_does_not_count(running: Api) -> None:
    old = running.manager.store.view().get(Task, "t1")
    assert old is not None
    failed = TaskStatus(state=TaskState.FAILED)
    await running.put(replace(old, id="t2", version=0, status=failed, desired_state=TaskState.SHUTDOWN))
    new_id = (await running.ok("POST", "/shoal/tasks/web.1/move", {"Node": "host-b"}))["ID"]
    new = running.manager.store.view().get(Task, new_id)
    assert new is not None
    assert new.moves == "t1"


@pytest.mark.parametrize(
    ("node", "status", "why"),
    [
        ("host-a", 400, "it is on node host-a already"),
        ("host-c", 400, "node host-c takes no tasks at present"),
        ("host-d", 404, "host-d not found"),
    ],
)
async def test_why_it_can_not_move(running: Api, node: str, status: int, why: str) -> None:
    found, said = await running("POST", "/shoal/tasks/web.1/move", {"Node": node})
    assert found == status, said
    assert why in said["message"], said
    assert running.manager.store.view().count(Task) == 1


async def test_a_node_that_the_constraints_rule_out_is_refused(running: Api) -> None:
    store = running.manager.store
    task = store.view().get(Task, "t1")
    pinned = replace(task.spec, placement=Placement(constraints=["node.hostname==host-a"]))
    await store.update(lambda tx: tx.update(replace(task, spec=pinned)))
    status, said = await running("POST", "/shoal/tasks/web.1/move", {"Node": "host-b"})
    assert status == 400, said
    assert "does not satisfy node.hostname" in said["message"], said
