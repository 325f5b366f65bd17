"""A member as `bench.raft_member`, which as the leader runs all controllers on a large cluster's state."""

import asyncio
import time
from collections.abc import Awaitable, Callable, Mapping, Sequence
from functools import partial

from msgspec.structs import replace

from bench.raft_member import Answer, Birth, Member, serve
from cluster.errors import Unavailable
from cluster.ids import new_id
from cluster.objects import (
    Cluster,
    ManagerStatus,
    Node,
    NodeDescription,
    NodeStatus,
    RootCA,
    Service,
    StoreObject,
    Task,
    TaskStatus,
)
from cluster.seams import SECOND, Random, SystemClock, system_random
from cluster.spec import (
    ClusterSpec,
    ContainerSpec,
    DispatcherConfig,
    NodeSpec,
    Placement,
    Platform,
    ResourceRequirements,
    Resources,
    ServiceSpec,
    TaskSpec,
)
from cluster.states import NodeState, Role, TaskState
from manager.ca.root import wanted_tls
from manager.core import Core
from manager.dispatcher.registration import mark_down
from manager.leader import Runnable
from manager.raft import RaftTiming
from manager.scheduler import Scheduler
from manager.store import Transaction

QUIET_SECONDS = 1.0
CORE, GIB = 10**9, 1 << 30


class PlacingMember(Member):
    """Its operations fill the cluster, place tasks, and lose a node."""

    def __init__(self, birth: Birth) -> None:
        self._core = Core(birth.node_id, birth.address, SystemClock(), system_random())
        # Three managers on a busy machine of two cores would elect another leader now and then.
        super().__init__(birth, self._core.store, RaftTiming.wan())
        self._core.raft = self.raft
        self._root = birth.ca.encode()
        self._running: list[asyncio.Task[None]] = []

    async def stop(self) -> None:
        """End."""
        for running in self._running:
            running.cancel()
        await asyncio.gather(*self._running, return_exceptions=True)
        await super().stop()

    # -- operations

    async def lead(self, nodes: int) -> Answer:
        """Make a cluster of the managers and so many workers, and begin to control it."""
        await self._create(cluster_of(self.raft.members, nodes, self._root, self._random))
        self._control(lambda controller: not isinstance(controller, Scheduler))
        await self._quiet()
        return {}

    async def wait(self, services: int) -> Answer:
        """Create services of one task each, which wait for the scheduler."""
        made = [one_task_service(new_id(self._random)) for _ in range(services)]
        taken = await self._timed(services, partial(self._create, made), TaskState.PENDING)
        await self._quiet()
        return taken

    async def place(self) -> Answer:
        """Let the scheduler begin; how long it takes until all tasks that wait have their nodes."""
        waiting = sum(task.status.state is TaskState.PENDING for task in self.store.view().all(Task))
        return await self._timed(waiting, self._begin_to_schedule)

    async def _begin_to_schedule(self) -> None:
        self._control(lambda controller: isinstance(controller, Scheduler))

    async def create(self, services: int) -> Answer:
        """Create services of one task each; how long it takes until all have their nodes."""
        made = [one_task_service(new_id(self._random)) for _ in range(services)]
        return await self._timed(services, partial(self._create, made))

    async def lose(self, tasks: int) -> Answer:
        """Have so many services run on one node, which is then down; how long it takes until their new tasks
        have nodes."""
        alive = [task for task in self.store.view().all(Task) if not task.desired_state.stops]
        node_id = alive[0].node_id
        alive.sort(key=lambda task: task.node_id != node_id)
        await self.store.batch([partial(_run_on, id=task.id, node_id=node_id) for task in alive[:tasks]])
        await self._quiet()

        async def lose() -> None:
            down = partial(mark_down, node_id=node_id, reason="heartbeat failure", now=time.time_ns())
            await self.store.update(down)

        return await self._timed(tasks, lose)

    # -- how

    def _control(self, wanted: Callable[[Runnable], bool]) -> None:
        for controller in filter(wanted, self._core.controllers()):
            self._running.append(asyncio.create_task(controller.run()))

    async def _create(self, objects: Sequence[StoreObject]) -> None:
        await self.store.batch([partial(Transaction.create, obj=obj) for obj in objects])

    async def _quiet(self) -> None:
        """Until nothing was written for a while."""
        index = -1
        while index != self.store.view().index:
            index = self.store.view().index
            await asyncio.sleep(QUIET_SECONDS)

    async def _until(self, state: TaskState, tasks: int) -> None:
        """Until so many tasks have come to a state from an earlier one."""
        _, watch = self.store.watch(Task)
        with watch:
            while tasks > 0:
                for event in await anext(watch):
                    before, now = event.old, event.new
                    if isinstance(now, Task) and isinstance(before, Task):
                        tasks -= before.status.state < state <= now.status.state

    async def _timed(
        self, tasks: int, begin: Callable[[], Awaitable[None]], state: TaskState = TaskState.ASSIGNED
    ) -> Answer:
        """How long it takes from then until so many tasks have come to a state, by the clock and of this
        process."""
        placed = asyncio.create_task(self._until(state, tasks))
        await asyncio.sleep(0)
        begun, busy = time.monotonic(), time.process_time()
        await begin()
        while not placed.done():
            if not self.raft.is_leader:
                raise Unavailable("another manager leads now: the machine is too busy to measure")
            await asyncio.wait((placed,), timeout=1)
        return {"seconds": time.monotonic() - begun, "busy": time.process_time() - busy, "tasks": tasks}


def _run_on(tx: Transaction, id: str, node_id: str) -> None:
    task = tx.get(Task, id)
    assert task is not None
    status = TaskStatus(state=TaskState.RUNNING, timestamp=tx.index)
    tx.update(replace(task, node_id=node_id, status=status))


def cluster_of(managers: Mapping[str, str], workers: int, root: bytes, random: Random) -> list[StoreObject]:
    """A cluster of these managers, node id → address, and so many workers, of which none will be heard."""
    spec = ClusterSpec(name="default", dispatcher=DispatcherConfig(heartbeat_period=3600 * SECOND))
    cluster = Cluster(id="default", spec=spec, root_ca=RootCA(certificate=root), subnet_size=16)
    nodes = [_manager(id, address) for id, address in managers.items()]
    nodes += [worker(new_id(random), number) for number in range(workers)]
    tls = wanted_tls(cluster)
    return [cluster, *(replace(node, tls=tls) for node in nodes)]


def _manager(id: str, address: str) -> Node:
    return replace(
        worker(id, 0),
        spec=NodeSpec(role=Role.MANAGER),
        role=Role.MANAGER,
        manager_status=ManagerStatus(address=address),
    )


def worker(id: str, number: int) -> Node:
    """A node of some size that is ready. Half of them have one label's value, a third another's."""
    return Node(
        id=id,
        spec=NodeSpec(labels={"disk": "ssd" if number % 2 else "hdd", "zone": "abc"[number % 3]}),
        description=NodeDescription(
            hostname=f"worker-{number}",
            platform=Platform(architecture="x86_64", os="linux"),
            resources=Resources(nano_cpus=16 * CORE, memory_bytes=64 * GIB),
        ),
        status=NodeStatus(state=NodeState.READY, address=f"10.200.{number >> 8}.{number & 255}"),
    )


def one_task_service(id: str) -> Service:
    """A service of one task, which half of the nodes suit."""
    template = TaskSpec(
        container_spec=ContainerSpec(image="registry.example.org/team/application:1.2.3", env=["A=b"]),
        resources=ResourceRequirements(reservations=Resources(nano_cpus=CORE // 10, memory_bytes=GIB // 8)),
        placement=Placement(constraints=["node.labels.disk==ssd"]),
    )
    return Service(id=id, spec=ServiceSpec(name=f"service-{id}", task_template=template))


if __name__ == "__main__":
    asyncio.run(serve(PlacingMember))
