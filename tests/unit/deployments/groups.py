"""Groups of three members, whose tasks a test can watch and break."""

from collections.abc import Callable
from typing import Any

import pytest
from msgspec.structs import replace

from cluster.objects import ContainerStatus, Node, Task, TaskStatus
from cluster.spec import NodeSpec
from cluster.states import Availability, TaskState
from manager.data.members import member_name
from tests.unit.deployments.live import Json, Live, service
from tests.unit.deployments.shop import change_node
from tests.unit.deployments.stack_data import mount

STARTING = TaskStatus(state=TaskState.STARTING, container=ContainerStatus(pid=7))
CRASHED = TaskStatus(state=TaskState.FAILED, error="task: non-zero exit (1)")
START_SECONDS = 3


def member(name: str, volume: str, revision: int, **more: Any) -> Json:
    volumes = [mount(volume) | {"Target": "/data"}]
    return service(name, Container={"Mounts": volumes, "Env": [f"REV={revision}"]}, **more)


def as_services(revision: int, **more: Any) -> list[Json]:
    return [member(f"kv{n}", f"shop_data{n}", revision, **more) for n in (1, 2, 3)]


def as_replicas(revision: int, **more: Any) -> list[Json]:
    return [member("kv", "shop_data{{.Task.Slot}}", revision, replicas=3, **more)]


Shape = Callable[..., list[Json]]
both_shapes = pytest.mark.parametrize("shape", [as_services, as_replicas])


def revision_of(task: Task) -> int:
    return int(task.spec.container_spec.env[0].removeprefix("REV="))


def number_of(task: Task) -> int:
    return int(task.service_name[-1]) if task.service_name[-1].isdigit() else task.slot


class Group:
    """A member takes some seconds to get ready, unless `fault` gives its status. `fewest` were ever ready."""

    def __init__(self, live: Live) -> None:
        self.live, self.fewest = live, 3
        self.fault: Callable[[Task], TaskStatus | None] = lambda _: None
        self._started: dict[str, int] = {}
        live.amend = self._status

    def _status(self, task: Task, status: TaskStatus) -> TaskStatus:
        if status.state is not TaskState.RUNNING:
            return replace(status, healthy=task.status.healthy)
        now = self.live.clock.now()
        is_young = now - self._started.setdefault(task.id, now) < START_SECONDS * 10**9
        return STARTING if is_young else self.fault(task) or status

    def tasks(self) -> list[Task]:
        return [task for task in self.live.view.all(Task) if task.running and task.service_id]

    def revisions(self) -> list[int]:
        return [revision_of(task) for task in sorted(self.tasks(), key=member_name)]

    def nodes(self) -> list[str]:
        return sorted(task.node_id for task in self.tasks())

    def count(self) -> None:
        self.fewest = min(self.fewest, sum(task.status.fit for task in self.tasks()))


async def add_nodes(live: Live, *names: str) -> None:
    model = live.view.get(Node, "host1")
    for name in names:
        description = replace(model.description, hostname=name)
        await live.api.put(Node(id=name, description=description, status=model.status))


async def deployed(live: Live, members: list[Json], **wanted: Any) -> Group:
    await add_nodes(live, "host3")
    group = Group(live)
    assert (await live.deploy(*members, **wanted))["Status"] == "deployed"
    live.each_tick = group.count
    return group


async def drain(live: Live, name: str) -> None:
    await change_node(live, name, spec=NodeSpec(availability=Availability.DRAIN))
