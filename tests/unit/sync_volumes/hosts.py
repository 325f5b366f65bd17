"""A host runs the node's real code for sync volumes on the model of DRBD, with an agent in a few lines."""

import asyncio
from contextlib import suppress
from dataclasses import dataclass
from random import Random
from types import SimpleNamespace

from cluster.errors import NotFound, ShoalError
from cluster.objects import ReplicatedVolume, Task
from cluster.seams import SECOND
from cluster.states import TaskState
from cluster.volumes.replicated import Use
from manager.rpc.storage import sync_volumes
from tests.fakes.drbd.kernel import Kernel
from tests.simulator.network import NOBODY
from worker.replicated_volumes.local import LocalVolumes
from worker.replicated_volumes.volumes import ASK_EVERY
from worker.sync_volumes.tunnels import Tunnels
from worker.sync_volumes.volumes import SyncVolumes
from worker.volumes.store import VolumeStore

NAME = "data"


@dataclass
class Container:
    """A container syncs one write after the other. While one is under way, not even SIGKILL ends it."""

    started_at: int
    running: bool = True
    killed: bool = False
    writing: bool = False

    def kill(self):
        self.killed, self.running = True, self.running and self.writing


class Host:
    """A host is also its shoald's runtime and its way to the managers."""

    present = True

    def __init__(self, world, name):
        self.world, self.name, self.address = world, name, f"192.0.2.{ord(name)}"
        self.kernel = Kernel(world.wire, name, self.address, lambda volume: bool(self.running))
        self.containers, self.reports = {}, []
        self.powered = True
        self.shoald = self.local = None
        self.wake = asyncio.Event()

    @property
    def running(self):
        return [each for each in self.containers.values() if each.running]

    @property
    def up(self):
        return self.shoald is not None and self.shoald.alive

    def start(self):
        """Boot if need be, and start shoald."""
        if not self.up:
            self.powered, self.shoald = True, self.world.process(self.name)
            self.shoald.kernel = self.kernel
            self.shoald.start(self._run())

    def stop(self):
        """Kill shoald. Containers and devices go on."""
        self.shoald.kill()

    def lose_power(self):
        self.stop()
        self.powered = False
        self.kernel.lose_power()
        for each in self.containers.values():
            each.killed, each.running = True, False

    # --- the runtime and the managers, as `worker.sync_volumes` sees them ---------------------------------

    def get(self, id):
        if id not in self.containers:
            raise NotFound(id)
        return SimpleNamespace(record=None), self.containers[id]

    def cgroup(self, id):
        container = self.get(id)[1]
        processes = {1} if container.running else set()
        return SimpleNamespace(processes=lambda path: processes, kill=lambda path: container.kill()), id

    async def ask(self, path, report, kind, *, patient=True):
        self.reports.append(report)
        return await self.send(report)

    async def send(self, report):
        return await self.world.call(self, lambda access: sync_volumes.report(access, self.name, report))

    # --- shoald -------------------------------------------------------------------------------------------

    async def _run(self):
        async def carry(used):
            await asyncio.sleep(0)

        clock, store = self.world.clock, VolumeStore(self.world.root / self.name, self.world.clock, Random(0))
        for id in self.containers:
            store.acquire(NAME, id)
        tunnels = Tunnels(lambda: (self.name, 4789), carry)
        self.local, self.wake = LocalVolumes(store, self), asyncio.Event()
        self.local.load_mirrors = lambda local: SyncVolumes(local, self, tunnels, lambda: None, clock)
        self.shoald.start(self.local.mirrors.run())
        self.shoald.start(self._follow_duties())
        starting = {}
        while True:
            for task in self.world.tasks_of(self):
                self._mind(task, starting)
            await asyncio.sleep(0.5)

    async def _follow_duties(self):
        while True:
            self.wake.clear()
            volume = self.world.view().get(ReplicatedVolume, NAME) if self.world.in_session(self) else None
            if self.local.is_sync(NAME) or (volume is not None and self.name in volume.folders):
                self.local.mirrors.follow([NAME])
            with suppress(TimeoutError):
                async with asyncio.timeout(ASK_EVERY / SECOND):
                    await self.wake.wait()

    def _mind(self, task: Task, starting):
        container, start = self.containers.get(task.id), starting.get(task.id)
        if container is not None and not container.running:
            del self.containers[task.id]
            self.local.store.release(task.id, remove_own=False)
            self.world.task_is(task, TaskState.FAILED)
        elif container is not None:
            if task.desired_state.stops:
                container.kill()
        elif start is not None and not start.done():
            if task.desired_state.stops:
                start.cancel()
        elif start is not None or task.desired_state.stops:
            self.world.task_is(task, TaskState.FAILED)
        else:
            starting[task.id] = self.shoald.start(self._start(task))

    async def _start(self, task):
        with suppress(ShoalError):
            await self._use(task, starts=False)
            self.local.mirrors.folder(NAME, ())
            await self._use(task, starts=True)
            async with self.local.mirrors.serving(NAME):
                await asyncio.sleep(self.world.rng.random())
                self.local.store.acquire(NAME, task.id)
                container = self.containers[task.id] = Container(self.world.loop.now)
                self.world.note(self.name, f"container {task.id} runs")
                self.world.loop.call_soon(self._write, container, context=NOBODY)

    async def _use(self, task, *, starts):
        def ask(access):
            return sync_volumes.use(access, self.name, Use(task.id, NAME), starts=starts)

        while (answer := await self.world.call(self, ask)).pending:
            self.wake.set()
            await asyncio.sleep(1)
        if answer.wait:
            raise ShoalError(answer.wait)

    def _write(self, container):
        def heard(succeeded):
            container.writing = False
            if container.killed or not succeeded:
                container.running = False
                return False
            self.world.loop.call_later(self.world.rng.random(), self._write, container, context=NOBODY)
            return True

        if container.running:
            device = self.kernel.devices.get(NAME)
            if device is None or not (device.primary and device.mounted):
                self.world.violated(f"a container runs on {self.name}, where the volume is not mounted")
            container.writing = True
            self.world.ledger.write(device, heard)
