"""The agent of a simulated node acts on its machine through an executor and a network plane."""

import asyncio
from collections.abc import Callable
from typing import Any

from cluster.errors import ShoalError
from cluster.objects import ContainerStatus, Task
from cluster.protocol.dataplane import DataplaneChanges
from cluster.seams import MILLISECOND, SECOND, Clock
from cluster.states import TaskReason
from cluster.values.container_ids import container_id
from cluster.values.stack_label import DEFAULTS
from cluster.volumes.replicated import volumes_of
from tests.simulator.loop import Process
from tests.simulator.machine import GRACE, Container, Machine, behaviour_of, image_of
from tests.simulator.moves import addresses
from tests.simulator.readiness import is_ready
from tests.simulator.runtime import SimRuntime
from worker.agent.execution.cluster_volumes import ClusterVolumes
from worker.agent.execution.hooks import HookFailed, after_start, before_stop, hooks_of
from worker.agent.execution.port_rules import PortRules, Sockets
from worker.agent.executor import (
    ContainerPresence,
    Ended,
    Listening,
    Obstacle,
    ObstacleSink,
    Started,
    TaskFailed,
    TaskRejected,
    ignore_obstacle,
)
from worker.replicated_volumes.live_migration import LiveMigrations
from worker.replicated_volumes.volumes import ReplicatedVolumes

LISTENS_AFTER = 500 * MILLISECOND
PLANE = 40 * MILLISECOND
"""How long the kernel may take for a batch of records."""


class SimExecutor:
    """Implements worker.agent.executor.Executor on a machine, in shoald's process."""

    def __init__(
        self,
        machine: Machine,
        process: Process,
        following: ReplicatedVolumes,
        moves: LiveMigrations,
        volumes: ClusterVolumes,
        clock: Clock,
    ) -> None:
        self.machine, self.process = machine, process
        self._following, self._moves, self._volumes = following, moves, volumes
        self._runtime: Any = SimRuntime(machine)
        self._clock = clock
        self.secrets: dict[str, object] = {}

    async def _work(self, nanoseconds: int) -> None:
        machine = self.machine
        while (left := machine.hangs_until - machine.loop.now) > 0:
            await asyncio.sleep(left / SECOND)
        await asyncio.sleep(nanoseconds / SECOND)
        self.process.check()

    async def prepare(self, task: Task) -> None:
        machine, image = self.machine, image_of(task)
        if image not in machine.images:
            await self._work(100 * MILLISECOND + machine.rng.randrange(2 * SECOND))
            if machine.pulls_fail:
                raise TaskRejected(f"No such image: {image}")
            machine.images.add(image)
        if task.pulls_for:
            return
        try:
            await self._following.prepare(task)
        except (ShoalError, OSError) as error:
            raise TaskRejected(f"copying its volumes: {error}") from error
        if task.volumes:
            await self._volumes(task)
        await self._work(20 * MILLISECOND)
        spec = task.spec.container_spec
        for reference in (spec.secrets or ()) if spec is not None else ():
            if reference.secret_id not in self.secrets:
                raise TaskRejected(f"secret {reference.secret_name} is not on this node")
        old = machine.containers.get(task.id)
        if old is not None and old.running:
            machine.exit(old, 137)
        machine.containers[task.id] = Container(task, machine, addresses(task))
        for name in volumes_of(task):
            machine.folders.create(name)

    async def await_owner(self, task, waits) -> None:
        raise NotImplementedError("sidecars are tested on a playground")

    async def take_over(self, task: Task) -> None:
        try:
            await self._following.take_over(task)
            await self._moves.take_over(task)
        except (ShoalError, OSError) as error:
            raise TaskFailed(str(error)) from error

    async def start(self, task: Task) -> Started:
        container = self.machine.containers.get(task.id)
        if container is None:
            raise TaskFailed("the container is gone")
        if not container.running:
            try:
                async with self._following.gate.starting(container.volumes, container.volumes):
                    await self._start(container)
            except ShoalError as error:
                raise TaskFailed(str(error), _status(container)) from error
        try:
            await self._moves.arrived(container_id(task.id))
        except ShoalError as error:
            self.machine.exit(container, 137)
            raise TaskFailed(str(error), _status(container)) from error
        return Started(_status(container))

    async def _start(self, container: Container) -> None:
        behaviour = behaviour_of(image_of(container.task))
        await self._work(behaviour.start_takes)
        if behaviour.start_fails:
            container.state, container.exit_code = "exited", 127
            raise TaskFailed("exec: no such file", _status(container))
        with self._moves.taken(container_id(container.task.id)) as memory:
            if memory is not None:
                container.memory_of = (memory / "pages").read_text()
                container.with_connections = container.silent
            if container.state == "created":
                self.machine.start(container)

    async def healthy(self, task: Task, blocked: ObstacleSink = ignore_obstacle) -> bool | None:
        id = container_id(task.id)
        if not self._moves.goes_on(id):
            try:
                await after_start(self._runtime, id, hooks_of(task).post_start, self._clock)
            except HookFailed as error:
                self.machine.world.checks.containers.hook_failed(task)
                raise TaskFailed(str(error), (await self.stop(task)).container) from error
        if missing := PortRules(task).missing(Sockets()):
            blocked(Obstacle(TaskReason.NOT_LISTENING, "nothing listens on its port"))
            if behaviour_of(image_of(task)).deaf and missing.limit is None:
                await self.wait(task)
            await self._work(LISTENS_AFTER)
            blocked(None)
        container = self.machine.containers.get(task.id)
        return True if container is not None and container.running else None

    async def unhealthy(self, task: Task, blocked: ObstacleSink = ignore_obstacle) -> None:
        await asyncio.get_running_loop().create_future()

    async def listening(self, task: Task, *, wait: bool = False) -> Listening:
        if wait:
            await asyncio.get_running_loop().create_future()
        answers = task.service_labels.get(DEFAULTS) and not behaviour_of(image_of(task)).deaf
        return Listening((80,) if answers else ())

    async def ipv4_only(self, task: Task, *, wait: bool = False) -> tuple[str, ...]:
        return await asyncio.Future[tuple[str, ...]]() if wait else ()

    async def databases(self, task: Task, *, wait: bool = False) -> dict[str, str] | None:
        return await asyncio.Future[None]() if wait else {}

    async def turned(self, task: Task, *, ready: bool) -> None:
        container = self.machine.containers.get(task.id)
        if container is None or not behaviour_of(image_of(task)).busy:
            await asyncio.get_running_loop().create_future()
            return
        while is_ready(self.machine.loop.now - container.started_at) is ready:
            await asyncio.sleep(0.25)
        self.process.check()
        if not ready:
            self.machine.world.checks.containers.ready_again(task)

    async def wait(self, task: Task) -> Ended:
        container = self.machine.containers.get(task.id)
        if container is None:
            return Ended(ContainerStatus(exit_code=137), "the container is gone")
        while container.running:
            future = asyncio.get_running_loop().create_future()
            container.waiters.append((self.process, future))
            await future
        return Ended(_status(container), reason=TaskReason.LOST if container.lost else TaskReason.NONE)

    async def stop(self, task: Task, signalled: Callable[[], None] = lambda: None) -> Ended:
        container = self.machine.containers.get(task.id)
        if container is None:
            return Ended(ContainerStatus())
        await self._work(MILLISECOND)
        if container.state == "created":
            container.state = "exited"
        elif container.running and not await self._moves.ends(task.id) and container.running:
            self.machine.world.checks.containers.stopping(self.machine.name, container)
            id, hooks = container_id(task.id), hooks_of(task).pre_stop
            grace = task.spec.container_spec.stop_grace_period or GRACE
            left = await before_stop(self._runtime, id, hooks, grace, self._clock)
            signalled()
            self.machine.signal(container, left)
        return await self.wait(task)

    async def remove(self, task: Task) -> None:
        container = self.machine.containers.get(task.id)
        if container is not None:
            await self._work(10 * MILLISECOND)
            if container.running:
                self.machine.world.checks.containers.stopping(self.machine.name, container)
                self.machine.exit(container, 137)
            self.machine.containers.pop(task.id, None)

    async def find(self, task: Task) -> ContainerPresence:
        container = self.machine.containers.get(task.id)
        if container is None:
            return ContainerPresence.NOTHING
        return {
            "created": ContainerPresence.CREATED,
            "running": ContainerPresence.RUNNING,
            "exited": ContainerPresence.ENDED,
        }[container.state]

    def keep_volumes(self, task_id: str) -> list[str]:
        return []

    def remains(self) -> list[str]:
        return list(self.machine.containers)


def _status(container: Container) -> ContainerStatus:
    return ContainerStatus(container_id=container.task.id, pid=1, exit_code=container.exit_code)


class SimPlane:
    """Implements worker.agent.agent.NetworkPlane: the machine's kernel state follows the batches."""

    def __init__(self, machine: Machine, process: Process) -> None:
        self.machine, self.process = machine, process

    async def apply(self, changes: DataplaneChanges) -> None:
        machine = self.machine
        await asyncio.sleep((MILLISECOND + machine.rng.randrange(PLANE) + machine.plane_slow) / SECOND)
        self.process.check()
        machine.door.count()
        machine.records.apply(changes)
