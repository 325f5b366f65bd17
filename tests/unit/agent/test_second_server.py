"""A node starts one replica on a database's files, and all replicas on other data."""

import asyncio

import pytest

from cluster.cancellation import cancel_and_wait
from cluster.objects import Task, TaskStatus
from cluster.seams import SECOND
from cluster.spec import ContainerSpec, Mount, TaskSpec
from cluster.states import TaskReason, TaskState
from cluster.volumes.databases import EMBEDDED
from tests.fakes.clock import ManualClock, settle
from tests.fakes.executor import FakeExecutor
from worker.agent.driver import TaskDriver
from worker.agent.executor import ContainerPresence

GUARD = {"shoal.data.guard": "true"}
POSTGRES = {"data": "PostgreSQL"}


class Node:
    def __init__(self):
        self.executor, self.clock, self.drivers, self.runs = FakeExecutor(), ManualClock(), [], []

    def add(self, labels=GUARD, state=TaskState.ASSIGNED, service="db", env=None, **mount):
        mounts = [Mount(**{"type": "volume", "source": "data", "target": "/d", **mount})]
        slot = len(self.drivers) + 1
        task = Task(
            id=str(slot),
            slot=slot,
            service_id=service,
            service_labels=labels,
            spec=TaskSpec(container_spec=ContainerSpec(mounts=mounts, env=env)),
            desired_state=TaskState.RUNNING,
        )
        status = TaskStatus(state=state)
        self.drivers.append(
            TaskDriver(task, status, self.executor, self.clock, lambda *_: None, self.drivers)
        )
        self.runs.append(asyncio.create_task(self.drivers[-1].run()))

    async def running_after(self, seconds):
        await settle()
        for _ in range(seconds):
            await self.clock.advance(SECOND)
            await settle()
        return sum(each.status.state is TaskState.RUNNING for each in self.drivers)


@pytest.fixture
async def node():
    made = Node()
    yield made
    await cancel_and_wait(*made.runs)


@pytest.mark.parametrize("labels", [GUARD, {}], ids=["guarded", "guarded later"])
async def test_the_node_looks_when_it_would_start_the_second_task(node, labels):
    node.add(labels)
    assert await node.running_after(10) == 1
    node.executor.servers = POSTGRES
    node.add()
    assert await node.running_after(40) == 1
    first, second = (each.status for each in node.drivers)
    assert (first.databases, second.reason) == (POSTGRES, TaskReason.SECOND_SERVER)
    assert "the PostgreSQL data in volume data" in second.error


@pytest.mark.parametrize(("servers", "count"), [(POSTGRES, 1), ({}, 3)], ids=["database", "uploads"])
async def test_the_first_replica_has_an_empty_volume_alone(node, servers, count):
    for _ in range(3):
        node.add()
    assert await node.running_after(4) == 1
    node.executor.servers = servers
    assert await node.running_after(2) == count


async def test_one_waiting_replica_follows_a_server_that_has_ended(node):
    node.executor.servers = POSTGRES
    for _ in range(3):
        node.add()
    assert await node.running_after(10) == 1
    node.executor.exit("1", 1)
    assert await node.running_after(10) == 1
    assert sum(each.startswith("start") for each in node.executor.calls) == 2


@pytest.mark.parametrize("second", [ContainerPresence.CREATED, ContainerPresence.RUNNING])
async def test_one_server_runs_after_a_restart_of_the_daemon(node, second):
    node.executor.servers, node.executor.found = POSTGRES, {"1": ContainerPresence.CREATED, "2": second}
    node.add(state=TaskState.STARTING)
    node.add(state=TaskState.STARTING)
    assert await node.running_after(10) == 1


async def test_two_servers_of_an_earlier_release_are_reported(node):
    node.executor.servers, node.executor.found = POSTGRES, dict.fromkeys("12", ContainerPresence.RUNNING)
    node.add(state=TaskState.RUNNING)
    node.add(state=TaskState.RUNNING)
    assert await node.running_after(1) == 2
    assert [each.status.databases for each in node.drivers] == [POSTGRES, POSTGRES]


@pytest.mark.parametrize(
    "second",
    [
        {"labels": {}},
        {"labels": GUARD | {"shoal.data.shared": "/d"}},
        {"service": "backup"},
        {"read_only": True},
        {"source": "data{{.Task.Slot}}"},
        {"env": ["PGDATA=/d/{{.Task.Slot}}"]},
    ],
    ids=str,
)
async def test_what_is_not_held_back(node, second):
    node.executor.servers = POSTGRES
    node.add()
    node.add(**second)
    assert await node.running_after(1) == 2


async def test_an_embedded_database_is_reported_and_holds_no_replica_back(node):
    node.executor.servers = {"data": EMBEDDED}
    node.add()
    node.add()
    assert await node.running_after(10) == 2
    assert all(each.status.embedded_database and not each.status.databases for each in node.drivers)
