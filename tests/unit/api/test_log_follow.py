"""Following a service's logs through tasks that come and go."""

import asyncio
from collections.abc import AsyncIterator

import pytest
from msgspec.structs import replace

from cluster.errors import Unavailable
from cluster.objects import ContainerStatus, Node, Service, Task, TaskStatus
from cluster.protocol.messages import LogChunk, LogRequest
from cluster.states import TaskState
from manager.api.monitoring.log_follow import TIMEOUT, follow_service
from tests.fakes.clock import ManualClock
from tests.unit.api.manager import LoneManager

QUERY = LogRequest(request=0, task_ids=(), follow=True, since=0, until=0, tail=3, stdout=True, stderr=True)


class Manager(LoneManager):
    """Each task's log is one line; that of `lost` can't be had."""

    leader = "founder"

    def __init__(self) -> None:
        super().__init__()
        self.clock: ManualClock = ManualClock()

    def known_leader(self) -> str:
        return self.leader

    async def logs(self, query: LogRequest) -> AsyncIterator[LogChunk]:
        self.log_requests.append(query)
        (id,) = query.task_ids
        if id == "lost":
            raise Unavailable("node w1 is not connected")
        yield LogChunk(request=0, task_id=id, timestamp=1, stream=1, data=b"line\n")


async def begin(manager: Manager) -> tuple[asyncio.Task[None], "asyncio.Queue[str]"]:
    lines: asyncio.Queue[str] = asyncio.Queue()

    async def write(task: Task, chunk: LogChunk) -> None:
        assert chunk.task_id == task.id
        lines.put_nowait(task.id)

    following = asyncio.create_task(follow_service(manager, "web", QUERY, write))
    await asyncio.sleep(0)
    return following, lines


async def put(manager: Manager, *tasks: Task) -> None:
    await manager.store.update(lambda tx: [tx.create(task) for task in tasks])


def task(id: str, service: str = "web", *, started: bool = True) -> Task:
    container = ContainerStatus(container_id="c") if started else None
    status = TaskStatus(state=TaskState.RUNNING if started else TaskState.STARTING, container=container)
    return Task(id=id, service_id=service, node_id="w1", status=status)


@pytest.fixture
async def manager() -> Manager:
    made = Manager()
    await made.store.update(lambda tx: [tx.create(Service(id="web")), tx.create(Node(id="w1"))])
    return made


async def test_tasks_that_come_later_are_read_once_they_have_started(manager: Manager) -> None:
    await put(manager, task("first"))
    following, lines = await begin(manager)
    assert await lines.get() == "first"
    await put(manager, task("later", started=False), task("foreign", service="db"))
    started = replace(manager.store.view().get(Task, "later") or task("later"), status=task("later").status)
    await manager.store.update(lambda tx: tx.update(started))
    assert await lines.get() == "later"
    assert lines.empty()
    assert [query.tail for query in manager.log_requests] == [3, -1]
    await manager.store.update(lambda tx: tx.delete(Service, "web"))
    await following


async def test_what_could_not_be_had_is_told_at_the_end(manager: Manager) -> None:
    await put(manager, task("lost"), task("kept"))
    following, lines = await begin(manager)
    assert await lines.get() == "kept"
    await manager.store.update(lambda tx: tx.delete(Service, "web"))
    await manager.clock.advance(TIMEOUT)
    with pytest.raises(Unavailable, match="node w1 is not connected"):
        await following


async def test_a_removed_node_is_not_asked(manager: Manager) -> None:
    await put(manager, replace(task("lost"), node_id="removed"), task("kept"))
    following, lines = await begin(manager)
    assert await lines.get() == "kept"
    await manager.store.update(lambda tx: tx.delete(Service, "web"))
    await following


async def test_it_ends_when_there_is_no_leader_for_long(manager: Manager) -> None:
    following, _ = await begin(manager)
    manager.leader = ""
    await put(manager, task("lost"))
    await manager.clock.advance(TIMEOUT // 2)
    assert not following.done()
    await manager.clock.advance(TIMEOUT)
    with pytest.raises(Unavailable, match="no leader"):
        await following
