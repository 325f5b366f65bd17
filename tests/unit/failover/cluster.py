"""The leader's own controllers on virtual time, with agents that obey at once and keep volumes."""

import asyncio
import random
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager
from functools import partial
from typing import Any

from msgspec.structs import replace

from cluster.objects import Node, NodeDescription, NodeStatus, Service, StoreObject, Task, TaskStatus
from cluster.seams import SECOND
from cluster.spec import (
    ContainerSpec,
    Mount,
    ReplicatedMode,
    Resources,
    RestartPolicy,
    ServiceMode,
    ServiceSpec,
    TaskSpec,
)
from cluster.states import Availability, NodeState, TaskState
from cluster.volumes.local_data import local_names
from manager.dispatcher.registration import mark_down, mark_ready
from manager.orchestrator.failover import TaskFailover
from manager.orchestrator.jobs.job import executed
from manager.orchestrator.node_down import OrphanController
from manager.orchestrator.orchestrator import Orchestrator
from manager.orchestrator.reaper import Reaper
from manager.orchestrator.rebalancer import Rebalancer
from manager.scheduler.scheduler import Scheduler
from manager.store import Store, Transaction, View
from tests.fakes.clock import ManualClock, settle
from tests.fakes.proposer import LocalProposer

DATA = Mount(type="volume", source="data", target="/d")
GIB = 1 << 30


def spec(*mounts: Mount, after: str | None = None, replicas: int = 1, **template: Any) -> ServiceSpec:
    """Return the spec of a service `db`; `after` is its failover label."""
    return ServiceSpec(
        name="db",
        labels={} if after is None else {"shoal.failover.after": after},
        mode=ServiceMode(replicated=ReplicatedMode(replicas=replicas)),
        task_template=TaskSpec(
            container_spec=ContainerSpec(image="db", mounts=list(mounts)),
            restart_policy=RestartPolicy(delay=0),
            **template,
        ),
    )


class Cluster:
    """A store, its controllers and the nodes' agents. Each method returns when all has come to rest."""

    def __init__(self) -> None:
        self.clock = ManualClock()
        self.store = Store(self.clock, random.Random(1))
        self.proposer = LocalProposer(self.store)
        self._rng = random.Random(2)
        self._controllers: list[asyncio.Task[None]] = []

    @property
    def view(self) -> View:
        return self.store.view()

    @property
    def tasks(self) -> list[Task]:
        return list(self.view.all(Task))

    @property
    def db(self) -> Service:
        service = self.view.by_name(Service, "db")
        assert service is not None
        return service

    def running(self) -> list[Task]:
        """Return the tasks that run on nodes that are up, by slot."""
        up = {node.id for node in self.view.all(Node) if node.status.state is NodeState.READY}
        found = [t for t in self.tasks if t.status.state is TaskState.RUNNING and t.node_id in up]
        return sorted(found, key=lambda task: task.slot)

    def places(self) -> list[str]:
        return [task.node_id for task in self.running()]

    async def elect(self) -> None:
        """Begin a term: all controllers are made anew."""
        await self.resign()
        store, clock = self.store, self.clock
        scheduler = Scheduler(store, clock)
        controllers = (
            Orchestrator(store, clock, self._rng),
            TaskFailover(store, clock, lambda: scheduler.table),
            OrphanController(store, clock),
            Reaper(store, clock),
            Rebalancer(store, clock, self._rng, lambda: scheduler.table),
            scheduler,
        )
        self._controllers = [asyncio.create_task(each.run()) for each in controllers]
        await self.wait(0)

    async def resign(self) -> None:
        for task in self._controllers:
            assert not task.done(), task.exception()
            task.cancel()
        await asyncio.gather(*self._controllers, return_exceptions=True)
        self._controllers = []

    async def write(self, change: Callable[[Transaction], object]) -> None:
        await self.store.update(change)
        await self.wait(0)

    async def put(self, obj: StoreObject) -> None:
        stored = self.view.get(type(obj), obj.id)
        await self.write(
            lambda tx: tx.update(replace(obj, version=stored.version)) if stored else tx.create(obj)
        )

    async def join(self, name: str, **volumes: int) -> None:
        description = NodeDescription(
            hostname=name, resources=Resources(memory_bytes=GIB), local_volumes=volumes
        )
        await self.put(Node(id=name, description=description, status=NodeStatus(state=NodeState.READY)))

    def node(self, name: str) -> Node:
        node = self.view.get(Node, name)
        assert node is not None
        return node

    async def down(self, name: str) -> None:
        await self.write(partial(mark_down, node_id=name, reason="silent", now=self.clock.now()))

    async def up(self, name: str) -> None:
        await self.write(partial(mark_ready, node_id=name))

    async def set(self, name: str, availability: Availability) -> None:
        node = self.node(name)
        await self.put(replace(node, spec=replace(node.spec, availability=availability)))

    async def report_volumes(self, name: str, **volumes: int) -> None:
        node = self.node(name)
        await self.put(replace(node, description=replace(node.description, local_volumes=volumes)))

    async def deploy(self, wanted: ServiceSpec) -> None:
        known = self.view.by_name(Service, wanted.name) or Service(id=f"service{self.view.index}")
        await self.put(executed(replace(known, spec=wanted, update_status=None), self.clock.now()))

    async def end(self, task: Task, state: TaskState = TaskState.FAILED) -> None:
        await self.put(replace(task, status=TaskStatus(state=state)))

    async def wait(self, seconds: float) -> None:
        """Let time pass, and then as little more as the controllers take to come to rest."""
        await self.clock.advance(int(seconds * SECOND))
        for _ in range(100):
            index = self.view.index
            await settle()
            await self.store.update(self._obey)
            await self.clock.advance(SECOND // 10)
            if index == self.view.index:
                return
        raise AssertionError("the cluster never comes to rest")

    def _obey(self, tx: Transaction) -> None:
        for task in list(tx.all(Task)):
            node, state = tx.get(Node, task.node_id), task.status.state
            goal = (
                TaskState.SHUTDOWN if task.desired_state.stops else min(task.desired_state, TaskState.RUNNING)
            )
            if state is TaskState.NEW:
                tx.update(replace(task, status=TaskStatus(state=TaskState.PENDING)))
            elif (
                node
                and node.status.state is NodeState.READY
                and TaskState.ASSIGNED <= state < goal
                and not state.terminal
            ):
                began = self.clock.now() if goal is TaskState.RUNNING else task.running_at
                tx.update(replace(task, status=TaskStatus(state=goal), running_at=began))
                if goal is TaskState.RUNNING:
                    volumes = dict.fromkeys(local_names(task, node), began) | node.description.local_volumes
                    tx.update(replace(node, description=replace(node.description, local_volumes=volumes)))


@asynccontextmanager
async def cluster_of(*names: str) -> AsyncIterator[Cluster]:
    """Yield a cluster with ready nodes of these names. Among equals the scheduler takes the first."""
    cluster = Cluster()
    await cluster.elect()
    try:
        for name in names:
            await cluster.join(name)
        yield cluster
    finally:
        await cluster.resign()
